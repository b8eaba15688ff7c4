//! Replaces invalid `:authority` headers, which etcd accepts but h2 rejects.
//!
//! etcdctl 3.4 sends the endpoint as configured, `http://127.0.0.1:2379`, if there is only one. Every client of version
//! 3.5.0 sends `#initially=[http://127.0.0.1:2379]`, and clients in C++ send all their addresses, with commas. Go's server
//! accepts any text; the h2 crate resets the stream. So this filter reads the first HEADERS frame of a connection before h2
//! does. The HPACK dynamic table is still empty then, so the authority is a literal or absent. If it is valid, the
//! filter
//! removes itself after this frame. Otherwise it stays for the whole connection: the client sends the literal again once its
//! table has evicted the entry.
//!
//! The replacement enters h2's dynamic table when the client's value enters the client's table. It is not longer than
//! the original, so h2 never
//! evicts an entry earlier than the client does, and indices count from the newest entry. So every index that the client
//! may still use refers to the right entry.

use std::mem;

use httlib_huffman::DecoderSpeed;
use http::uri::Authority;

/// Length (three bytes), type, flags, stream ID (four bytes).
const FRAME_HEAD_BYTES: usize = 9;
/// Maximum length of a frame payload. h2 rejects larger frames.
const FRAME_BYTES_MAX: usize = 16 * 1024;
const HEADERS: u8 = 1;
const PADDED: u8 = 0x08;
const PRIORITY: u8 = 0x20;
/// Stream dependency and weight.
const PRIORITY_BYTES: usize = 5;

/// Index of `:authority` in HPACK's static table.
const AUTHORITY: usize = 1;
/// Flag of Huffman-coded strings, in the byte with their length.
const HUFFMAN: u8 = 0x80;
/// The replacement, with its length. Nothing reads the authority of a gRPC call.
const REPLACEMENT: &[u8] = b"\x01x";

/// Passes on whole frames, and buffers at most one.
#[derive(Default)]
pub(crate) struct AuthorityFilter {
    /// Start of a frame that is not complete.
    buffered: Vec<u8>,
    /// Filtered bytes, ready to be read.
    pub(crate) out: Vec<u8>,
    /// True if the client has sent an authority that was replaced.
    has_replaced: bool,
    /// True if all further bytes pass unchanged.
    pub(crate) is_finished: bool,
}

impl AuthorityFilter {
    /// Takes received bytes and appends the filtered ones to `out`.
    pub(crate) fn feed(&mut self, bytes: &[u8]) {
        self.buffered.extend_from_slice(bytes);
        while !self.is_finished
            && let Some(mut frame) = self.take_frame()
        {
            if frame.get(3) == Some(&HEADERS) {
                match replace_authority(&frame) {
                    Some(replaced) => {
                        frame = replaced;
                        self.has_replaced = true;
                    }
                    None => self.is_finished = !self.has_replaced,
                }
            }
            self.out.append(&mut frame);
        }

        if self.is_finished {
            self.finish();
        }
    }

    /// Passes on all buffered bytes. Called at the end of the input and when the filter is no longer needed.
    pub(crate) fn finish(&mut self) {
        self.out.append(&mut self.buffered);
        self.is_finished = true;
    }

    /// Takes a complete frame out of the buffer.
    fn take_frame(&mut self) -> Option<Vec<u8>> {
        let [a, b, c] = *self.buffered.first_chunk()?;
        let payload_bytes = u32::from_be_bytes([0, a, b, c]) as usize;
        self.is_finished = payload_bytes > FRAME_BYTES_MAX;
        let frame_bytes = FRAME_HEAD_BYTES + payload_bytes;
        if self.is_finished || self.buffered.len() < frame_bytes {
            return None;
        }
        let rest = self.buffered.split_off(frame_bytes);
        Some(mem::replace(&mut self.buffered, rest))
    }
}

/// Returns a HEADERS frame with another authority, or `None` if it can pass unchanged. An authority that continues in
/// another frame is not replaced.
fn replace_authority(frame: &[u8]) -> Option<Vec<u8>> {
    let flags = frame.get(4)?;
    let padding_bytes = usize::from(flags & PADDED != 0);
    let priority_bytes = if flags & PRIORITY != 0 {
        PRIORITY_BYTES
    } else {
        0
    };
    let mut rest = frame.get(FRAME_HEAD_BYTES + padding_bytes + priority_bytes..)?;
    let (before, after) = loop {
        let (prefix_bits, has_value) = match rest.first()? {
            // Indexed field.
            0x80.. => (7, false),
            // Literal that is added to the dynamic table.
            0x40.. => (6, true),
            // Dynamic table size update.
            0x20.. => (5, false),
            _ => (4, true),
        };
        let index = integer(&mut rest, prefix_bits)?;
        if !has_value {
            continue;
        }

        // The name is a literal, too, if there is no index. gRPC's clients in C++ and Python send it like this.
        let is_authority = match index {
            0 => text(string(&mut rest)?)? == b":authority",
            index => index == AUTHORITY,
        };
        let before = frame.len() - rest.len();
        let value = string(&mut rest)?;
        if is_authority {
            if !must_replace(&text(value)?) {
                return None;
            }
            break (frame.get(..before)?, rest);
        }
    };

    let mut replaced = [before, REPLACEMENT, after].concat();
    let [.., a, b, c] = (replaced.len() - FRAME_HEAD_BYTES).to_be_bytes();
    replaced.splice(..3, [a, b, c]);
    Some(replaced)
}

/// Returns `true` if h2 would reject this authority. An empty one stays, as any replacement is longer.
fn must_replace(authority: &[u8]) -> bool {
    !authority.is_empty() && Authority::try_from(authority).is_err()
}

/// Reads an HPACK integer that starts in the low `prefix_bits` of the next byte.
fn integer(rest: &mut &[u8], prefix_bits: u32) -> Option<usize> {
    let mask = (1_usize << prefix_bits) - 1;
    let mut value = usize::from(*rest.split_off_first()?) & mask;
    if value == mask {
        // Valid clients never need more bytes.
        for position in 0..4 {
            let byte = *rest.split_off_first()?;
            value += usize::from(byte & 0x7f) << (7 * position);
            if byte & 0x80 == 0 {
                return Some(value);
            }
        }
        return None;
    }

    Some(value)
}

/// Reads an HPACK string. Returns `true` if it is Huffman-coded, and its bytes.
fn string<'a>(rest: &mut &'a [u8]) -> Option<(bool, &'a [u8])> {
    let is_coded = rest.first()? & HUFFMAN != 0;
    let length = integer(rest, 7)?;
    Some((is_coded, rest.split_off(..length)?))
}

/// Decodes an HPACK string.
fn text((is_coded, bytes): (bool, &[u8])) -> Option<Vec<u8>> {
    if !is_coded {
        return Some(bytes.to_vec());
    }
    let mut text = Vec::new();
    httlib_huffman::decode(bytes, &mut text, DecoderSpeed::FiveBits).ok()?;
    Some(text)
}

#[cfg(test)]
mod tests;
