//! Key ranges in etcd's encoding.

use kvorum_proto::prefix_range_end;

/// A key, or a range of keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyInterval {
    /// The key, or the first key of the range.
    pub key: Vec<u8>,
    /// End of the range, exclusive: empty for a single key, one zero byte for all keys from `key` on.
    pub range_end: Vec<u8>,
}

impl KeyInterval {
    /// Selects one key.
    pub const fn key(key: Vec<u8>) -> Self {
        Self {
            key,
            range_end: Vec::new(),
        }
    }

    /// Selects all keys with `prefix`. An empty prefix selects the whole keyspace.
    pub fn prefix(prefix: &[u8]) -> Self {
        Self {
            key: match prefix {
                [] => vec![0],
                _ => prefix.to_vec(),
            },
            range_end: prefix_range_end(prefix).unwrap_or_else(|| vec![0]),
        }
    }
}
