//! `/debug/vars`: what Go programs show of themselves, as far as it has a meaning here.

use bytes::Bytes;
use http::{HeaderValue, Response, StatusCode};
use kvorum_member::{MemberHandle, MemberStatus};

use super::{go_error, quoted, text};
use crate::listener::connection_info::ConnectionInfo;
use crate::metrics::process;
use crate::options::ListenerScope;

const JSON_TEXT: HeaderValue = HeaderValue::from_static("application/json; charset=utf-8");
const REFUSED: &str = "kvorum: only administrators see this: show pki/admin.crt and pki/admin.key of a member, or ask its \
                       metrics listener (--listen-metrics-urls) on loopback";

/// Shows the command line, so only to administrators, and to whoever has the machine; to everybody where nobody could
/// prove to be one: without authentication and without a CA of the cluster's own.
pub(super) fn vars(handle: &MemberHandle, info: &ConnectionInfo) -> Response<Bytes> {
    let has_machine = info.scope == ListenerScope::Metrics && info.is_loopback;
    let is_guarded = handle.is_auth_enabled() || handle.ca_state().is_initialized();
    if is_guarded && !has_machine && info.identity.administrator().is_none() {
        return go_error(StatusCode::FORBIDDEN, REFUSED);
    }

    let arguments: Vec<String> = std::env::args_os()
        .map(|argument| quoted(&argument.to_string_lossy()))
        .collect();

    // There is no garbage collector to tell of; what the process holds is the one figure with an equal here.
    let memory = kvorum_member::resident_bytes()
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

/// The state of raft as its Go library prints it. A sole voter votes for itself and knows its own progress only.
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
    fn a_leader_reads_like_etcds() {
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

        let alone = raft_status(1, &MemberStatus::default());
        assert!(alone.contains(r#""raftState":"StateFollower","applied":0,"progress":{},"#));
    }
}
