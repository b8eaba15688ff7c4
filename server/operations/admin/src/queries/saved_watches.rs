//! Who watches which range on a member, as a replicated record that outlasts its restart.
//!
//! The record changes only when an instance comes or goes, so its revisions are lower bounds. It omits single keys, because
//! each wait for a lock watches another one.

use kvorum_admin_api::deliveries::{GONE_RETENTION_MS, WatchedRange, WatchingInstance};
use kvorum_admin_api::{ByteString, base64};
use kvorum_core::console::RECORD_BYTES_MAX;
use kvorum_member::{MemberHandle, Record, RecordError};
use serde::{Deserialize, Serialize};

/// There is one for each name of a member, so that a host keeps its record when its member is replaced.
const RECORDS: Record<Vec<SavedWatch>> = Record::json("watches/");

/// Start and end, as in a watch request.
pub(super) type Range = (Vec<u8>, Vec<u8>);

/// An instance that watches a range, or did so. Stored as JSON, so field names must stay stable.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct SavedWatch {
    /// Start and end of the range, in base64.
    range: [String; 2],
    user: String,
    address: String,
    start: i64,
    /// Revision up to which its events were sent; `None` if it was open, and so has received more since.
    sent: Option<i64>,
    confirmed: Option<i64>,
    /// Time at which it ended, or else at which it was saved.
    unix_ms: u64,
}

impl SavedWatch {
    fn new(
        range: &WatchedRange,
        end: &ByteString,
        instance: &WatchingInstance,
        now_ms: u64,
    ) -> Self {
        Self {
            range: [range.key.base64.clone(), end.base64.clone()],
            user: instance.user.clone(),
            address: instance.address.clone(),
            start: instance.start_revision,
            sent: instance.gone_ms.map(|_| instance.delivered_revision),
            confirmed: instance.confirmed_revision,
            unix_ms: now_ms.saturating_sub(instance.gone_ms.unwrap_or(0)),
        }
    }

    /// Returns it as a watch that has ended; `None` if that was too long ago. If it was open, it has ended with the previous
    /// run, and may have been sent everything up to `revision`.
    fn to_ended(&self, now_ms: u64, uptime_ms: u64, revision: i64) -> Option<WatchingInstance> {
        let age_ms = now_ms.saturating_sub(self.unix_ms);
        let gone_ms = self.sent.map_or(age_ms.min(uptime_ms), |_| age_ms);

        (gone_ms < GONE_RETENTION_MS).then(|| WatchingInstance {
            user: self.user.clone(),
            address: self.address.clone(),
            start_revision: self.start,
            delivered_revision: self.sent.unwrap_or(revision),
            // What was sent after the record was saved is unknown, even for a client that cannot confirm.
            confirmed_revision: self.confirmed.or(self.sent.is_none().then_some(0)),
            gone_ms: Some(gone_ms),
            ..WatchingInstance::default()
        })
    }

    /// Returns the fields whose change is worth a write.
    fn identity(&self) -> impl PartialEq + '_ {
        (&self.range, &self.user, &self.address, self.sent.is_some())
    }
}

fn record(member: &MemberHandle) -> Record<Vec<SavedWatch>> {
    RECORDS.of(&member.identity().name)
}

/// Returns each saved range, with its instance as one that is gone.
pub(super) fn load(member: &MemberHandle) -> Vec<(Range, WatchingInstance)> {
    let saved = record(member).get(&member.console());
    let now_ms = member.time().now.unsigned_ms();
    let revision = member.store().look_up(|index| index.current());

    let ended = saved.iter().flatten().flatten().filter_map(|watch| {
        let [start, end] = &watch.range;
        let instance = watch.to_ended(now_ms, member.uptime_ms(), revision)?;
        Some(((base64::decode(start)?, base64::decode(end)?), instance))
    });
    ended.collect()
}

/// Saves as many of the instances as fit, unless the record has the same ones. Returns `true` if it has written them.
pub(super) async fn save(
    member: &MemberHandle,
    ranges: &[WatchedRange],
) -> Result<bool, RecordError> {
    let now_ms = member.time().now.unsigned_ms();
    let mut watches = Vec::new();
    for range in ranges {
        if let Some(end) = &range.range_end {
            let instances = range.instances.iter();
            watches.extend(instances.map(|one| SavedWatch::new(range, end, one, now_ms)));
        }
    }

    // The instances that are still there matter most.
    watches.sort_by_key(|watch| watch.sent.is_some());
    let mut bytes = 1;
    watches.retain(|watch| {
        bytes += serde_json::json!(watch).to_string().len() + 1;
        bytes <= RECORD_BYTES_MAX
    });

    let mut has_changed = false;
    let replace = |saved: &mut Option<Vec<SavedWatch>>| {
        let identities = saved.iter().flatten().map(SavedWatch::identity);
        has_changed = identities.ne(watches.iter().map(SavedWatch::identity));
        if has_changed {
            *saved = Some(watches.clone());
        }
    };
    record(member).update(member, replace).await?;
    Ok(has_changed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn watch_that_was_open_ends_with_the_run_and_confirms_nothing_more() {
        let after_restart = |gone_ms, now_ms| {
            let instance = WatchingInstance {
                delivered_revision: 7,
                confirmed_revision: Some(5),
                gone_ms,
                ..WatchingInstance::default()
            };
            let end = ByteString::new(b"b");
            let saved = SavedWatch::new(&WatchedRange::default(), &end, &instance, 10_000);
            let ended = saved.to_ended(now_ms, 2000, 20)?;
            Some((
                ended.gone_ms?,
                ended.delivered_revision,
                ended.confirmed_revision?,
            ))
        };

        assert_eq!(
            after_restart(None, 2 * GONE_RETENTION_MS),
            Some((2000, 20, 5))
        );
        assert_eq!(after_restart(Some(1000), 50_000), Some((41_000, 7, 5)));
        assert_eq!(after_restart(Some(1000), 2 * GONE_RETENTION_MS), None);
    }
}
