//! Runs the policies against a real store, with simulated time.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;

use kvorum_test_support::{Rng, seeds};

use super::*;
use crate::backend::Record;
use crate::cluster_time::TimeEstimator;
use crate::mvcc::encoding::decode_meta;
use crate::mvcc::logical_size::RECORD_BYTES;
use crate::mvcc::stamp::{self, Cause};
use crate::mvcc::store::OpenRevision;
use crate::mvcc::tests::EmptyReader;
use crate::mvcc::{CompactionCursor, IndexBuilder};
use crate::types::{Index, Revision, Term};

const HOUR: Duration = Duration::from_hours(1);
const DAY: Duration = Duration::from_hours(24);
const YEAR: Duration = Duration::from_hours(365 * 24);
/// Time between two polls.
const TICK: Duration = Duration::from_mins(20);
const BUILT: Timestamp = Timestamp::from_unix_s(1_600_000_000);
const START: Timestamp = Timestamp::from_unix_s(1_800_000_000);

/// The real budget, scaled down like the loads.
const BUDGET: Usage = Usage {
    data_bytes: HISTORY_BUDGET.data_bytes / 512,
    index_bytes: HISTORY_BUDGET.index_bytes / 512,
};
const UNLIMITED: Usage = Usage {
    data_bytes: u64::MAX,
    index_bytes: u64::MAX,
};
const ONE_DAY: CompactionPolicy = CompactionPolicy::Retain(Retention::Period(86_400_000));

/// A single member, whose clock may be wrong.
struct Host {
    policy: CompactionPolicy,
    budget: Option<Usage>,
    capacity: Usage,
    is_leader: bool,

    store: MvccStore,
    file: BTreeMap<Revision, Record>,
    compactor: Compactor,
    estimator: TimeEstimator,
    uptime: Duration,
    true_time: Timestamp,
    clock_offset_ms: i64,
    /// True time of each revision.
    written: Vec<Timestamp>,
}

impl History for Host {
    type Error = Infallible;

    fn read<R>(&self, read: impl FnOnce(&MvccStore) -> R) -> R {
        read(&self.store)
    }

    fn time_of(&self, revision: i64) -> Result<Option<Timestamp>, Infallible> {
        let record = self.file.get(&Revision::first_of(revision));
        let unix_ms = record.and_then(|record| stamp::unix_ms(&record.stamp));
        Ok(unix_ms.map(Timestamp::from_unix_ms))
    }
}

impl Host {
    fn new(policy: CompactionPolicy) -> Self {
        Self {
            policy,
            budget: Some(BUDGET),
            capacity: UNLIMITED,
            is_leader: true,
            store: MvccStore::new(Arc::new(EmptyReader), 0),
            file: BTreeMap::new(),
            compactor: Compactor::new(policy).expect("the policy compacts"),
            estimator: TimeEstimator::new(BUILT, None),
            uptime: Duration::ZERO,
            true_time: START,
            clock_offset_ms: 0,
            written: vec![START; 2],
        }
    }

    fn time(&mut self) -> ClusterTime {
        let clock = Timestamp::from_unix_ms(self.true_time.unix_ms() + self.clock_offset_ms);
        let uptime_ms = u64::try_from(self.uptime.as_millis()).expect("fits");
        self.estimator.estimate(clock, &[], uptime_ms)
    }

    fn write(&mut self, change: impl FnOnce(&mut MvccStore, &mut OpenRevision)) {
        let time = self.time();
        let unix_ms = time.is_known.then_some(time.now.unix_ms());
        self.store.set_stamp(unix_ms, "", Cause::default());

        let mut write = self.store.begin();
        change(&mut self.store, &mut write);
        self.store.commit(&write);

        if !write.events.is_empty() {
            self.written.push(self.true_time);
        }
        for event in write.events {
            self.file.insert(event.record.revision, event.record);
        }
    }

    fn put(&mut self, key: &str, value_bytes: usize) {
        self.write(|store, write| {
            store.put(write, key.as_bytes(), &vec![0; value_bytes], 0);
        });
    }

    fn delete(&mut self, key: &str) {
        self.write(|store, write| {
            store.delete(write, key.as_bytes());
        });
    }

    fn compact(&mut self, at: i64) {
        self.store.schedule_compaction(at);

        let mut removed = Vec::new();
        let mut cursor = CompactionCursor::new(at);
        while self.store.compact_slice(&mut cursor, 1000, &mut removed) {}

        let records = removed.iter().map(|revision| self.file.remove(revision));
        let sizes = records.map(|record| record.expect("stored").kv.len());
        self.store.record_removed_bytes(sizes);
    }

    /// Lets time pass, and polls. Returns the revision that was compacted.
    fn run_for(&mut self, duration: Duration) -> Option<i64> {
        self.uptime += duration;
        self.true_time = self.true_time + duration;
        let situation = Situation {
            uptime: self.uptime,
            time: self.time(),
            is_leader: self.is_leader,
            budget: self.budget,
            capacity: self.capacity,
            is_removing: false,
        };

        let mut compactor = self.compactor.clone();
        let Ok(due) = compactor.poll(self, &situation);
        if let Some(at) = due {
            self.compact(at);
            compactor.record_compaction(self.uptime);
        }
        self.compactor = compactor;
        due
    }

    /// Returns the store that a start builds from the file.
    fn reopened(&self) -> MvccStore {
        let mut builder = IndexBuilder::default();
        for record in self.file.values() {
            let meta = decode_meta(&record.kv).expect("a valid pair");
            builder.add(record.revision, record.tombstone, &meta, record.kv.len());
        }

        let compacted = Some(self.store.compacted()).filter(|at| *at > 0);
        builder.finish(Arc::new(EmptyReader), 0, compacted, (Index(0), Term(0)))
    }

    fn restart(&mut self, downtime: Duration) {
        self.estimator = TimeEstimator::new(BUILT, Some(self.time().settled));
        self.store = self.reopened();
        self.compactor = Compactor::new(self.policy).expect("the policy compacts");
        self.uptime = Duration::ZERO;
        self.true_time = self.true_time + downtime;
    }

    fn true_age(&self, revision: i64) -> Duration {
        let written = self.written[usize::try_from(revision).expect("positive")];
        self.true_time.since(written)
    }
}

fn signed_ms(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).expect("fits")
}

/// Runs `load` with the retention `auto` for five years, with restarts, and checks the bounds after each poll. Returns the
/// number of compactions.
fn run_five_years(has_wrong_clocks: bool, load: impl Fn(&mut Host, u32)) -> usize {
    let mut rng = Rng::with_seed(u64::from(has_wrong_clocks));
    let mut host = Host::new(CompactionPolicy::BySize);
    let step = BUDGET.map(|bytes| bytes / STEPS);
    // The settled time follows a wrong clock at ten times its speed.
    let age_min = if has_wrong_clocks { HOUR / 10 } else { HOUR };

    let mut compactions = 0;
    let mut added = Vec::new();
    for tick in 0.. {
        if host.true_time > START + 5 * YEAR {
            break;
        }
        if host.uptime > 2 * HOUR && rng.u32(..200) == 0 {
            let is_long = rng.u32(..200) == 0;
            host.restart(if is_long {
                60 * DAY
            } else {
                rng.u32(..14) * HOUR
            });
        }
        if has_wrong_clocks && rng.u32(..300) == 0 {
            let offsets = [YEAR, DAY, HOUR, 20 * YEAR].map(signed_ms);
            host.clock_offset_ms = offsets[rng.usize(..4)] * [-1, 0, 0, 1][rng.usize(..4)];
        }

        let before = host.store.history_usage();
        load(&mut host, tick);
        let loaded = host.store.history_usage();
        added.push(loaded.zip(before, u64::saturating_sub));

        let compacted = host.run_for(TICK);
        let history = host.store.history_usage();
        if let Some(at) = compacted {
            compactions += 1;
            assert!(!loaded.fits(BUDGET), "tick {tick}: compacted {loaded:?}");
            assert!(host.true_age(at) >= age_min, "tick {tick}: too recent");
            let large_step = BUDGET.zip(step, |budget, step| budget - step - step / 4);
            assert!(!history.fits(large_step), "tick {tick}: left {history:?}");
        }

        // While the settled time lags, nothing is known to be old until the member has run for an hour.
        let older = if host.uptime > HOUR + TICK {
            step
        } else {
            BUDGET
        };
        let recent = added.iter().rev().take(5);
        let max = recent.fold(older, |sum, added| sum.zip(*added, u64::saturating_add));
        let max = max.zip(BUDGET, u64::max);
        assert!(history.fits(max), "tick {tick}: {history:?}");
    }

    compactions
}

#[test]
fn five_years_of_overwrites_stay_within_the_budget() {
    for has_wrong_clocks in [false, true] {
        let compactions = run_five_years(has_wrong_clocks, |host, tick| {
            // Now and then, a single hour exceeds the budget.
            let puts = if tick % 5000 == 4999 { 1000 } else { 1 };
            (0..puts).for_each(|_| host.put(&format!("state/{}", tick % 4), 256));
        });
        assert!((1000..4000).contains(&compactions), "{compactions}");
    }
}

#[test]
fn five_years_of_locks_stay_within_the_budget() {
    for has_wrong_clocks in [false, true] {
        let compactions = run_five_years(has_wrong_clocks, |host, tick| {
            let key = format!("lock/{tick:016x}");
            host.put(&key, 0);
            host.delete(&key);
        });
        assert!((3000..8000).contains(&compactions), "{compactions}");
    }
}

#[test]
fn quiet_store_keeps_five_years() {
    let compactions = run_five_years(true, |host, tick| {
        if tick % 200 == 0 {
            host.put("config", 100);
        }
    });
    assert_eq!(compactions, 0);
}

/// Returns a host whose history is four times its budget, and was written just now.
fn host_over_budget() -> Host {
    let mut host = Host::new(CompactionPolicy::BySize);
    (0..500).for_each(|_| host.put("key", 1000));
    host
}

#[test]
fn budget_needs_the_feature_level_and_the_leader() {
    let mut host = host_over_budget();
    (host.budget, host.is_leader) = (None, true);
    assert_eq!(host.run_for(DAY), None);
    (host.budget, host.is_leader) = (Some(BUDGET), false);
    assert_eq!(host.run_for(DAY), None);

    host.is_leader = true;
    assert!(host.run_for(TICK).is_some());
}

#[test]
fn budget_grows_with_the_live_data() {
    let mut host = host_over_budget();
    (0..600).for_each(|n| host.put(&format!("live/{n}"), 1000));
    assert_eq!(host.run_for(DAY), None);

    (0..200).for_each(|_| host.put("key", 1000));
    assert!(host.run_for(TICK).is_some());
    let (history, live) = (host.store.history_usage(), host.store.live_usage());
    assert!((live.data_bytes * 3 / 4..live.data_bytes).contains(&history.data_bytes));
}

#[test]
fn any_member_keeps_five_minutes_beyond_half_its_capacity() {
    let small_quota = Usage {
        data_bytes: 400_000,
        ..UNLIMITED
    };
    let small_index = Usage {
        index_bytes: 10_000,
        ..UNLIMITED
    };
    for capacity in [small_quota, small_index] {
        let mut host = host_over_budget();
        (host.budget, host.is_leader, host.capacity) = (None, false, capacity);
        assert_eq!(host.run_for(Duration::from_secs(299)), None);
        assert!(host.run_for(Duration::from_secs(1)).is_some());

        let total = host
            .store
            .history_usage()
            .zip(host.store.live_usage(), u64::saturating_add);
        assert!(total.fits(capacity.map(|bytes| bytes / 2)), "{total:?}");
        assert!(!total.fits(capacity.map(|bytes| bytes / 3)), "{total:?}");
    }
}

#[test]
fn shop_that_is_off_at_night_keeps_a_day_for_five_years() {
    let mut host = Host::new(ONE_DAY);
    for day in 0..5 * 365 {
        let mut compactions = 0;
        for _ in 0..36 {
            host.put("key", 10);
            if let Some(at) = host.run_for(TICK) {
                compactions += 1;
                assert!(host.true_age(at) >= DAY, "day {day}");
            }
        }

        assert!(compactions <= 12, "day {day}: at most one per hour");
        let oldest = host.store.compacted().max(1) + 1;
        assert!(host.true_age(oldest) <= DAY + HOUR, "day {day}");
        host.restart(12 * HOUR);
    }
}

#[test]
fn revision_without_a_valid_time_is_as_old_as_the_next_one() {
    // Without a clock there is no time, as for imported data. The other clock is in the future.
    for clock_offset_ms in [-signed_ms(20 * YEAR), signed_ms(YEAR)] {
        let mut host = Host::new(ONE_DAY);
        host.put("key", 1);
        host.clock_offset_ms = clock_offset_ms;
        (0..100).for_each(|_| host.put("key", 1));
        host.clock_offset_ms = 0;

        // The restarts leave only the stored times.
        let run_half_day = |host: &mut Host| {
            host.restart(Duration::ZERO);
            host.run_for(DAY / 2)
        };
        assert_eq!(run_half_day(&mut host), None);
        assert_eq!(run_half_day(&mut host), Some(2));

        host.put("key", 1);
        assert_eq!(run_half_day(&mut host), None);
        assert_eq!(run_half_day(&mut host), Some(103));
    }
}

#[test]
fn store_without_any_time_is_compacted_by_the_uptime() {
    let mut host = Host::new(ONE_DAY);
    host.clock_offset_ms = -signed_ms(20 * YEAR);
    (0..3).for_each(|_| host.put("key", 1));

    assert_eq!(host.run_for(TICK), None);
    assert_eq!(host.run_for(DAY - TICK), None);
    assert_eq!(host.run_for(TICK), Some(4));
}

#[test]
fn clock_that_was_briefly_behind_costs_no_history() {
    let mut host = Host::new(ONE_DAY);
    (0..3).for_each(|_| host.put("key", 1));

    // The first changes now seem to be in the future, and the next one will soon seem a year old.
    host.clock_offset_ms = -signed_ms(YEAR);
    host.put("key", 1);
    assert_eq!(host.run_for(TICK), None);

    host.clock_offset_ms = 0;
    assert_eq!(host.run_for(DAY - TICK), None);
    assert_eq!(host.run_for(TICK), Some(5));
}

#[test]
fn leader_keeps_a_number_of_revisions() {
    let mut host = Host::new(CompactionPolicy::Retain(Retention::Revisions(10)));
    (0..10).for_each(|_| host.put("key", 1));
    assert_eq!(host.run_for(TICK), None);

    (0..5).for_each(|_| host.put("key", 1));
    host.is_leader = false;
    assert_eq!(host.run_for(TICK), None);
    host.is_leader = true;
    assert_eq!(host.run_for(TICK), Some(6));
    assert_eq!(host.run_for(TICK), None);
}

/// Returns a host with a random history of more revisions than one scan measures.
fn random_host(seed: u64) -> Host {
    let mut rng = Rng::with_seed(seed);
    let mut host = Host::new(CompactionPolicy::BySize);
    for _ in 0..3000 {
        host.write(|store, write| {
            for _ in 0..rng.u32(1..3) {
                let key = vec![b'k'; rng.usize(1..40)];
                if rng.u32(..3) == 0 {
                    store.delete(write, &key);
                } else {
                    store.put(write, &key, &vec![0; 1 << rng.u32(..12)], 0);
                }
            }
        });
    }
    host
}

#[test]
fn usage_is_exact_and_survives_a_restart() {
    for seed in seeds(5) {
        let mut host = random_host(seed);
        host.compact(1000);

        let is_live = |record: &&Record| {
            let key = decode_meta(&record.kv).expect("a valid pair").key;
            let latest = host.store.latest(key);
            latest.is_some_and(|latest| latest.revision == record.revision)
        };
        let size = |records: Vec<&Record>| -> u64 {
            let sizes = records.iter().map(|record| record.kv.len() as u64);
            sizes.map(|bytes| bytes + RECORD_BYTES).sum()
        };
        let (live, history) = host.file.values().partition(is_live);
        assert_eq!(host.store.live_usage().data_bytes, size(live), "{seed}");
        assert_eq!(host.store.history_usage().data_bytes, size(history));

        let reopened = host.reopened();
        assert_eq!(reopened.live_usage(), host.store.live_usage());
        assert_eq!(reopened.history_usage(), host.store.history_usage());
    }
}

#[test]
fn planned_compaction_is_the_lowest_that_suffices() {
    for seed in seeds(20) {
        let mut host = random_host(seed);
        let target = host
            .store
            .history_usage()
            .map(|bytes| bytes / 20 * (seed % 19 + 1));
        let (at, predicted) = lowest_compaction(&host, 1..=host.store.current(), target);

        host.compact(at - 1);
        assert!(!host.store.history_usage().fits(target), "{seed}");
        host.compact(at);
        assert_eq!(host.store.history_usage(), predicted, "{seed}");
        assert!(predicted.fits(target), "{seed}");
    }
}

#[test]
fn oldest_steps_remove_all_history_in_the_end() {
    let mut host = random_host(0);
    let before = host.store.history_usage();
    host.compact(oldest_step(&host));
    assert!(host.store.history_usage().data_bytes > before.data_bytes * 3 / 4);

    for _ in 0..100 {
        if host.store.has_removable_history() {
            host.compact(oldest_step(&host));
        }
    }
    assert!(!host.store.has_removable_history());
}

#[test]
fn halving_converges_on_current_revision() {
    for current in [1, 2, 3, 1000, i64::MAX] {
        let mut compacted = -1;
        let mut steps = 0;
        while compacted < current {
            let next = halfway(compacted, current);
            assert!(compacted < next && next <= current);
            compacted = next;
            steps += 1;
        }
        assert!(steps <= 64);
    }
}

#[test]
fn history_gives_way_only_for_a_disk_that_matters() {
    use super::DiskRelief::{CompactAt, GiveWay};

    let explicit = CompactionPolicy::Retain(Retention::Revisions(1000));
    let relief = |change: fn(&mut DiskShortage)| {
        let mut shortage = DiskShortage {
            compacted: 5,
            grown_from: 9,
            put_space_bytes: 1 << 20,
            is_full: false,
            is_needed: true,
            is_learner: false,
        };
        change(&mut shortage);
        [CompactionPolicy::BySize, explicit].map(|policy| shortage.relief(policy))
    };

    let only_auto = [Some(CompactAt(9)), None];
    assert_eq!(relief(|_| {}), [Some(CompactAt(9)), Some(GiveWay)]);
    assert_eq!(relief(|disk| disk.put_space_bytes = 1 << 30), only_auto);
    assert_eq!(relief(|disk| disk.is_needed = false), only_auto);
    assert_eq!(relief(|disk| disk.is_learner = true), [None; 2]);
    assert_eq!(relief(|disk| disk.compacted = 9), [None; 2]);
    assert_eq!(
        relief(|disk| (disk.is_full, disk.is_needed) = (true, false)),
        [None; 2]
    );
}
