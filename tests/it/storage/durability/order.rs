//! Checks the order of write, sync and response for every put.

use std::collections::HashMap;

use super::strace::Call;

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const HEADER_BYTES: usize = 9;
const DATA_FRAME: u8 = 0;

/// Checks that each name was written to a file below `data_dir` and synced before its response was sent.
pub(super) fn check(calls: &[Call], data_dir: &str, names: &[String]) -> Result<(), String> {
    let replies = replies(calls, names)?;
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
    let mut connections: HashMap<&str, Connection> = HashMap::new();
    for call in calls
        .iter()
        .filter(|call| call.file.starts_with("TCP") && !call.bytes.is_empty())
    {
        let connection = connections.entry(&call.file).or_default();
        match call.name.as_str() {
            "read" | "readv" | "recvfrom" | "recvmsg" => connection.requests.record(call),
            _ => connection.replies.record(call),
        }
    }

    let mut replies = HashMap::new();
    for connection in connections.values() {
        let requests = connection.requests.frames();
        let responses = connection.replies.frames();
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

/// The bytes of one TCP connection.
#[derive(Default)]
struct Connection {
    requests: Direction,
    replies: Direction,
}

/// One direction of a connection, with the system call that transferred each byte.
#[derive(Default)]
struct Direction {
    bytes: Vec<u8>,
    /// For each call, its offset in `bytes` and its start position in the trace.
    calls: Vec<(usize, usize)>,
}

impl Direction {
    fn record(&mut self, call: &Call) {
        self.calls.push((self.bytes.len(), call.started));
        self.bytes.extend_from_slice(&call.bytes);
    }

    /// Returns the nonempty DATA frames: stream ID, body, and the position of the call that sent the first byte.
    fn frames(&self) -> Vec<(u32, &[u8], usize)> {
        let mut frames = Vec::new();
        let mut at = if self.bytes.starts_with(PREFACE) {
            PREFACE.len()
        } else {
            0
        };
        while let Some(header) = self.bytes.get(at..at + HEADER_BYTES) {
            let length = u32::from_be_bytes([0, header[0], header[1], header[2]]) as usize;
            let stream = u32::from_be_bytes([header[5], header[6], header[7], header[8]]);
            let start = at + HEADER_BYTES;
            let Some(body) = self.bytes.get(start..start + length) else {
                break;
            };

            if header[3] == DATA_FRAME && length > 0 {
                frames.push((stream, body, self.position_of(at)));
            }
            at = start + length;
        }

        frames
    }

    fn position_of(&self, byte: usize) -> usize {
        let before = self.calls.partition_point(|(bytes, _)| *bytes <= byte);
        self.calls[before - 1].1
    }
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
    use super::*;

    const LOG: &str = "/data/log/1";
    const SOCKET: &str = "TCP:[127.0.0.1:1->127.0.0.1:2]";

    fn frame(stream: u8, body: &[u8]) -> Vec<u8> {
        let mut frame = vec![0, 0, body.len() as u8, DATA_FRAME, 0, 0, 0, 0, stream];
        frame.extend_from_slice(body);
        frame
    }

    fn call(name: &str, file: &str, bytes: &[u8], position: usize) -> Call {
        Call {
            name: name.to_owned(),
            file: file.to_owned(),
            bytes: bytes.to_vec(),
            started: position,
            ended: position,
            result: bytes.len() as i64,
            synchronous: false,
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
        check(&calls, "/data", &["k".to_owned()])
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
            check(&calls, "/data", &["k".to_owned()])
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
            check(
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

    #[test]
    fn reassembles_split_frames() {
        let bytes = [frame(1, b"one"), frame(3, b"two")].concat();
        let mut direction = Direction::default();
        for (position, chunk) in bytes.chunks(5).enumerate() {
            direction.record(&call("write", SOCKET, chunk, position));
        }
        assert_eq!(
            direction.frames(),
            [(1, &b"one"[..], 0), (3, &b"two"[..], 2)]
        );
    }
}
