//! How far each member has delivered the events of its watches, and the view of the whole cluster.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use kvorum_admin_api::deliveries::{Deliveries, ExportReport, WatchedRange, WatchingInstance};
use kvorum_admin_api::health::CheckSeverity;
use kvorum_admin_api::{ByteString, MemberReport};
use kvorum_core::feature_level::FeatureLevel;
use kvorum_core::watch::WatcherStatus;
use kvorum_member::duty::{self, Duty, Failure, Needs};
use kvorum_member::{MemberHandle, REPORTED_KEY_BYTES_MAX};
use kvorum_proto::prefix_range_end;
use kvorum_telemetry::Condition;
use kvorum_telemetry::clients::instances::InstanceId;

use super::saved_watches::{self, Range};

/// Number of open watches that are examined, those furthest behind first.
const WATCHES_MAX: usize = 50_000;
/// Maximum number of instances in the ranges of one member's report.
const INSTANCES_MAX: usize = 2000;

/// A range and an instance that watches it. Single keys sort last, so they are the first to be left out.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct WatchingId {
    is_single_key: bool,
    range: Range,
    user: String,
    address: Option<IpAddr>,
}

impl WatchingId {
    fn new(range: Range, instance: &WatchingInstance) -> Self {
        Self {
            is_single_key: range.1.is_empty(),
            range,
            user: instance.user.clone(),
            address: (instance.address.parse().ok().as_ref()).map(IpAddr::to_canonical),
        }
    }
}

/// One watch for each range and instance.
#[derive(Default)]
struct Merged {
    instances: BTreeMap<WatchingId, WatchingInstance>,
    is_truncated: bool,
}

impl Merged {
    /// An open watch replaces one that has ended, because its instance has come back, perhaps through another member.
    fn add(&mut self, range: Range, new: WatchingInstance) {
        let rank = |instance: &WatchingInstance| match instance.gone_ms {
            None => (
                None,
                Reverse(instance.is_lagging),
                instance.confirmed_revision,
                instance.delivered_revision,
            ),
            gone_ms => (gone_ms, Reverse(false), None, 0),
        };

        let id = WatchingId::new(range, &new);
        let known = self.instances.remove(&id);
        let both = || known.iter().chain([&new]);
        let watches = both().map(|instance| instance.watches).sum();
        let exports = both()
            .flat_map(|instance| instance.exports.clone())
            .collect();
        let kept = known
            .filter(|known| rank(known) <= rank(&new))
            .unwrap_or(new);
        self.instances.insert(
            id,
            WatchingInstance {
                watches,
                exports,
                ..kept
            },
        );
    }

    fn add_unless_known(&mut self, range: Range, instance: WatchingInstance) {
        let id = WatchingId::new(range, &instance);
        self.instances.entry(id).or_insert(instance);
    }

    /// Adds a watch of this member. It never keeps more than the report has room for, however many watches there are.
    fn add_watch(
        &mut self,
        user: &str,
        address: IpAddr,
        status: &WatcherStatus,
        confirmed_revision: Option<i64>,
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
            confirmed_revision,
            is_lagging: status.is_lagging,
            buffered_bytes: status.lag.bytes,
            gone_ms,
            exports: Vec::new(),
        };
        self.add(
            (status.first_key.to_vec(), status.range_end.to_vec()),
            instance,
        );

        if self.instances.len() > INSTANCES_MAX {
            self.instances.pop_last();
            self.is_truncated = true;
        }
    }

    /// Adds the report of a file exporter to the open watch of its instance.
    fn add_export(&mut self, instance: InstanceId, prefix: String, report: ExportReport) {
        let end = prefix_range_end(prefix.as_bytes()).unwrap_or_default();
        let id = WatchingId {
            is_single_key: false,
            range: (prefix.into_bytes(), end),
            user: instance.user,
            address: Some(instance.address),
        };

        if let Some(watch) = self
            .instances
            .get_mut(&id)
            .filter(|watch| watch.gone_ms.is_none())
        {
            watch.exports.push(report);
        }
    }

    fn into_ranges(self) -> Vec<WatchedRange> {
        let mut ranges: BTreeMap<Range, Vec<WatchingInstance>> = BTreeMap::new();
        for (id, instance) in self.instances {
            // Most ranges have one instance.
            let instances = ranges
                .entry(id.range)
                .or_insert_with(|| Vec::with_capacity(1));
            instances.push(instance);
        }

        let ranges = ranges
            .into_iter()
            .map(|((key, end), instances)| WatchedRange {
                key: ByteString::new(&key),
                range_end: (!end.is_empty()).then(|| ByteString::new(&end)),
                latest: None,
                instances,
            });
        ranges.collect()
    }
}

/// Returns the open and the ended watches of this member, after asking its clients to confirm their events.
pub(crate) async fn report(member: &MemberHandle) -> Deliveries {
    member.confirm_deliveries().await;
    known(member)
}

/// Returns the open and the ended watches of this member, including those that it had saved before its start.
fn known(member: &MemberHandle) -> Deliveries {
    let list = member.watches(WATCHES_MAX);
    let mut merged = Merged::default();
    for watch in &list.watches {
        if let Some(address) = watch.client.address {
            merged.add_watch(
                &watch.client.user,
                address,
                &watch.status,
                watch.confirmed_revision,
                None,
            );
        }
    }
    for watch in member.ended_watches() {
        let gone_ms = u64::try_from(watch.ended.elapsed().as_millis()).unwrap_or(u64::MAX);
        merged.add_watch(
            &watch.user,
            watch.address,
            &watch.status,
            watch.confirmed_revision,
            Some(gone_ms),
        );
    }
    for (range, instance) in saved_watches::load(member) {
        merged.add_unless_known(range, instance);
    }
    for (instance, prefix, report) in member.telemetry().instances().exports() {
        merged.add_export(instance, prefix, report);
    }

    let is_complete = list.total <= WATCHES_MAX as u64 && !merged.is_truncated;
    Deliveries {
        ranges: merged.into_ranges(),
        is_complete,
        known_ms: member.uptime_ms(),
    }
}

/// Saves who watches which range on this member, so that its next run knows the instances that have not returned.
#[derive(Debug, Default)]
pub struct WatchSaver {
    pause: Duration,
}

impl WatchSaver {
    /// Pause after a write, which bounds the writes that clients with short watches cause.
    const SAVED_PAUSE: Duration = Duration::from_mins(1);
    /// Shortest pause, in multiples of the time that it took to list the watches.
    const PAUSE_FACTOR: u32 = 500;
}

impl Duty for WatchSaver {
    const NAME: &'static str = "save the list of watching instances";
    const INTERVAL: Duration = Duration::from_secs(10);
    const NEEDS: Needs = Needs::Ready;
    const PAUSES_FIRST: bool = true;
    /// Only the lists of instances lack something.
    const FAILS_AS: Condition = duty::failing(CheckSeverity::Advice);

    async fn step(&mut self, member: &MemberHandle) -> Result<(), Failure> {
        if member.feature_level().level < FeatureLevel::V0_7 {
            return Ok(());
        }

        let start = Instant::now();
        let ranges = known(member).ranges;
        self.pause = (start.elapsed() * Self::PAUSE_FACTOR).min(Self::SAVED_PAUSE);

        if saved_watches::save(member, &ranges).await? {
            tracing::debug!("saved the list of watching instances");
            self.pause = Self::SAVED_PAUSE;
        }
        Ok(())
    }

    fn interval(&self) -> Duration {
        self.pause.max(Self::INTERVAL)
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
    let reports = members.iter().filter_map(MemberReport::report);
    Deliveries {
        ranges: merged.into_ranges(),
        is_complete: members.iter().all(is_complete),
        known_ms: reports.map(|report| report.known_ms).min().unwrap_or(0),
    }
}

#[cfg(test)]
mod tests {
    use kvorum_core::watch::{StreamId, WatcherKey, WatcherLag};

    use super::*;

    #[test]
    fn leak_of_watches_takes_no_more_than_the_report_and_displaces_no_prefix() {
        let status = |key: String, range_end: &'static str| WatcherStatus {
            key: WatcherKey(1),
            stream: StreamId(1),
            first_key: key.into(),
            range_end: range_end.into(),
            first_revision: 1,
            created_ms: 0,
            events: 0,
            sent_revision: 1,
            lag: WatcherLag::default(),
            is_lagging: false,
        };
        let leaked = (0..2 * INSTANCES_MAX).map(|number| status(format!("a/{number}"), ""));

        let mut merged = Merged::default();
        for status in leaked.chain([status("b/".to_owned(), "b0")]) {
            merged.add_watch("app", IpAddr::from([10, 0, 0, 1]), &status, None, None);
            assert!(merged.instances.len() <= INSTANCES_MAX);
        }

        assert!(merged.is_truncated);
        let ranges = merged.into_ranges();
        assert_eq!(ranges.len(), INSTANCES_MAX);
        assert_eq!(ranges[INSTANCES_MAX - 1].key, ByteString::new(b"b/"));
    }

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
