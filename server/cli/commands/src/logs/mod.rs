//! `kvorum events` and `kvorum logs`: the cluster's events and the members' recent log lines.

mod events;
mod recent;

pub(crate) use events::EventsArgs;
pub(crate) use recent::LogsArgs;
