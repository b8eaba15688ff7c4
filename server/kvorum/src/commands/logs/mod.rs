//! `kvorum audit` and `kvorum logs`: the cluster's audit log and the members' recent log lines.

mod audit;
mod recent;

pub(super) use audit::AuditArgs;
pub(super) use recent::LogsArgs;

/// Percent-encodes the value of a query parameter.
fn encode(value: &str) -> String {
    form_urlencoded::byte_serialize(value.as_bytes()).collect()
}
