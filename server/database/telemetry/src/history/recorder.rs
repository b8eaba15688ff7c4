//! The slots of the history in memory, and which of them are not in the file yet.

use std::collections::BTreeSet;
use std::sync::Arc;

use kvorum_admin_api::{ClusterActivity, ErrorRate, HistoryPoint, RequestRates};
use kvorum_storage::{Disk, SlotData, SlotFile};

use super::copy_files;
use super::election_slot::{self, RecordedElection};
use super::file::{self, FIRST_ELECTION, FIRST_JOURNAL, election_slot_number};
use super::interval::{Gauges, IntervalTotals, SecondTotals, merge};
use super::peer_copies::PeerCopies;
use super::point_slot;
use super::tiers::{Selection, TIERS, Tier};

/// Longest sample that only a late sampler explains, in seconds. A longer one is a pause, and leaves a gap.
const DELAY_MAX_S: u64 = 3;

/// Recorded metrics and elections.
#[derive(Debug)]
pub(crate) struct Recorder {
    slots: Vec<SlotData>,
    /// Slots that are not in the file yet.
    unwritten: BTreeSet<usize>,
    /// Unfinished interval of each tier but the first.
    open: [IntervalTotals; TIERS.len() - 1],
    latest: HistoryPoint,
    /// Time of the last call of `push`, 0 before the first.
    pushed_unix_s: u64,
    pub(crate) peers: PeerCopies,
}

impl Recorder {
    /// Opens the history file. If it is missing or corrupt, starts with an empty history.
    pub(crate) fn open(disk: &Arc<dyn Disk>) -> (Self, Option<SlotFile>) {
        let (slots, file) = file::open(&**disk);
        let mut recorder = Self {
            slots,
            unwritten: BTreeSet::new(),
            open: Default::default(),
            latest: HistoryPoint::default(),
            pushed_unix_s: 0,
            peers: PeerCopies::restore(copy_files::read(&**disk)),
        };
        recorder.close_intervals();
        (recorder, file)
    }

    /// Records the partial intervals that the previous run left unfinished.
    fn close_intervals(&mut self) {
        for (finer, tier) in TIERS.into_iter().zip(TIERS.into_iter().skip(1)) {
            let slots = finer.of(&self.slots).iter();
            let latest = slots.map(point_slot::unix_s).max().unwrap_or(0);
            let end = latest.next_multiple_of(tier.step_s);
            if latest > 0 && !self.is_recorded(tier, end) {
                self.merge_finer(finer, tier, end);
            }
        }
    }

    fn is_recorded(&self, tier: Tier, end_unix_s: u64) -> bool {
        let slot = self.slots.get(tier.slot(end_unix_s));
        slot.is_some_and(|slot| point_slot::unix_s(slot) == end_unix_s)
    }

    /// Records an interval as the sum of its points in a finer tier.
    fn merge_finer(&mut self, finer: Tier, tier: Tier, end_unix_s: u64) {
        let point = finer.merged(&self.slots, end_unix_s, tier.step_s);
        self.record(tier.slot(end_unix_s), &point);
    }

    fn record(&mut self, slot: usize, point: &HistoryPoint) {
        if let Some(stored) = self.slots.get_mut(slot) {
            *stored = point_slot::encode(point);
            self.unwritten.insert(slot);
        }
    }

    /// Adds the sample that ends at `unix_s`. It covers one second unless the process was paused.
    pub(crate) fn push(&mut self, unix_s: u64, second: &SecondTotals, gauges: &Gauges) {
        let before = match std::mem::replace(&mut self.pushed_unix_s, unix_s) {
            0 => unix_s.saturating_sub(1),
            before => before,
        };
        let elapsed_s = unix_s.saturating_sub(before).max(1);

        let mut totals = IntervalTotals::default();
        totals.add(second, elapsed_s);
        self.latest = totals.finish(unix_s, 1, gauges);
        let sampled_s = if elapsed_s <= DELAY_MAX_S {
            elapsed_s
        } else {
            1
        };
        for age_s in 0..sampled_s {
            let point = HistoryPoint {
                unix_s: unix_s - age_s,
                ..self.latest.clone()
            };
            self.record(TIERS[0].slot(point.unix_s), &point);
        }

        for (index, tier) in TIERS.into_iter().skip(1).enumerate() {
            // The process may have been paused, or the clock stepped, beyond the end of the open interval.
            let open_end = before.next_multiple_of(tier.step_s);
            let end = unix_s.next_multiple_of(tier.step_s);
            if open_end != end {
                self.close(index, open_end, gauges);
            }

            let within_s = elapsed_s.min(unix_s + tier.step_s - end);
            self.open[index].add(second, within_s);
            if unix_s == end {
                self.close(index, end, gauges);
            }
        }

        self.peers.tick(&self.slots, unix_s);
    }

    /// Records the open interval of the tier after the one at `index`, unless it has no samples.
    fn close(&mut self, index: usize, end_unix_s: u64, gauges: &Gauges) {
        let (finer, tier) = (TIERS[index], TIERS[index + 1]);
        let open = std::mem::take(&mut self.open[index]);
        if open.is_empty() {
            return;
        }

        // The previous run may have recorded the start of this interval.
        if self.is_recorded(tier, end_unix_s) {
            self.merge_finer(finer, tier, end_unix_s);
        } else {
            let point = open.finish(end_unix_s, tier.step_s, gauges);
            self.record(tier.slot(end_unix_s), &point);
        }
    }

    /// Returns this member's own points since a time, for each tier.
    pub(super) fn own_points(&self, since_unix_s: u64) -> Vec<Vec<SlotData>> {
        let rings = TIERS
            .into_iter()
            .map(|tier| tier.since(&self.slots, since_unix_s));
        rings.collect()
    }

    /// Adds the points that this member has lost in a crash, from a peer's copy of them.
    pub(super) fn complete(&mut self, rings: &[Vec<SlotData>]) {
        for (tier, ring) in TIERS.into_iter().zip(rings) {
            for slot in ring {
                self.unwritten.extend(tier.complete(&mut self.slots, slot));
            }
        }
    }

    /// Records a leader election. Returns `false` if it is already recorded.
    pub(crate) fn push_election(&mut self, election: &RecordedElection) -> bool {
        let number = election_slot_number(election.term);
        if let Some(stored) = self.slots.get_mut(number)
            // After a restart the leader reports the election again, possibly before the member names are known.
            && election_slot::decode(stored).is_none_or(|known| known.term != election.term)
        {
            *stored = election_slot::encode(election);
            return self.unwritten.insert(number);
        }
        false
    }

    /// Returns the recorded elections, oldest first.
    pub(crate) fn elections(&self) -> Vec<RecordedElection> {
        let slots = &self.slots[FIRST_ELECTION..FIRST_JOURNAL];
        let mut elections: Vec<_> = slots.iter().filter_map(election_slot::decode).collect();
        elections.sort_by_key(|election| election.term);
        elections
    }

    /// Returns the slots of the availability journal.
    pub(crate) fn journal(&self) -> &[SlotData] {
        &self.slots[FIRST_JOURNAL..]
    }

    /// Replaces the availability journal.
    pub(crate) fn set_journal(&mut self, journal: &[SlotData]) {
        let stored = self.slots.iter_mut().enumerate().skip(FIRST_JOURNAL);
        for ((number, stored), slot) in stored.zip(journal) {
            if *stored != *slot {
                *stored = *slot;
                self.unwritten.insert(number);
            }
        }
    }

    /// Returns the end of the last recorded second in Unix seconds; 0 if there is none.
    pub(crate) fn last_unix_s(&self) -> u64 {
        let seconds = TIERS[0].of(&self.slots).iter();
        seconds.map(point_slot::unix_s).max().unwrap_or(0)
    }

    /// Returns the metrics of the last full second.
    pub(crate) fn latest(&self) -> &HistoryPoint {
        &self.latest
    }

    /// Returns the sum of the last full second of this member and its peers.
    pub(crate) fn cluster_activity(&self) -> ClusterActivity {
        let points: Vec<_> = self.peers.current().chain([self.latest.clone()]).collect();
        let members = points.len() as f64;
        let mean = merge(&points, 1, 1);

        ClusterActivity {
            members: u32::try_from(points.len()).unwrap_or(u32::MAX),
            requests: RequestRates::from_array(std::array::from_fn(|index| {
                let rates = points
                    .iter()
                    .filter_map(|point| point.requests.to_array().get(index).copied());
                rates.fold(0.0, |sum, rate| sum + rate)
            })),
            errors_per_s: points.iter().map(|point| point.errors_per_s).sum(),
            top_error: mean.errors.first().map(|error| ErrorRate {
                per_s: error.per_s * members,
                ..*error
            }),
            watchers: points.iter().map(|point| u64::from(point.watchers)).sum(),
        }
    }

    /// Returns the last full second in the form that peers receive.
    pub(crate) fn latest_slot(&self) -> SlotData {
        point_slot::encode(&self.latest)
    }

    /// Selects the points of the `span_s` seconds before `end_unix_s`.
    pub(super) fn select(&self, end_unix_s: u64, span_s: u64) -> Selection {
        let mut selection = Selection::new(end_unix_s, span_s, 0);
        selection.add_tiers(&TIERS, &self.slots, self.pushed_unix_s);
        self.peers.select_own(&mut selection);
        selection
    }

    /// Takes the unwritten slots as runs of consecutive slots, each with the index of its first slot.
    pub(crate) fn take_unwritten(&mut self) -> Vec<(usize, Vec<SlotData>)> {
        let mut series: Vec<(usize, Vec<SlotData>)> = Vec::new();
        for number in std::mem::take(&mut self.unwritten) {
            let Some(&slot) = self.slots.get(number) else {
                continue;
            };

            match series.last_mut() {
                Some((first, slots)) if *first + slots.len() == number => slots.push(slot),
                _ => series.push((number, vec![slot])),
            }
        }

        series
    }

    /// Returns `true` if an election, or a change of the availability journal, is not in the file yet.
    pub(crate) fn has_new_event(&self) -> bool {
        self.unwritten.range(FIRST_ELECTION..).next().is_some()
    }
}
