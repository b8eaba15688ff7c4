//! The content of a file as a list of buffers. A reader frees each one as it passes it, so a conversion of a large file
//! never holds two copies.

use std::collections::VecDeque;

use bytes::{Buf, BufMut as _, Bytes, BytesMut};

/// Reader for a list of buffers.
pub(super) struct Parts {
    /// None of them is empty.
    parts: VecDeque<Bytes>,
    remaining: usize,
}

impl Parts {
    pub(super) fn new(mut parts: Vec<Bytes>) -> Self {
        parts.retain(|part| !part.is_empty());
        Self {
            remaining: parts.iter().map(Bytes::len).sum(),
            parts: parts.into(),
        }
    }

    /// Returns the bytes that have not been read.
    pub(super) fn unread(&self) -> impl Iterator<Item = &Bytes> {
        self.parts.iter()
    }
}

impl Buf for Parts {
    fn remaining(&self) -> usize {
        self.remaining
    }

    fn chunk(&self) -> &[u8] {
        self.parts.front().map_or(&[], |part| part)
    }

    fn advance(&mut self, mut bytes: usize) {
        self.remaining -= bytes;
        while let Some(first) = self.parts.pop_front_if(|first| first.len() <= bytes) {
            bytes -= first.len();
        }
        if let Some(first) = self.parts.front_mut() {
            first.advance(bytes);
        }
    }

    /// Copies only what spans several buffers.
    fn copy_to_bytes(&mut self, length: usize) -> Bytes {
        if let Some(first) = self.parts.front().filter(|first| length <= first.len()) {
            let shared = first.slice(..length);
            self.advance(length);
            return shared;
        }

        let mut copy = BytesMut::with_capacity(length);
        copy.put(self.take(length));
        copy.freeze()
    }
}
