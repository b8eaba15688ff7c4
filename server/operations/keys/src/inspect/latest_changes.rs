//! The latest change of each watched key or prefix, from the index.

use kvorum_admin_api::deliveries::{LatestChange, WatchedRange};
use kvorum_core::Error;
use kvorum_proto::prefix_range_end;

use super::{Inspector, stamps};

/// Number of keys that are visited for one prefix, and for all. The console repeats the request every few seconds.
const PREFIX_KEYS_MAX: usize = 50_000;
const KEYS_MAX: usize = 200_000;

impl Inspector {
    /// Sets the latest change of each range. Drops a single key that no longer exists and that no instance still watches, as
    /// each wait for a lock leaves one. May read the disk.
    ///
    /// # Errors
    /// Returns an error if the state store has failed, or the request gets no memory.
    pub fn add_latest_changes(&self, ranges: &mut Vec<WatchedRange>, at: i64) -> Result<(), Error> {
        ranges.retain(|range| {
            let key = range.key.bytes();
            range.range_end.is_some()
                || range
                    .instances
                    .iter()
                    .any(|instance| instance.gone_ms.is_none())
                || self
                    .store()
                    .look_up(|index| index.revision_at(&key, at).is_some())
        });

        let mut visited = 0;
        for range in ranges {
            let key = range.key.bytes();
            let revision = match range.range_end.as_ref().map(|end| end.bytes()) {
                None => self.store().look_up(|index| index.last_change(&key, at)),
                Some(end) if end == [0] && matches!(key[..], [] | [0]) => {
                    self.latest_under(b"", at, &mut visited)?
                }
                Some(end) if prefix_range_end(&key).as_ref() == Some(&end) => {
                    self.latest_under(&key, at, &mut visited)?
                }
                Some(_) => None,
            };

            if let Some(revision) = revision {
                let stamp = self.stamp(revision)?;
                range.latest = Some(LatestChange {
                    revision,
                    author: stamp.is_some().then(|| stamps::author(stamp.as_ref())),
                    unix_ms: stamps::unix_ms(stamp.as_ref()),
                });
            }
        }
        Ok(())
    }

    /// Returns `None` also if the prefix has too many keys. `visited` counts the keys of all calls.
    fn latest_under(
        &self,
        prefix: &[u8],
        at: i64,
        visited: &mut usize,
    ) -> Result<Option<i64>, Error> {
        let limit = KEYS_MAX.min(*visited + PREFIX_KEYS_MAX);
        let mut latest = None;

        let mut next = Some(Vec::new());
        while let Some(from) = next {
            if *visited >= limit {
                return Ok(None);
            }
            next = self
                .store()
                .index()?
                .visit_last_changes(prefix, &from, at, |_, revision| {
                    *visited += 1;
                    latest = latest.max(revision);
                });
        }
        Ok(latest)
    }
}
