//! How far each member has delivered the events of its watches, and the view of the whole cluster.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::IpAddr;

use kvorum_admin_api::deliveries::{Deliveries, WatchedRange, WatchingInstance};
use kvorum_admin_api::{ByteString, MemberReport};
use kvorum_core::watch::WatcherStatus;
use kvorum_member::{MemberHandle, REPORTED_KEY_BYTES_MAX};

/// Number of open watches that are examined, those furthest behind first.
const WATCHES_MAX: usize = 50_000;
/// Maximum number of instances in the ranges of one member's report.
const INSTANCES_MAX: usize = 2000;

/// Start and end, as in a watch request.
type Range = (Vec<u8>, Vec<u8>);

/// One watch for each range and instance.
#[derive(Default)]
struct Merged(BTreeMap<Range, BTreeMap<(String, Option<IpAddr>), WatchingInstance>>);

impl Merged {
    /// An open watch replaces one that has ended, because its instance has come back, perhaps through another member.
    fn add(&mut self, range: Range, new: WatchingInstance) {
        let rank = |instance: &WatchingInstance| match instance.gone_ms {
            None => (
                None,
                Reverse(instance.is_lagging),
                instance.delivered_revision,
            ),
            gone_ms => (gone_ms, Reverse(false), 0),
        };

        let id = (new.user.clone(), new.address.parse().ok());
        let instances = self.0.entry(range).or_default();
        let known = instances.remove(&id);
        let watches = new.watches + known.as_ref().map_or(0, |known| known.watches);
        let kept = known
            .filter(|known| rank(known) <= rank(&new))
            .unwrap_or(new);
        instances.insert(id, WatchingInstance { watches, ..kept });
    }

    fn add_watch(
        &mut self,
        user: &str,
        address: IpAddr,
        status: &WatcherStatus,
        gone_ms: Option<u64>,
    ) {
        if status.first_key.len().max(status.range_end.len()) > REPORTED_KEY_BYTES_MAX {
            return;
        }

        let instance = WatchingInstance {
            user: user.to_owned(),
            address: address.to_string(),
            member_name: String::new(),
            watches: gone_ms.is_none().into(),
            start_revision: status.first_revision,
            delivered_revision: status.sent_revision,
            is_lagging: status.is_lagging,
            buffered_bytes: status.lag.bytes,
            gone_ms,
        };
        self.add(
            (status.first_key.to_vec(), status.range_end.to_vec()),
            instance,
        );
    }

    fn into_ranges(self) -> Vec<WatchedRange> {
        let ranges = self
            .0
            .into_iter()
            .map(|((key, end), instances)| WatchedRange {
                key: ByteString::new(&key),
                range_end: (!end.is_empty()).then(|| ByteString::new(&end)),
                latest: None,
                instances: instances.into_values().collect(),
            });
        ranges.collect()
    }
}

/// Returns the open and the ended watches of this member.
pub(crate) fn report(member: &MemberHandle) -> Deliveries {
    let list = member.watches(WATCHES_MAX);
    let mut merged = Merged::default();
    for watch in &list.watches {
        if let Some(address) = watch.client.address {
            merged.add_watch(&watch.client.user, address, &watch.status, None);
        }
    }
    for watch in member.ended_watches() {
        let gone_ms = u64::try_from(watch.ended.elapsed().as_millis()).unwrap_or(u64::MAX);
        merged.add_watch(&watch.user, watch.address, &watch.status, Some(gone_ms));
    }

    // Single keys are the first to be left out.
    let mut ranges = merged.into_ranges();
    ranges.sort_by_key(|range| range.range_end.is_none());
    let mut is_complete = list.total <= WATCHES_MAX as u64;
    let mut space = INSTANCES_MAX;
    for range in &mut ranges {
        is_complete &= range.instances.len() <= space;
        range.instances.truncate(space);
        space -= range.instances.len();
    }

    ranges.retain(|range| !range.instances.is_empty());
    Deliveries {
        ranges,
        is_complete,
    }
}

/// Combines the reports of all members. The result has no latest changes yet.
#[must_use]
pub fn merge(members: &[MemberReport<Deliveries>]) -> Deliveries {
    let mut merged = Merged::default();
    for member in members {
        for range in member.report().iter().flat_map(|report| &report.ranges) {
            let end = range.range_end.as_ref().map(ByteString::bytes);
            for instance in &range.instances {
                let instance = WatchingInstance {
                    member_name: member.member_name.clone(),
                    ..instance.clone()
                };
                merged.add(
                    (range.key.bytes(), end.clone().unwrap_or_default()),
                    instance,
                );
            }
        }
    }

    let is_complete = |member: &MemberReport<Deliveries>| {
        member.report().is_some_and(|report| report.is_complete)
    };
    Deliveries {
        ranges: merged.into_ranges(),
        is_complete: members.iter().all(is_complete),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn open_watch_that_is_furthest_behind_stands_for_its_instance() {
        let watch = |delivered_revision, gone_ms: Option<u64>| WatchingInstance {
            watches: gone_ms.is_none().into(),
            delivered_revision,
            gone_ms,
            ..WatchingInstance::default()
        };

        for (watches, expected) in [
            (
                vec![watch(3, Some(900)), watch(5, Some(10)), watch(4, Some(50))],
                (5, 0),
            ),
            (
                vec![watch(3, Some(0)), watch(9, None), watch(4, Some(0))],
                (9, 1),
            ),
            (vec![watch(9, None), watch(7, None), watch(8, None)], (7, 3)),
        ] {
            let mut merged = Merged::default();
            for watch in watches {
                merged.add(Range::default(), watch);
            }

            let ranges = merged.into_ranges();
            let found = ranges[0].instances.iter();
            let found = Vec::from_iter(found.map(|one| (one.delivered_revision, one.watches)));
            assert_eq!(found, [expected]);
        }
    }
}
