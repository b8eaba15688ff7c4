//! One member's points as another member keeps them, and as they are sent and saved.

use std::collections::BTreeSet;

use bytes::{Buf, BufMut};
use kvorum_admin_api::base64;
use kvorum_core::MemberId;
use kvorum_storage::{SLOT_DATA_BYTES, SlotData};
use serde::{Deserialize, Serialize};

use super::interval::merge;
use super::point_slot;
use super::tiers::{Tier, tiers};

/// Ten minutes, one hour, six hours and two weeks before a peer's last point: at most 475 KiB for each peer.
pub(super) const COPY_TIERS: [Tier; 4] = tiers([(1, 640), (10, 360), (60, 360), (600, 2016)]);
/// The slot after the points has the ID and the name of their member.
const OWNER_SLOT: usize = COPY_TIERS[3].end();
pub(super) const COPY_SLOTS: usize = OWNER_SLOT + 1;
/// Longer names are truncated.
const NAME_BYTES_MAX: usize = 128;
/// Maximum number of copies, including those of removed members.
pub(super) const COPIES_MAX: usize = 16;

/// The points of one member, for a peer that completes its copy. Sent as JSON, so field names must stay stable.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredPoints {
    /// Name of that member; empty if it is the sender.
    pub name: String,
    /// The slots of each tier, in base64.
    pub(super) rings: Vec<String>,
    /// IDs of the members whose points the sender has a copy of.
    pub copies: Vec<u64>,
}

pub(super) fn encode_rings(rings: &[Vec<SlotData>]) -> Vec<String> {
    let encode = |ring: &Vec<SlotData>| base64::encode(ring.as_flattened());
    rings.iter().map(encode).collect()
}

pub(super) fn decode_rings(rings: &[String]) -> Vec<Vec<SlotData>> {
    let decode = |ring: &String| {
        let bytes = base64::decode(ring).unwrap_or_default();
        bytes.as_chunks::<SLOT_DATA_BYTES>().0.to_vec()
    };
    rings.iter().map(decode).collect()
}

/// Converts the three tiers of a member's own points into those of a copy.
pub(super) fn condense(mut rings: Vec<Vec<SlotData>>) -> Vec<Vec<SlotData>> {
    let [.., minutes, coarse] = COPY_TIERS;
    for ring in &mut rings {
        ring.sort_by_key(point_slot::unix_s);
    }

    let number = |slot: &SlotData| point_slot::unix_s(slot).div_ceil(coarse.step_s);
    let merged = |group: &[SlotData]| {
        let points = Vec::from_iter(group.iter().filter_map(point_slot::decode));
        point_slot::encode(&merge(&points, minutes.step_s, coarse.step_s))
    };
    let own_minutes = rings.last().map(Vec::as_slice).unwrap_or_default();
    let groups = own_minutes.chunk_by(|first, second| number(first) == number(second));
    let coarse_ring = groups.map(merged).collect();
    rings.push(coarse_ring);

    for (tier, ring) in COPY_TIERS.into_iter().zip(&mut rings) {
        let last_unix_s = ring.last().map_or(0, point_slot::unix_s);
        ring.retain(|slot| point_slot::unix_s(slot) + tier.span_s() > last_unix_s);
    }
    rings
}

/// The slots of a copy, as they are in its file.
#[derive(Debug)]
pub(super) struct MemberCopy {
    /// Number of its file.
    pub(super) file: usize,
    pub(super) slots: Vec<SlotData>,
    pub(super) last_unix_s: u64,
    /// Slots that are not in the file yet; `None` if the file has to be replaced.
    pub(super) unsaved: Option<BTreeSet<usize>>,
}

impl MemberCopy {
    pub(super) fn new(member: MemberId, file: usize) -> Self {
        let mut slots = vec![[0; SLOT_DATA_BYTES]; COPY_SLOTS];
        (&mut slots[OWNER_SLOT][..]).put_u64_le(member.0);

        Self {
            file,
            slots,
            last_unix_s: 0,
            unsaved: None,
        }
    }

    /// Returns the copy in a file; `None` if the slot with its member is lost.
    pub(super) fn from_file(file: usize, slots: Vec<SlotData>) -> Option<Self> {
        let seconds = COPY_TIERS[0].of(&slots).iter();
        let copy = Self {
            file,
            last_unix_s: seconds.map(point_slot::unix_s).max().unwrap_or(0),
            slots,
            unsaved: Some(BTreeSet::new()),
        };
        (copy.member().0 != 0).then_some(copy)
    }

    pub(super) fn member(&self) -> MemberId {
        MemberId((&self.slots[OWNER_SLOT][..]).get_u64_le())
    }

    pub(super) fn name(&self) -> String {
        let name = &self.slots[OWNER_SLOT][size_of::<u64>()..];
        let name = String::from_utf8_lossy(name);
        name.trim_end_matches('\0').to_owned()
    }

    pub(super) fn set_name(&mut self, name: &str) {
        let mut slot = [0; SLOT_DATA_BYTES];
        let mut out = &mut slot[..];
        out.put_u64_le(self.member().0);
        out.put_slice(&name.as_bytes()[..name.floor_char_boundary(NAME_BYTES_MAX)]);

        if !name.is_empty() && slot != self.slots[OWNER_SLOT] {
            self.slots[OWNER_SLOT] = slot;
            self.mark_unsaved(OWNER_SLOT);
        }
    }

    /// Adds the member's latest second.
    pub(super) fn push(&mut self, slot: &SlotData) {
        self.last_unix_s = point_slot::unix_s(slot);
        self.store(COPY_TIERS[0], *slot);

        // Unfinished intervals are stored too, because this point may be the last.
        for (finer, tier) in COPY_TIERS.into_iter().zip(COPY_TIERS.into_iter().skip(1)) {
            let end = self.last_unix_s.next_multiple_of(tier.step_s);
            let point = finer.merged(&self.slots, end, tier.step_s);
            self.store(tier, point_slot::encode(&point));
        }
    }

    /// Adds what this copy lacks of the points in the `rings` of another.
    pub(super) fn complete(&mut self, rings: &[Vec<SlotData>]) {
        for (tier, ring) in COPY_TIERS.into_iter().zip(rings) {
            for slot in ring {
                if let Some(number) = tier.complete(&mut self.slots, slot) {
                    self.mark_unsaved(number);
                }
            }
        }

        let seconds = rings.first().into_iter().flatten();
        self.last_unix_s = seconds
            .map(point_slot::unix_s)
            .fold(self.last_unix_s, u64::max);
    }

    fn store(&mut self, tier: Tier, slot: SlotData) {
        let number = tier.slot(point_slot::unix_s(&slot));
        self.slots[number] = slot;
        self.mark_unsaved(number);
    }

    fn mark_unsaved(&mut self, number: usize) {
        if let Some(unsaved) = &mut self.unsaved {
            unsaved.insert(number);
        }
    }
}
