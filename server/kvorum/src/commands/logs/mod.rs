//! `kvorum events` and `kvorum logs`: the cluster's events and the members' recent log lines.

mod events;
mod recent;

pub(super) use events::EventsArgs;
pub(super) use recent::LogsArgs;
