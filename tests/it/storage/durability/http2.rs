//! Reassembles the HTTP/2 connections and gRPC messages of a trace.

use std::collections::HashMap;

use super::strace::Call;

pub(super) const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const HEADER_BYTES: usize = 9;
const DATA_FRAME: u8 = 0;
/// A gRPC message starts with a flag for compression and its length.
const MESSAGE_PREFIX_BYTES: usize = 5;

/// The bytes of one TCP connection.
#[derive(Default)]
pub(super) struct Connection {
    pub(super) received: Direction,
    pub(super) sent: Direction,
}

/// Returns the TCP connections that the calls have used.
pub(super) fn connections(calls: &[Call]) -> Vec<Connection> {
    let mut connections: HashMap<&str, Connection> = HashMap::new();
    for call in calls
        .iter()
        .filter(|call| call.file.starts_with("TCP") && !call.bytes.is_empty())
    {
        let connection = connections.entry(&call.file).or_default();
        let direction = match call.name.as_str() {
            "read" | "readv" | "recvfrom" | "recvmsg" => &mut connection.received,
            _ => &mut connection.sent,
        };
        direction.record(&call.bytes, call.started);
    }

    connections.into_values().collect()
}

/// One direction of a connection or stream, with the system call that transferred each byte.
#[derive(Default)]
pub(super) struct Direction {
    bytes: Vec<u8>,
    /// For each call, its offset in `bytes` and its start position in the trace.
    calls: Vec<(usize, usize)>,
}

impl Direction {
    fn record(&mut self, bytes: &[u8], position: usize) {
        self.calls.push((self.bytes.len(), position));
        self.bytes.extend_from_slice(bytes);
    }

    /// Returns the nonempty DATA frames: stream ID, body, and the position of the call that sent the first byte.
    pub(super) fn frames(&self) -> Vec<(u32, &[u8], usize)> {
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

    /// Returns the gRPC messages of all streams, each with the position of the call that sent its first byte.
    pub(super) fn messages(&self) -> Vec<(Vec<u8>, usize)> {
        let mut streams: HashMap<u32, Self> = HashMap::new();
        for (stream, body, position) in self.frames() {
            streams.entry(stream).or_default().record(body, position);
        }

        let mut messages = Vec::new();
        for stream in streams.values() {
            let mut at = 0;
            while let Some(prefix) = stream.bytes.get(at..at + MESSAGE_PREFIX_BYTES) {
                let length = u32::from_be_bytes([prefix[1], prefix[2], prefix[3], prefix[4]]);
                let start = at + MESSAGE_PREFIX_BYTES;
                let Some(message) = stream.bytes.get(start..start + length as usize) else {
                    break;
                };

                messages.push((message.to_vec(), stream.position_of(at)));
                at = start + message.len();
            }
        }

        messages
    }

    fn position_of(&self, byte: usize) -> usize {
        let before = self.calls.partition_point(|(bytes, _)| *bytes <= byte);
        self.calls[before - 1].1
    }
}

/// Encodes a DATA frame with a short body.
pub(super) fn frame(stream: u8, body: &[u8]) -> Vec<u8> {
    let mut frame = vec![0, 0, body.len() as u8, DATA_FRAME, 0, 0, 0, 0, stream];
    frame.extend_from_slice(body);
    frame
}

#[test]
fn reassembles_split_frames_and_messages() {
    let frames = [
        frame(1, b"\0\0\0\0\x03o"),
        frame(3, b"\0"),
        frame(1, b"ne\0\0\0\0\x03two"),
    ];
    let mut direction = Direction::default();
    for (position, chunk) in frames.concat().chunks(5).enumerate() {
        direction.record(chunk, position);
    }

    assert_eq!(direction.frames()[1], (3, &b"\0"[..], 3));
    assert_eq!(
        direction.messages(),
        [(b"one".to_vec(), 0), (b"two".to_vec(), 5)]
    );
}
