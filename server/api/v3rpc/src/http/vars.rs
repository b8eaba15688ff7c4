//! `/debug/vars`: the subset of Go's expvar output that applies to this server.

use bytes::Bytes;
use http::{HeaderValue, Response, StatusCode};
use kvorum_member::MemberHandle;
use kvorum_telemetry::MemberStatus;

use super::{go_error, quoted, text};
use crate::connection::info::ConnectionInfo;
use crate::metrics::process;
use crate::options::ListenerScope;

const JSON_TEXT: HeaderValue = HeaderValue::from_static("application/json; charset=utf-8");
const FORBIDDEN_TEXT: &str = "kvorum: only administrators may access this endpoint: use the member's metrics listener \
                              (--listen-metrics-urls) on loopback";

/// Returns the variables. They include the command line, so access is restricted to administrators and loopback metrics
/// listeners, unless there is neither authentication nor a cluster CA to identify an administrator.
pub(super) fn vars(handle: &MemberHandle, info: &ConnectionInfo) -> Response<Bytes> {
    let is_local = info.scope == ListenerScope::Metrics && info.is_loopback;
    let is_restricted = handle.auth().is_enabled() || handle.ca_state().is_initialized();
    if is_restricted && !is_local && !info.identity.is_administrator(handle) {
        return go_error(StatusCode::FORBIDDEN, FORBIDDEN_TEXT);
    }

    let arguments: Vec<String> = std::env::args_os()
        .map(|argument| quoted(&argument.to_string_lossy()))
        .collect();

    // Of Go's memory statistics, only `Sys` has an equivalent here.
    let memory = kvorum_telemetry::history::resident_bytes()
        .map(|bytes| format!(r#""Sys":{bytes}"#))
        .unwrap_or_default();
    let body = format!(
        "{{\n\"cmdline\": [{}],\n\"file_descriptor_limit\": {},\n\"memstats\": {{{memory}}},\n\
         \"raft.status\": {}\n}}\n",
        arguments.join(","),
        process::file_limit(),
        raft_status(handle.identity().member_id.0, &handle.status()),
    );
    text(StatusCode::OK, JSON_TEXT, body)
}

/// Formats the Raft status like etcd's Raft library. A leader reports its own vote and progress only.
fn raft_status(id: u64, status: &MemberStatus) -> String {
    let MemberStatus {
        leader,
        term,
        committed,
        applied,
        ..
    } = status;
    let (vote, state, progress) = if *leader == id {
        let next = committed + 1;
        let progress =
            format!(r#""{id:x}":{{"match":{committed},"next":{next},"state":"StateReplicate"}}"#);
        (id, "StateLeader", progress)
    } else {
        (0, "StateFollower", String::new())
    };
    format!(
        r#"{{"id":"{id:x}","term":{term},"vote":"{vote:x}","commit":{committed},"lead":"{leader:x}","raftState":"{state}","applied":{applied},"progress":{{{progress}}},"leadtransferee":"0"}}"#
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn raft_status_matches_etcd() {
        let status = MemberStatus {
            leader: 0x6733,
            term: 2,
            committed: 4,
            applied: 4,
            ..MemberStatus::default()
        };
        assert_eq!(
            raft_status(0x6733, &status),
            r#"{"id":"6733","term":2,"vote":"6733","commit":4,"lead":"6733","raftState":"StateLeader","applied":4,"progress":{"6733":{"match":4,"next":5,"state":"StateReplicate"}},"leadtransferee":"0"}"#
        );

        let follower = raft_status(1, &MemberStatus::default());
        assert!(follower.contains(r#""raftState":"StateFollower","applied":0,"progress":{},"#));
    }
}
