//! Monitors the frames of an HTTP/2 connection for what hyper does not report, such as an unterminated header block. That
//! stalls the whole connection, as no other frame may arrive before its end.
//!
//! Only frame headers are parsed; payloads are skipped.

/// Length (three bytes), type, flags, stream ID (four bytes).
const HEAD_BYTES: usize = 9;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const PING: u8 = 6;
const GOAWAY: u8 = 7;
const CONTINUATION: u8 = 9;
const END_HEADERS: u8 = 4;
/// Error codes of a reset.
const INTERNAL_ERROR: [u8; 4] = [0, 0, 0, 2];
const CANCEL: [u8; 4] = [0, 0, 0, 8];

/// Finds the frame headers in a byte stream.
#[derive(Debug, Default)]
struct FrameHeaderScanner {
    head: [u8; HEAD_BYTES],
    head_len: usize,
    payload_bytes: usize,
}

/// Type, flags and length of a frame.
struct FrameHeader {
    kind: u8,
    flags: u8,
    payload_bytes: usize,
    /// Number of the fed bytes that follow the header.
    rest_bytes: usize,
}

impl FrameHeaderScanner {
    fn feed(&mut self, mut bytes: &[u8], mut found: impl FnMut(FrameHeader)) {
        while !bytes.is_empty() {
            let skipped = self.payload_bytes.min(bytes.len());
            self.payload_bytes -= skipped;
            bytes = bytes.get(skipped..).unwrap_or_default();
            let taken = (HEAD_BYTES - self.head_len).min(bytes.len());
            let (head, rest) = bytes.split_at(taken);
            if let Some(free) = self.head.get_mut(self.head_len..self.head_len + taken) {
                free.copy_from_slice(head);
            }

            self.head_len += taken;
            bytes = rest;
            if self.head_len == HEAD_BYTES {
                self.head_len = 0;
                let [a, b, c, kind, flags, ..] = self.head;
                self.payload_bytes = u32::from_be_bytes([0, a, b, c]) as usize;
                found(FrameHeader {
                    kind,
                    flags,
                    payload_bytes: self.payload_bytes,
                    rest_bytes: bytes.len(),
                });
            }
        }
    }
}

/// The header blocks that a connection has received.
pub(crate) struct HeaderBlocks {
    /// Length of the largest, in bytes.
    pub(crate) peak_bytes: usize,
    /// True while the latest lacks its last frame.
    pub(crate) expects_continuation: bool,
}

/// State of one connection.
#[derive(Debug, Default)]
pub(crate) struct FrameMonitor {
    received: FrameHeaderScanner,
    sent: FrameHeaderScanner,
    /// True while a header block of a response lacks its last frame.
    owes_continuation: bool,
    /// GOAWAY frames that have been sent.
    sent_goaways: usize,
    /// True while a header block lacks its last frame.
    expects_continuation: bool,
    /// Length of the frames of the latest header block, in bytes.
    header_bytes: usize,
    /// The largest that `header_bytes` has been.
    peak_header_bytes: usize,
    /// True if something has been received since the last call of `take_received`.
    has_received: bool,
    /// Frames received since the last call of `take_frames`.
    frames: usize,
}

impl FrameMonitor {
    /// Processes received bytes.
    pub(crate) fn record_received(&mut self, bytes: &[u8]) {
        self.has_received |= !bytes.is_empty();
        let expects_continuation = &mut self.expects_continuation;

        self.received.feed(bytes, |head| {
            self.frames += 1;
            match head.kind {
                HEADERS => self.header_bytes = head.payload_bytes,
                CONTINUATION => self.header_bytes += head.payload_bytes,
                _ => {}
            }
            if matches!(head.kind, HEADERS | CONTINUATION) {
                *expects_continuation = head.flags & END_HEADERS == 0;
                self.peak_header_bytes = self.peak_header_bytes.max(self.header_bytes);
            }
        });
    }

    /// Returns the number of frames that have been received since the last call.
    pub(crate) const fn take_frames(&mut self) -> usize {
        std::mem::replace(&mut self.frames, 0)
    }

    /// Returns the bytes that are missing from the frame that is being received.
    pub(crate) const fn missing_bytes(&self) -> usize {
        self.received.payload_bytes
    }

    /// Returns what decides the memory of the client's headers.
    pub(crate) const fn header_blocks(&self) -> HeaderBlocks {
        HeaderBlocks {
            peak_bytes: self.peak_header_bytes,
            expects_continuation: self.expects_continuation,
        }
    }

    /// Processes bytes that are about to be sent, and changes the code of a reset from `CANCEL` to `INTERNAL_ERROR`.
    ///
    /// h2 resets a dropped stream with `CANCEL`, and hyper offers no other code while the stream waits for its client. After
    /// that one, etcd's Go client repeats a write, and ends its watchers permanently. h2 writes each reset in one piece.
    pub(crate) fn prepare_sending(&mut self, bytes: &mut [u8]) {
        let mut resets = Vec::new();
        self.sent.feed(bytes, |head| {
            if head.kind == RST_STREAM {
                resets.push(bytes.len() - head.rest_bytes);
            }
            self.sent_goaways += usize::from(head.kind == GOAWAY);
            self.owes_continuation =
                matches!(head.kind, HEADERS | CONTINUATION) && head.flags & END_HEADERS == 0;
        });

        for at in resets {
            if let Some(code @ &mut CANCEL) = bytes[at..].first_chunk_mut() {
                *code = INTERNAL_ERROR;
            }
        }
    }

    /// Returns `true` once a graceful shutdown has named the last stream. h2 does that in a second GOAWAY, when the client
    /// has responded to the ping after the first.
    pub(crate) const fn has_sent_final_goaway(&self) -> bool {
        self.sent_goaways >= 2
    }

    /// Returns `true` if something has been received since the last call.
    pub(crate) const fn take_received(&mut self) -> bool {
        std::mem::replace(&mut self.has_received, false)
    }

    /// Encodes a ping, or `None` in the middle of another frame or of a header block, where it would be a protocol error.
    pub(crate) fn ping(&self) -> Option<[u8; HEAD_BYTES + 8]> {
        const PING_FRAME: [u8; HEAD_BYTES + 8] = [
            0, 0, 8, PING, 0, 0, 0, 0, 0, b'k', b'v', b'o', b'r', b'u', b'm', 0, 0,
        ];
        let is_between_frames = self.sent.head_len == 0 && self.sent.payload_bytes == 0;
        (is_between_frames && !self.owes_continuation).then_some(PING_FRAME)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(kind: u8, flags: u8, stream: u8, payload: &[u8]) -> Vec<u8> {
        let length = u8::try_from(payload.len()).expect("short");
        let mut frame = vec![0, 0, length, kind, flags, 0, 0, 0, stream];
        frame.extend_from_slice(payload);
        frame
    }

    #[test]
    fn tracks_header_block_across_chunks() {
        let ping = frame(PING, 0, 0, &[0; 8]);
        let first = frame(HEADERS, 0, 1, b"abc");
        for last in [&b"de"[..], b""] {
            let continuation = frame(CONTINUATION, END_HEADERS, 1, last);
            let all = [&ping[..], &first, &continuation, &ping].concat();
            let open = ping.len() + HEAD_BYTES..ping.len() + first.len() + HEAD_BYTES;
            for chunk in 1..all.len() {
                let mut monitor = FrameMonitor::default();
                let mut fed = 0;
                for bytes in all.chunks(chunk) {
                    monitor.record_received(bytes);
                    fed += bytes.len();
                    let is_open = monitor.header_blocks().expects_continuation;
                    assert_eq!(is_open, open.contains(&fed), "{fed} of {chunk}");
                }
            }
        }
    }

    #[test]
    fn replaces_only_the_code_cancel_of_resets() {
        let refused = frame(RST_STREAM, 0, 3, &[0, 0, 0, 7]);
        let data = frame(0, 0, 5, &frame(RST_STREAM, 0, 5, &CANCEL));
        let frames =
            |code: [u8; 4]| [&refused[..], &frame(RST_STREAM, 0, 1, &code), &data].concat();

        let mut sent = frames(CANCEL);
        FrameMonitor::default().prepare_sending(&mut sent);
        assert_eq!(sent, frames(INTERNAL_ERROR));
    }

    #[test]
    fn sends_no_ping_within_a_header_block() {
        let block = [
            frame(HEADERS, 0, 1, b"abc"),
            frame(CONTINUATION, 0, 1, b"de"),
            frame(CONTINUATION, END_HEADERS, 1, b"f"),
        ]
        .concat();
        let (last, start) = block.split_last().expect("not empty");

        let mut monitor = FrameMonitor::default();
        for byte in start {
            monitor.prepare_sending(&mut [*byte]);
            assert_eq!(monitor.ping(), None);
        }

        monitor.prepare_sending(&mut [*last]);
        assert!(monitor.ping().is_some());
    }
}
