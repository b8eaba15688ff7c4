//! Monitors the frames of an HTTP/2 connection for two things that hyper does not report: pings, which are rate-limited
//! as in grpc-go, and unterminated header blocks. An unfinished block stalls the whole connection, as no other frame
//! may arrive
//! before its end.
//!
//! Only frame headers are parsed; payloads are skipped.

use std::time::{Duration, Instant};

/// Length (three bytes), type, flags, stream ID (four bytes).
const HEAD_BYTES: usize = 9;
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const PING: u8 = 6;
const GOAWAY: u8 = 7;
const CONTINUATION: u8 = 9;
const END_HEADERS: u8 = 4;
const ACK: u8 = 1;
const ENHANCE_YOUR_CALM: u32 = 11;
/// GOAWAY text by which gRPC clients recognize the reason; they ping less often after that.
const TOO_MANY_PINGS: &[u8] = b"too_many_pings";

/// Number of tolerated violations.
const STRIKES_MAX: u32 = 2;
/// Minimum interval between pings while no call is open.
const IDLE_INTERVAL: Duration = Duration::from_secs(2 * 60 * 60);

/// Finds the frame headers in a byte stream.
#[derive(Debug, Default)]
struct FrameHeaderScanner {
    head: [u8; HEAD_BYTES],
    head_len: usize,
    payload_bytes: usize,
}

/// Type, flags, stream ID and length of a frame.
struct FrameHeader {
    kind: u8,
    flags: u8,
    stream: u32,
    payload_bytes: usize,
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
                let [a, b, c, kind, flags, s0, s1, s2, s3] = self.head;
                self.payload_bytes = u32::from_be_bytes([0, a, b, c]) as usize;
                let stream = u32::from_be_bytes([s0 & 0x7f, s1, s2, s3]);
                found(FrameHeader {
                    kind,
                    flags,
                    stream,
                    payload_bytes: self.payload_bytes,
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
    /// Received pings that have not been checked.
    unchecked: u32,
    /// True if a response has been sent since the last ping.
    has_responded: bool,
    /// True while a header block of a response lacks its last frame.
    owes_continuation: bool,
    last_stream: u32,
    last_at: Option<Instant>,
    strikes: u32,
    /// True while a header block lacks its last frame.
    expects_continuation: bool,
    /// True if the current frame belongs to a header block.
    in_headers: bool,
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
        let unchecked = &mut self.unchecked;
        let last_stream = &mut self.last_stream;
        let in_headers = &mut self.in_headers;
        let expects_continuation = &mut self.expects_continuation;

        self.received.feed(bytes, |head| {
            self.frames += 1;
            *in_headers = matches!(head.kind, HEADERS | CONTINUATION);
            match head.kind {
                PING if head.flags & ACK == 0 => *unchecked += 1,
                HEADERS => {
                    *last_stream = head.stream.max(*last_stream);
                    self.header_bytes = head.payload_bytes;
                }
                CONTINUATION => self.header_bytes += head.payload_bytes,
                _ => {}
            }
            if *in_headers {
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

    /// Returns `true` from the header of a HEADERS frame to the end of the block.
    pub(crate) const fn in_header_block(&self) -> bool {
        self.expects_continuation || self.in_headers && self.received.payload_bytes > 0
    }

    /// Returns what decides the memory of the client's headers.
    pub(crate) const fn header_blocks(&self) -> HeaderBlocks {
        HeaderBlocks {
            peak_bytes: self.peak_header_bytes,
            expects_continuation: self.expects_continuation,
        }
    }

    /// Processes sent bytes.
    pub(crate) fn record_sent(&mut self, bytes: &[u8]) {
        let has_responded = &mut self.has_responded;
        self.sent.feed(bytes, |head| {
            *has_responded |= matches!(head.kind, DATA | HEADERS);
            self.owes_continuation =
                matches!(head.kind, HEADERS | CONTINUATION) && head.flags & END_HEADERS == 0;
        });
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

    /// Checks the pings since the last call. Returns `true` if there were too many.
    pub(crate) fn too_many(&mut self, open_calls: usize, interval_min: Duration) -> bool {
        if self.unchecked == 0 {
            return false;
        }
        let now = Instant::now();
        (0..std::mem::take(&mut self.unchecked)).any(|_| self.check(now, open_calls, interval_min))
    }

    /// Checks one ping and returns `true` if there were too many. Pings after a response are always allowed.
    fn check(&mut self, now: Instant, open_calls: usize, interval_min: Duration) -> bool {
        let before = self.last_at.replace(now);
        if std::mem::take(&mut self.has_responded) {
            self.strikes = 0;
            return false;
        }

        let interval = if open_calls == 0 {
            IDLE_INTERVAL
        } else {
            interval_min
        };
        if before.is_some_and(|before| now.duration_since(before) < interval) {
            self.strikes += 1;
        }

        self.strikes > STRIKES_MAX
    }

    /// Encodes a GOAWAY frame with the reason as text, which the h2 crate cannot send.
    pub(crate) fn go_away(&self) -> Vec<u8> {
        let payload_bytes = (4 + 4 + TOO_MANY_PINGS.len()) as u32;
        let mut frame = payload_bytes
            .to_be_bytes()
            .get(1..)
            .unwrap_or_default()
            .to_vec();
        frame.extend_from_slice(&[GOAWAY, 0, 0, 0, 0, 0]);
        frame.extend_from_slice(&self.last_stream.to_be_bytes());
        frame.extend_from_slice(&ENHANCE_YOUR_CALM.to_be_bytes());
        frame.extend_from_slice(TOO_MANY_PINGS);
        frame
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

    const MIN: Duration = Duration::from_secs(5);

    #[test]
    fn counts_pings_across_chunks() {
        let mut wire = frame(4, 0, 0, &[0; 6]);
        wire.extend(frame(PING, 0, 0, &[7; 8]));
        wire.extend(frame(HEADERS, 4, 3, &[6; 40]));
        wire.extend(frame(PING, ACK, 0, &[6; 8]));
        wire.extend(frame(DATA, 1, 3, &[]));
        wire.extend(frame(PING, 0, 0, &[6; 8]));

        for size in 1..=wire.len() {
            let mut pings = FrameMonitor::default();
            wire.chunks(size)
                .for_each(|chunk| pings.record_received(chunk));
            assert_eq!(
                (pings.unchecked, pings.last_stream),
                (2, 3),
                "chunks of {size}"
            );
        }
    }

    #[test]
    fn tracks_header_block_across_chunks() {
        let ping = frame(PING, 0, 0, &[0; 8]);
        let first = frame(HEADERS, 0, 1, b"abc");
        for last in [&b"de"[..], b""] {
            let continuation = frame(CONTINUATION, END_HEADERS, 1, last);
            let all = [&ping[..], &first, &continuation, &ping].concat();
            let open = ping.len() + HEAD_BYTES..ping.len() + first.len() + continuation.len();
            for chunk in 1..all.len() {
                let mut monitor = FrameMonitor::default();
                let mut fed = 0;
                for bytes in all.chunks(chunk) {
                    monitor.record_received(bytes);
                    fed += bytes.len();
                    let is_open = monitor.in_header_block();
                    assert_eq!(is_open, open.contains(&fed), "{fed} of {chunk}");
                }
            }
        }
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
            monitor.record_sent(&[*byte]);
            assert_eq!(monitor.ping(), None);
        }

        monitor.record_sent(&[*last]);
        assert!(monitor.ping().is_some());
    }

    #[test]
    fn third_early_ping_exceeds_limit() {
        for (open_calls, pause, expected) in [
            (0, Duration::from_secs(7199), [false, false, false, true]),
            (0, Duration::from_secs(7200), [false; 4]),
            (1, Duration::from_millis(4999), [false, false, false, true]),
            (1, MIN, [false; 4]),
        ] {
            let mut pings = FrameMonitor::default();
            let mut now = Instant::now();
            let seen = expected.map(|_| {
                now += pause;
                pings.check(now, open_calls, MIN)
            });
            assert_eq!(seen, expected, "{open_calls} {pause:?}");
        }
    }

    #[test]
    fn response_resets_ping_strikes() {
        let mut pings = FrameMonitor::default();
        let now = Instant::now();
        for _ in 0..10 {
            assert!(!pings.check(now, 1, MIN));
            assert!(!pings.check(now, 1, MIN));
            pings.record_sent(&frame(PING, ACK, 0, &[0; 8]));
            assert!(!pings.has_responded);
            pings.record_sent(&frame(DATA, 0, 1, b"reply"));
            assert!(pings.has_responded);
        }
    }

    #[test]
    fn goaway_includes_reason() {
        let mut pings = FrameMonitor::default();
        pings.record_received(&frame(HEADERS, 4, 9, b""));
        let frame = pings.go_away();
        assert_eq!(frame[..9], [0, 0, 22, GOAWAY, 0, 0, 0, 0, 0]);
        assert_eq!(frame[9..17], [0, 0, 0, 9, 0, 0, 0, 11]);
        assert_eq!(&frame[17..], b"too_many_pings");
    }
}
