//! Copies of the peers' points, which keep a failed or removed member in the charts, and its clients in the totals.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use kvorum_admin_api::HistoryPoint;
use kvorum_core::MemberId;
use kvorum_storage::SlotData;
use serde::{Deserialize, Serialize};

use super::copy_files::CopyUpdate;
use super::member_copy::{COPIES_MAX, COPY_TIERS, MemberCopy};
use super::point_slot;
use super::tiers::{Selection, TIERS};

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
    /// True if its points are still arriving.
    pub is_current: bool,
    /// Points in the requested span, oldest first.
    pub points: Vec<HistoryPoint>,
}

#[derive(Debug)]
struct PeerCopy {
    points: MemberCopy,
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
    /// True if the copies may have points that their own member cannot report again.
    has_news: bool,
}

impl PeerCopies {
    /// Continues the copies of the previous run.
    pub(super) fn restore(saved: Vec<MemberCopy>) -> Self {
        let entry = |points: MemberCopy| (points.member(), PeerCopy::new(points));
        Self {
            copies: saved.into_iter().map(entry).collect(),
            ..Self::default()
        }
    }

    /// Adds a one-second point of a peer.
    pub(crate) fn push(&mut self, peer: MemberId, slot: &SlotData) {
        let copy = self.copy_mut(peer);
        copy.is_connected |= copy.age == u32::MAX;
        copy.age = 0;
        copy.points.push(slot);
    }

    /// Adds the points of a member that its copy lacks.
    pub(super) fn complete(&mut self, member: MemberId, name: &str, rings: &[Vec<SlotData>]) {
        // A member that is older than all others would only displace one of them.
        let newest = rings.iter().flatten().map(point_slot::unix_s).max();
        let is_older = |copy: &PeerCopy| Some(copy.points.last_unix_s) < newest;
        let has_space = self.copies.contains_key(&member) || self.copies.len() < COPIES_MAX;
        if newest.is_none() || !(has_space || self.copies.values().any(is_older)) {
            return;
        }

        let points = &mut self.copy_mut(member).points;
        points.set_name(name);
        points.complete(rings);
        self.has_news = true;
    }

    /// Returns the copy of a peer. A new one may take the place of the stalest.
    fn copy_mut(&mut self, peer: MemberId) -> &mut PeerCopy {
        if !self.copies.contains_key(&peer) && self.copies.len() >= COPIES_MAX {
            let copies = self.copies.iter();
            let stalest = copies.min_by_key(|(_, copy)| copy.points.last_unix_s);
            if let Some(id) = stalest.map(|(id, _)| *id) {
                self.copies.remove(&id);
            }
        }

        let is_free = |file: &usize| self.copies.values().all(|copy| copy.points.file != *file);
        let file = (0..COPIES_MAX).find(is_free).unwrap_or(0);
        let entry = self.copies.entry(peer);
        entry.or_insert_with(|| PeerCopy::new(MemberCopy::new(peer, file)))
    }

    /// Returns the IDs of the members that have a copy.
    pub(super) fn members(&self) -> Vec<u64> {
        self.copies.keys().map(|id| id.0).collect()
    }

    /// Returns the name of a member, and its points since a time for each tier.
    pub(super) fn export(
        &self,
        member: MemberId,
        since_unix_s: u64,
    ) -> (String, Vec<Vec<SlotData>>) {
        let Some(PeerCopy { points, .. }) = self.copies.get(&member) else {
            return Default::default();
        };

        let rings = COPY_TIERS.map(|tier| tier.since(&points.slots, since_unix_s));
        (points.name(), rings.into())
    }

    /// Returns `true` if a peer has fallen silent, or points were imported, since the last call of `take_updates`.
    pub(super) const fn has_news(&self) -> bool {
        self.has_news
    }

    /// Returns what each file lacks, with the number of the file.
    pub(super) fn take_updates(&mut self) -> Vec<(usize, CopyUpdate)> {
        self.has_news = false;

        let update = |PeerCopy { points, .. }: &mut PeerCopy| {
            let update = match points.unsaved.replace(BTreeSet::new()) {
                None => CopyUpdate::Whole(points.slots.clone()),
                Some(unsaved) if unsaved.is_empty() => return None,
                Some(unsaved) => {
                    let slot = |number: usize| (number, points.slots[number]);
                    CopyUpdate::Changed(unsaved.into_iter().map(slot).collect())
                }
            };
            Some((points.file, update))
        };
        self.copies.values_mut().filter_map(update).collect()
    }

    /// Records that an update has failed, so that the next one replaces the file.
    pub(super) fn forget_file(&mut self, file: usize) {
        for copy in self
            .copies
            .values_mut()
            .filter(|copy| copy.points.file == file)
        {
            copy.points.unsaved = None;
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

        copy.points.set_name(name);
        if std::mem::replace(&mut copy.is_connected, is_connected) && !is_connected {
            copy.lost_unix_s.get_or_insert(now_unix_s);
        }
    }

    /// Returns the last point of each peer that is still sending them.
    pub(crate) fn current(&self) -> impl Iterator<Item = HistoryPoint> {
        let copies = self.copies.values();
        let current = copies.filter(|copy| copy.is_current());
        current.filter_map(|copy| {
            let points = &copy.points;
            point_slot::decode(points.slots.get(COPY_TIERS[0].slot(points.last_unix_s))?)
        })
    }

    /// Ages the copies by one sample. Preserves the points around each lost connection, once the time after it has been
    /// recorded in `own_slots`.
    pub(super) fn tick(&mut self, own_slots: &[SlotData], now_unix_s: u64) {
        for (peer, copy) in &mut self.copies {
            copy.age = copy.age.saturating_add(1);
            self.has_news |= copy.age == CURRENT_SAMPLES;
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
                    .recorded(&copy.points.slots, span.clone())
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

    /// Selects the points of one peer in a span.
    pub(super) fn select_one(&self, peer: MemberId, end_unix_s: u64, span_s: u64) -> Selection {
        let mut selection = Selection::new(end_unix_s, span_s, 0);
        if let Some(PeerCopy { points, .. }) = self.copies.get(&peer) {
            selection.add_tiers(&COPY_TIERS, &points.slots, points.last_unix_s);
        }
        selection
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
                selection.add_tiers(&COPY_TIERS, &copy.points.slots, copy.points.last_unix_s);
            }

            for failure in self.failures.iter().filter(|failure| failure.peer == *peer) {
                selection.add_seconds(&failure.peer_points);
            }

            PeerSelection {
                id: peer.0,
                name: copy.points.name(),
                last_unix_s: copy.points.last_unix_s,
                is_current: copy.is_current(),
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
    is_current: bool,
    selection: Selection,
}

impl PeerSelection {
    /// Merges the points.
    pub(super) fn finish(self) -> PeerHistory {
        PeerHistory {
            id: self.id,
            name: self.name,
            last_unix_s: self.last_unix_s,
            is_current: self.is_current,
            points: self.selection.finish().1,
        }
    }
}

impl PeerCopy {
    const fn is_current(&self) -> bool {
        self.is_connected && self.age <= CURRENT_SAMPLES
    }

    /// Returns a copy for which no point has arrived yet.
    const fn new(points: MemberCopy) -> Self {
        Self {
            points,
            age: u32::MAX,
            is_connected: false,
            lost_unix_s: None,
        }
    }
}
