//! The commands `kvorum keys`, with what they print and their exit status.

mod compacted;
mod doubts;
mod exporter;
mod files;
mod jobs;
mod kubernetes;
mod model;
mod sources;
mod stored;
