//! The commands `kvorum keys`, with what they print and their exit status.

mod compacted;
mod doubts;
mod exporter;
mod exporter_folder;
mod exporter_results;
mod files;
mod jobs;
mod kubernetes;
mod model;
mod past;
mod sources;
mod stored;
