//! Checks the order of write, sync and acknowledgment for every put. The trace identifies a put by its key, its name.

use std::collections::HashMap;

use kvorum_proto::kvorumpb::peer_message::Body;
use kvorum_proto::kvorumpb::{PeerMessage, RaftMessage};
use prost::Message as _;

use super::http2::{self, Direction};
use super::strace::Call;

/// Kinds of Raft messages.
const APPEND: i32 = 3;
const APPEND_RESPONSE: i32 = 4;
/// Length of the checksum that follows each message between members.
const CHECKSUM_BYTES: usize = 4;

/// Checks that each name was written to a file below `data_dir` and synced before its response was sent.
pub(super) fn check_responses(
    calls: &[Call],
    data_dir: &str,
    names: &[String],
) -> Result<(), String> {
    check_synced(calls, data_dir, names, &replies(calls, names)?)
}

/// Checks that a follower has synced each name before it acknowledged the entry with that name to the leader. Returns
/// the number of names that it has acknowledged.
pub(super) fn check_acknowledgments(
    calls: &[Call],
    data_dir: &str,
    names: &[String],
) -> Result<usize, String> {
    let connections = http2::connections(calls);
    let (mut appends, mut responses) = (Vec::new(), Vec::new());
    for connection in &connections {
        appends.extend(raft_messages(&connection.received, APPEND));
        responses.extend(raft_messages(&connection.sent, APPEND_RESPONSE));
    }

    let first_acknowledgment = |name: &String| {
        let (append, entry) = appends.iter().find_map(|(append, _)| {
            let mut entries = append.entries.iter();
            Some((
                append,
                entries.find(|entry| contains(&entry.data, name.as_bytes()))?,
            ))
        })?;
        let covering = responses.iter().filter(|(response, _)| {
            !response.reject && response.term == append.term && response.index >= entry.index
        });
        covering.map(|(_, position)| *position).min()
    };
    let acknowledged: HashMap<&str, usize> = names
        .iter()
        .filter_map(|name| Some((name.as_str(), first_acknowledgment(name)?)))
        .collect();

    let names: Vec<String> = acknowledged.keys().map(|name| (*name).to_owned()).collect();
    check_synced(calls, data_dir, &names, &acknowledged).map(|()| names.len())
}

/// Returns the Raft messages of one kind, with their positions in the trace.
fn raft_messages(direction: &Direction, kind: i32) -> Vec<(RaftMessage, usize)> {
    let decode = |(bytes, position): (Vec<u8>, usize)| {
        let message = &bytes[..bytes.len().checked_sub(CHECKSUM_BYTES)?];
        match PeerMessage::decode(message).ok()?.body? {
            Body::Raft(raft) if raft.kind == kind => Some((raft, position)),
            _ => None,
        }
    };
    direction
        .messages()
        .into_iter()
        .filter_map(decode)
        .collect()
}

/// Checks that each name was durable before the position in the trace that `replies` has for it.
fn check_synced(
    calls: &[Call],
    data_dir: &str,
    names: &[String],
    replies: &HashMap<&str, usize>,
) -> Result<(), String> {
    // Most written bytes are preallocation, so first select the calls that contain any name.
    let common = common_prefix(names);
    let named: Vec<&Call> = calls
        .iter()
        .filter(|call| call.file.starts_with(data_dir) && contains(&call.bytes, common))
        .collect();

    for name in names {
        let replied = replies
            .get(name.as_str())
            .ok_or_else(|| format!("{name}: no reply in the trace"))?;
        let holds_name = |call: &&&Call| contains(&call.bytes, name.as_bytes());
        let written: Vec<&Call> = named.iter().filter(holds_name).copied().collect();
        if written.is_empty() {
            return Err(format!("{name}: never written below {data_dir}"));
        }

        if !written
            .iter()
            .any(|write| synced_before(calls, write, *replied))
        {
            let writes: Vec<_> = written
                .iter()
                .map(|call| (call.file.as_str(), call.started, call.ended))
                .collect();
            return Err(format!(
                "{name}: replied at line {replied} before a sync had covered it; written at {writes:?}"
            ));
        }
    }

    Ok(())
}

/// Returns `true` if the data was durable before the response: either by a synchronous write, or by a sync of the file
/// that began after the write.
fn synced_before(calls: &[Call], write: &Call, replied: usize) -> bool {
    if write.synchronous {
        return write.ended < replied;
    }
    calls.iter().any(|call| {
        (call.name == "fdatasync" || call.name == "fsync")
            && call.result == 0
            && call.file == write.file
            && call.started > write.ended
            && call.ended < replied
    })
}

/// Returns the position of the first system call that sends the response to each request.
fn replies<'a>(calls: &[Call], names: &'a [String]) -> Result<HashMap<&'a str, usize>, String> {
    let mut replies = HashMap::new();
    for connection in http2::connections(calls) {
        let requests = connection.received.frames();
        let responses = connection.sent.frames();
        for (stream, body, _) in &requests {
            let Some(name) = names.iter().find(|name| contains(body, name.as_bytes())) else {
                continue;
            };
            let reply = responses.iter().find(|(other, ..)| other == stream);
            let (_, _, position) =
                reply.ok_or_else(|| format!("{name}: stream {stream} has no reply"))?;
            replies.insert(name.as_str(), *position);
        }
    }

    Ok(replies)
}

/// Returns the longest common prefix of the names.
fn common_prefix(names: &[String]) -> &[u8] {
    let first = names.first().map_or(&b""[..], |name| name.as_bytes());
    let common = |length: &usize| {
        names
            .iter()
            .all(|name| name.as_bytes().starts_with(&first[..*length]))
    };
    let length = (0..=first.len()).take_while(common).last();
    &first[..length.unwrap_or(0)]
}

fn contains(bytes: &[u8], name: &[u8]) -> bool {
    bytes
        .windows(name.len().max(1))
        .any(|window| window.starts_with(name))
}

#[cfg(test)]
mod tests {
    use super::http2::{PREFACE, frame};
    use super::*;

    const LOG: &str = "/data/log/1";
    const SOCKET: &str = "TCP:[127.0.0.1:1->127.0.0.1:2]";

    fn call(name: &str, file: &str, bytes: &[u8], position: usize) -> Call {
        Call {
            name: name.to_owned(),
            file: file.to_owned(),
            bytes: bytes.to_vec(),
            started: position,
            ended: position,
            result: bytes.len() as i64,
            ..Call::default()
        }
    }

    /// Checks one put whose steps have these trace positions. `None` omits a step.
    fn verdict(write: Option<usize>, sync: Option<(usize, usize)>, reply: Option<usize>) -> String {
        let mut request = PREFACE.to_vec();
        request.extend(frame(1, b"..k.."));
        let mut calls = vec![call("recvfrom", SOCKET, &request, 0)];
        calls.extend(write.map(|position| call("pwrite64", LOG, b"..k..", position)));
        calls.extend(sync.map(|(started, ended)| Call {
            ended,
            ..call("fdatasync", LOG, b"", started)
        }));
        calls.extend(reply.map(|position| call("writev", SOCKET, &frame(1, b"reply"), position)));
        calls.sort_by_key(|call| call.ended);
        check_responses(&calls, "/data", &["k".to_owned()])
            .err()
            .unwrap_or_default()
    }

    #[test]
    fn accepts_write_sync_reply() {
        assert_eq!(verdict(Some(1), Some((2, 3)), Some(4)), "");
    }

    #[test]
    fn detects_reply_before_sync_completes() {
        assert!(verdict(Some(1), Some((2, 4)), Some(3)).contains("before a sync"));
        assert!(verdict(Some(1), Some((3, 4)), Some(2)).contains("before a sync"));
    }

    #[test]
    fn ignores_sync_started_before_write() {
        assert!(verdict(Some(2), Some((1, 3)), Some(4)).contains("before a sync"));
    }

    #[test]
    fn detects_missing_step() {
        assert!(verdict(Some(1), None, Some(4)).contains("before a sync"));
        assert!(verdict(None, Some((2, 3)), Some(4)).contains("never written"));
        assert!(verdict(Some(1), Some((2, 3)), None).contains("no reply"));
    }

    #[test]
    fn ignores_failed_or_unrelated_sync() {
        let calls = |sync: Call| {
            let mut request = PREFACE.to_vec();
            request.extend(frame(1, b"k"));
            let calls = [
                call("read", SOCKET, &request, 0),
                call("write", LOG, b"k", 1),
                sync,
                call("write", SOCKET, &frame(1, b"reply"), 3),
            ];
            check_responses(&calls, "/data", &["k".to_owned()])
        };
        assert!(calls(call("fsync", "/data/log/2", b"", 2)).is_err());
        assert!(
            calls(Call {
                result: -1,
                ..call("fsync", LOG, b"", 2)
            })
            .is_err()
        );
        assert!(calls(call("fsync", LOG, b"", 2)).is_ok());
    }

    #[test]
    fn synchronous_write_must_complete_before_reply() {
        let verdict = |ended| {
            let mut request = PREFACE.to_vec();
            request.extend(frame(1, b"k"));
            let write = Call {
                synchronous: true,
                ended,
                ..call("pwrite64", LOG, b"k", 1)
            };
            let reply = call("write", SOCKET, &frame(1, b"reply"), 3);
            check_responses(
                &[call("read", SOCKET, &request, 0), write, reply],
                "/data",
                &["k".to_owned()],
            )
        };
        assert!(verdict(2).is_ok());
        assert!(verdict(4).is_err());
    }

    #[test]
    fn finds_common_prefix() {
        let names = ["ab-1", "ab-2", "ab-12"].map(str::to_owned);
        assert_eq!(common_prefix(&names), b"ab-");
        assert!(contains(b"..ab-2..", b"ab-2") && !contains(b"..ab-2..", b"ab-1"));
    }
}
