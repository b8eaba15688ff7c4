//! The versions of one key. The callers check permissions.

use kvorum_core::mvcc::stamp::{self, ChangeStamp};
use kvorum_core::{Error, Revision};
use kvorum_member::request_memory;
use kvorum_proto::mvccpb::KeyValue;

use super::Inspector;

/// Change of a key.
#[derive(Clone, Debug, PartialEq)]
pub struct RetainedChange {
    pub revision: Revision,
    /// Key-value pair, `None` for a deletion.
    pub kv: Option<KeyValue>,
    /// Time and user of the change, `None` for imported data.
    pub stamp: Option<ChangeStamp>,
}

impl Inspector {
    /// Appends the changes of a key up to revision `newest`, newest first, until `changes` has `limit` of them or takes a
    /// sixteenth of what the request can get. Returns `true` if there are older ones. May read the disk.
    pub(crate) fn add_key_changes(
        &self,
        changes: &mut Vec<RetainedChange>,
        key: &[u8],
        newest: i64,
        limit: usize,
    ) -> Result<bool, Error> {
        let store = self.store();
        let with_next = limit.saturating_sub(changes.len()).saturating_add(1);
        let mut unread = store
            .index()?
            .last_changes(key, newest, with_next)
            .into_iter();

        let bytes_max = request_memory::ceiling_bytes() / 16;
        let pairs = changes.iter().filter_map(|change| change.kv.as_ref());
        let mut bytes: usize = pairs.map(|kv| kv.key.len() + kv.value.len()).sum();

        while changes.len() < limit
            && bytes <= bytes_max
            && let Some(revision) = unread.next()
        {
            // Compacted since the index was read: no longer part of the history.
            let Some(record) = store.change(revision)? else {
                continue;
            };
            bytes += record.kv.len();
            changes.push(RetainedChange {
                revision,
                kv: Some(store.decode_pair(record.kv)?).filter(|_| !record.tombstone),
                stamp: stamp::decode(&record.stamp),
            });
        }
        Ok(unread.next().is_some())
    }
}
