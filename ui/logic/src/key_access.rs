//! Which keys a session may read and write. This decides only what is offered; the server checks each request.

use kvorum_admin_api::{ByteString, KeyRange, SessionState};

use crate::auth::{AuthStatus, is_authorized};
use crate::text::bytes;

/// Keys to which a user has one type of access.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeyAccess {
    All,
    Only(Vec<KeyRange>),
}

impl KeyAccess {
    /// Returns the readable keys. Without a login, those are all.
    pub fn read(status: &AuthStatus) -> Self {
        match status {
            AuthStatus::Known(SessionState::SignedIn {
                is_root: false,
                readable_ranges,
                ..
            }) => Self::Only(readable_ranges.clone()),
            _ if is_authorized(status) => Self::All,
            _ => Self::Only(Vec::new()),
        }
    }

    /// Returns the writable keys. Without a login, there are none.
    pub fn write(status: &AuthStatus) -> Self {
        match status {
            AuthStatus::Known(SessionState::SignedIn { is_root: true, .. }) => Self::All,
            AuthStatus::Known(SessionState::SignedIn { writable, .. }) => {
                Self::Only(writable.clone())
            }
            _ => Self::Only(Vec::new()),
        }
    }

    pub fn has_key(&self, key: &[u8]) -> bool {
        self.any_range(&|start, end| start <= key && end.is_none_or(|end| key < end))
    }

    /// Returns `true` if one permission covers all keys with this prefix.
    pub fn has_all_under(&self, prefix: &[u8]) -> bool {
        self.any_range(&|start, end| {
            let is_after = |end: &[u8]| end > prefix && !end.starts_with(prefix);
            start <= prefix && end.is_none_or(is_after)
        })
    }

    /// Returns `true` if a permission covers some key with this prefix.
    pub fn has_any_under(&self, prefix: &[u8]) -> bool {
        self.any_range(&|start, end| {
            (start <= prefix || start.starts_with(prefix)) && end.is_none_or(|end| prefix < end)
        })
    }

    /// Names the permitted keys, such as `keys under /shop/, /motd`.
    pub fn describe(&self) -> String {
        let Self::Only(ranges) = self else {
            return "all keys".to_owned();
        };

        let name = |range: &KeyRange| {
            let end = range.range_end.as_ref().map(ByteString::bytes);
            bytes::range(&range.key.bytes(), end.as_deref())
        };
        Vec::from_iter(ranges.iter().map(name)).join(", ")
    }

    /// Tests the first key and the exclusive end of each range.
    fn any_range(&self, is_match: &RangeTest<'_>) -> bool {
        let Self::Only(ranges) = self else {
            return true;
        };

        ranges.iter().any(|range| {
            let start = range.key.bytes();
            let end = range.range_end.as_ref().map(ByteString::bytes);
            let end = match end {
                None => Some([&start[..], &[0]].concat()),
                Some(end) => (end != [0]).then_some(end),
            };

            // No key is empty, so a zero byte is the first of all.
            let start = if start == [0] { &[][..] } else { &start[..] };
            is_match(start, end.as_deref())
        })
    }
}

type RangeTest<'a> = dyn Fn(&[u8], Option<&[u8]>) -> bool + 'a;

#[cfg(test)]
mod tests {
    use super::*;

    fn only(key: &str, end: Option<&str>) -> KeyAccess {
        KeyAccess::Only(vec![KeyRange {
            key: ByteString::new(key.as_bytes()),
            range_end: end.map(|end| ByteString::new(end.as_bytes())),
        }])
    }

    #[test]
    fn distinguishes_keys_prefixes_and_ranges() {
        let (key, folder) = (only("/a/b", None), only("/a/", Some("/a0")));
        let (range, all) = (only("/a/b", Some("/a/m")), only("\0", Some("\0")));

        for (access, name, expected) in [
            (&key, "/a/b", [true, false, true]),
            (&key, "/a/", [false, false, true]),
            (&key, "/a/bc", [false, false, false]),
            (&folder, "/a/", [true, true, true]),
            (&folder, "", [false, false, true]),
            (&folder, "/a0", [false, false, false]),
            (&range, "/a/c/", [true, true, true]),
            (&range, "/a/", [false, false, true]),
            (&range, "/a/m", [false, false, false]),
            (&all, "", [true, true, true]),
        ] {
            let found = [
                KeyAccess::has_key,
                KeyAccess::has_all_under,
                KeyAccess::has_any_under,
            ]
            .map(|test| test(access, name.as_bytes()));
            assert_eq!(found, expected, "{name} in {}", access.describe());
        }
    }
}
