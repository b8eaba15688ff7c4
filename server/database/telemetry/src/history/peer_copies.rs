//! In-memory copies of the peers' recent points, which keep a failed member in the charts.

use std::collections::{BTreeMap, VecDeque};

use kvorum_admin_api::HistoryPoint;
use kvorum_core::MemberId;
use kvorum_storage::{SLOT_DATA_BYTES, SlotData};
use serde::{Deserialize, Serialize};

use super::point_slot;
use super::tiers::{Selection, TIERS, Tier, tiers};

/// Ten minutes, one hour and six hours before a peer's last point: 191 KiB for each peer.
const COPY_TIERS: [Tier; 3] = tiers([640, 360, 360]);
/// Maximum number of copies, including those of removed members.
const COPIES_MAX: usize = 8;
/// Seconds before and after a lost connection that are preserved: 52 KiB for each failure.
const BEFORE_FAILURE_S: u64 = 180;
const AFTER_FAILURE_S: u64 = 10;
const FAILURES_MAX: usize = 6;
/// Number of samples for which a peer's last point counts as current.
const CURRENT_SAMPLES: u32 = 5;

/// Points that one member has received from another.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PeerHistory {
    /// ID of the member that recorded the points.
    pub id: u64,
    /// Its last known name.
    pub name: String,
    /// Time of the last point received from it, in Unix seconds.
    pub last_unix_s: u64,
    /// Points in the requested span, oldest first.
    pub points: Vec<HistoryPoint>,
}

#[derive(Debug)]
struct PeerCopy {
    name: String,
    slots: Vec<SlotData>,
    last_unix_s: u64,
    /// Own samples since the last point arrived, which does not depend on the peer's clock.
    age: u32,
    is_connected: bool,
    /// Time of a lost connection whose points are not preserved yet.
    lost_unix_s: Option<u64>,
}

/// One-second points around a lost connection, which the rings would overwrite after ten minutes.
#[derive(Debug)]
struct Failure {
    peer: MemberId,
    peer_points: Vec<SlotData>,
    own_points: Vec<SlotData>,
}

/// Copies of all peers, and the preserved failures.
#[derive(Debug, Default)]
pub(crate) struct PeerCopies {
    copies: BTreeMap<MemberId, PeerCopy>,
    /// Oldest first.
    failures: VecDeque<Failure>,
}

impl PeerCopies {
    /// Adds a one-second point of a peer.
    pub(crate) fn push(&mut self, peer: MemberId, slot: &SlotData) {
        if !self.copies.contains_key(&peer) && self.copies.len() >= COPIES_MAX {
            let stalest = self.copies.iter().min_by_key(|(_, copy)| copy.last_unix_s);
            if let Some(id) = stalest.map(|(id, _)| *id) {
                self.copies.remove(&id);
            }
        }

        let [seconds, tens, minutes] = COPY_TIERS;
        let copy = self.copies.entry(peer).or_insert_with(|| PeerCopy {
            name: String::new(),
            slots: vec![[0; SLOT_DATA_BYTES]; minutes.end()],
            last_unix_s: 0,
            age: 0,
            is_connected: true,
            lost_unix_s: None,
        });
        copy.last_unix_s = point_slot::unix_s(slot);
        copy.age = 0;
        copy.store(seconds, *slot);

        // Unfinished intervals are stored too, because this point may be the last.
        for (finer, tier) in [(seconds, tens), (tens, minutes)] {
            let end = copy.last_unix_s.next_multiple_of(tier.step_s);
            let point = finer.merged(&copy.slots, end, tier.step_s);
            copy.store(tier, point_slot::encode(&point));
        }
    }

    /// Updates the name and connection state of a peer.
    pub(crate) fn set_status(
        &mut self,
        peer: MemberId,
        name: &str,
        is_connected: bool,
        now_unix_s: u64,
    ) {
        let Some(copy) = self.copies.get_mut(&peer) else {
            return;
        };

        name.clone_into(&mut copy.name);
        if std::mem::replace(&mut copy.is_connected, is_connected) && !is_connected {
            copy.lost_unix_s.get_or_insert(now_unix_s);
        }
    }

    /// Returns the last point of each peer that is still sending them.
    pub(crate) fn current(&self) -> impl Iterator<Item = HistoryPoint> {
        let copies = self.copies.values();
        let current = copies.filter(|copy| copy.is_connected && copy.age <= CURRENT_SAMPLES);
        current.filter_map(|copy| {
            point_slot::decode(copy.slots.get(COPY_TIERS[0].slot(copy.last_unix_s))?)
        })
    }

    /// Ages the copies by one sample. Preserves the points around each lost connection, once the time after it has been
    /// recorded in `own_slots`.
    pub(super) fn tick(&mut self, own_slots: &[SlotData], now_unix_s: u64) {
        for (peer, copy) in &mut self.copies {
            copy.age = copy.age.saturating_add(1);
            if copy
                .lost_unix_s
                .take_if(|lost| now_unix_s.abs_diff(*lost) >= AFTER_FAILURE_S)
                .is_none()
            {
                continue;
            }

            // Skips what an earlier failure of this peer has preserved.
            let earlier = self.failures.iter().rfind(|failure| failure.peer == *peer);
            let preserved = earlier
                .and_then(|failure| failure.own_points.last())
                .map(point_slot::unix_s);
            let first = now_unix_s.saturating_sub(BEFORE_FAILURE_S + AFTER_FAILURE_S);
            let span = preserved
                .filter(|at| (first..now_unix_s).contains(at))
                .unwrap_or(first)
                + 1..=now_unix_s;

            // Evicts the shortest, so that a crash loop does not displace the minutes before the first crash.
            let shortest = self
                .failures
                .iter()
                .enumerate()
                .min_by_key(|(_, failure)| failure.own_points.len());
            if let Some((index, _)) = shortest.filter(|_| self.failures.len() >= FAILURES_MAX) {
                self.failures.remove(index);
            }

            self.failures.push_back(Failure {
                peer: *peer,
                peer_points: COPY_TIERS[0]
                    .recorded(&copy.slots, span.clone())
                    .copied()
                    .collect(),
                own_points: TIERS[0].recorded(own_slots, span).copied().collect(),
            });
        }
    }

    /// Adds this member's own preserved points to a selection.
    pub(super) fn select_own(&self, selection: &mut Selection) {
        for failure in &self.failures {
            selection.add_seconds(&failure.own_points);
        }
    }

    /// Selects the points of each peer in a span. Of the peers in `reachable`, which report their own history, returns
    /// only the preserved failures.
    pub(super) fn select(
        &self,
        end_unix_s: u64,
        span_s: u64,
        since_unix_s: u64,
        reachable: &[u64],
    ) -> Vec<PeerSelection> {
        let history = |(peer, copy): (&MemberId, &PeerCopy)| {
            let mut selection = Selection::new(end_unix_s, span_s, since_unix_s);
            if !reachable.contains(&peer.0) {
                selection.add_tiers(COPY_TIERS, &copy.slots, copy.last_unix_s);
            }

            for failure in self.failures.iter().filter(|failure| failure.peer == *peer) {
                selection.add_seconds(&failure.peer_points);
            }

            PeerSelection {
                id: peer.0,
                name: copy.name.clone(),
                last_unix_s: copy.last_unix_s,
                selection,
            }
        };
        self.copies.iter().map(history).collect()
    }
}

/// A [`PeerHistory`] whose points are not merged yet.
pub(super) struct PeerSelection {
    id: u64,
    name: String,
    last_unix_s: u64,
    selection: Selection,
}

impl PeerSelection {
    /// Merges the points.
    pub(super) fn finish(self) -> PeerHistory {
        PeerHistory {
            id: self.id,
            name: self.name,
            last_unix_s: self.last_unix_s,
            points: self.selection.finish().1,
        }
    }
}

impl PeerCopy {
    fn store(&mut self, tier: Tier, slot: SlotData) {
        if let Some(stored) = self.slots.get_mut(tier.slot(point_slot::unix_s(&slot))) {
            *stored = slot;
        }
    }
}
