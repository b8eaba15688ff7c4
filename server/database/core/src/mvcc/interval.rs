//! Key intervals of requests.

use std::ops::Bound;

/// Start and end bound for a `BTreeMap`.
pub type KeyBounds<'a> = (Bound<&'a [u8]>, Bound<&'a [u8]>);

/// Interval of keys given by `key` and `range_end`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Interval<'a> {
    /// Single key.
    Key(&'a [u8]),
    /// All keys from this one on.
    FromKey(&'a [u8]),
    /// Half-open interval `[key, range_end)`.
    Range(&'a [u8], &'a [u8]),
}

impl<'a> Interval<'a> {
    /// Converts `key` and `range_end` of a request. An empty `range_end` means a single key, one zero byte an open
    /// end.
    #[must_use]
    pub fn new(key: &'a [u8], range_end: &'a [u8]) -> Self {
        match range_end {
            [] => Self::Key(key),
            [0] => Self::FromKey(key),
            end => Self::Range(key, end),
        }
    }

    /// Returns `true` if the interval contains `key`.
    #[must_use]
    pub fn contains(&self, key: &[u8]) -> bool {
        match *self {
            Self::Key(k) => k == key,
            Self::FromKey(start) => start <= key,
            Self::Range(start, end) => start <= key && key < end,
        }
    }

    /// Returns bounds for a `BTreeMap`, or `None` for an empty interval, for which the map would panic.
    #[must_use]
    pub fn bounds(&self) -> Option<KeyBounds<'a>> {
        match *self {
            Self::Key(k) => Some((Bound::Included(k), Bound::Included(k))),
            Self::FromKey(start) => Some((Bound::Included(start), Bound::Unbounded)),
            Self::Range(start, end) if start < end => {
                Some((Bound::Included(start), Bound::Excluded(end)))
            }
            Self::Range(..) => None,
        }
    }
}
