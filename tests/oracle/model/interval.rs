//! Interval of a `(key, range_end)` pair.

use bytes::Bytes;

/// The keys selected by a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Interval {
    /// One key: `range_end` is empty.
    One(Bytes),
    /// All keys greater than or equal to this one: `range_end` is a single zero byte.
    From(Bytes),
    /// The half-open range `[start, end)`; empty if the bounds are reversed.
    Between(Bytes, Bytes),
}

impl Interval {
    /// Interprets `key` and `range_end` as etcd does.
    #[must_use]
    pub fn new(key: &Bytes, range_end: &Bytes) -> Self {
        match range_end.as_ref() {
            b"" => Self::One(key.clone()),
            b"\0" => Self::From(key.clone()),
            _ => Self::Between(key.clone(), range_end.clone()),
        }
    }

    /// Returns the interval of all keys.
    #[must_use]
    pub fn all() -> Self {
        Self::From(Bytes::new())
    }

    #[must_use]
    pub fn contains(&self, key: &[u8]) -> bool {
        match self {
            Self::One(only) => key == only,
            Self::From(start) => key >= start.as_ref(),
            Self::Between(start, end) => key >= start.as_ref() && key < end.as_ref(),
        }
    }
}
