//! Exchange of metrics points on the pongs of the control stream.
//!
//! A point is sent as its difference from the previous one, about 30 bytes per second on an idle member, and needs no
//! packet of its own. The feed has its own locks, so the replica thread never waits for a history query.

use std::collections::VecDeque;

use bytes::Bytes;
use kvorum_core::MemberId;
use kvorum_storage::{SLOT_DATA_BYTES, SlotData};
use kvorum_telemetry::history::FORMAT_VERSION;
use parking_lot::Mutex;

/// Number of points that a newly connected peer receives.
const RECENT_MAX: usize = 60;
/// Maximum number of points that wait for the sampler.
const RECEIVED_MAX: usize = 16 * RECENT_MAX;
/// Size of the mask of a difference, which has one bit for each byte of a point.
const MASK_BYTES: usize = SLOT_DATA_BYTES.div_ceil(8);

/// Points on their way between the sampler and the peers.
#[derive(Debug, Default)]
pub struct HistoryFeed {
    /// This member's latest points, numbered from 1.
    recent: Mutex<VecDeque<(u64, SlotData)>>,
    received: Mutex<Vec<(MemberId, SlotData)>>,
}

/// Last point that was sent or received on one stream.
pub(crate) struct FeedPosition {
    number: u64,
    point: SlotData,
}

impl Default for FeedPosition {
    fn default() -> Self {
        Self {
            number: 0,
            point: [0; SLOT_DATA_BYTES],
        }
    }
}

impl HistoryFeed {
    /// Offers a point to all peers.
    pub fn publish(&self, point: SlotData) {
        let mut recent = self.recent.lock();
        let number = recent.back().map_or(1, |(number, _)| number + 1);
        if recent.len() == RECENT_MAX {
            recent.pop_front();
        }

        recent.push_back((number, point));
    }

    /// Takes the points that peers have sent, oldest first.
    pub fn take_received(&self) -> Vec<(MemberId, SlotData)> {
        std::mem::take(&mut self.received.lock())
    }

    /// Encodes the points after `position`, and advances it.
    pub(crate) fn encode_new(&self, position: &mut FeedPosition) -> Vec<Bytes> {
        let recent = self.recent.lock();
        let sent = position.number;
        let encode = |&(number, point): &(u64, SlotData)| {
            let previous = std::mem::replace(position, FeedPosition { number, point });
            difference(&previous.point, &point)
        };
        recent
            .iter()
            .filter(|(number, _)| *number > sent)
            .map(encode)
            .collect()
    }

    /// Decodes the points of a pong.
    pub(crate) fn receive(
        &self,
        from: MemberId,
        position: &mut FeedPosition,
        differences: &[Bytes],
    ) {
        for difference in differences {
            let Some(point) = apply(position.point, difference) else {
                return;
            };

            position.point = point;
            let mut received = self.received.lock();
            if received.len() < RECEIVED_MAX {
                received.push((from, point));
            }
        }
    }
}

fn difference(previous: &SlotData, point: &SlotData) -> Bytes {
    let mut mask = [0u8; MASK_BYTES];
    let mut changed = Vec::new();
    for (index, (old, new)) in previous.iter().zip(point).enumerate() {
        if old != new {
            mask[index / 8] |= 1 << (index % 8);
            changed.push(*new);
        }
    }

    [FORMAT_VERSION]
        .into_iter()
        .chain(mask)
        .chain(changed)
        .collect()
}

/// Reverses [`difference`]; `None` if it is truncated or has another version.
fn apply(mut point: SlotData, difference: &[u8]) -> Option<SlotData> {
    let (mask, changed) = difference
        .strip_prefix(&[FORMAT_VERSION])?
        .split_at_checked(MASK_BYTES)?;
    let mut changed = changed.iter();
    for (index, byte) in point.iter_mut().enumerate() {
        if mask[index / 8] & (1 << (index % 8)) != 0 {
            *byte = *changed.next()?;
        }
    }

    Some(point)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sends_each_point_once_as_a_difference() {
        let feed = HistoryFeed::default();
        let (mut sent, mut received) = (FeedPosition::default(), FeedPosition::default());
        let first = [7; SLOT_DATA_BYTES];
        let mut second = first;
        second[SLOT_DATA_BYTES - 1] = 0;

        for (point, bytes) in [(first, SLOT_DATA_BYTES), (second, 1)] {
            feed.publish(point);
            let differences = feed.encode_new(&mut sent);
            assert_eq!(
                differences.iter().map(Bytes::len).collect::<Vec<_>>(),
                [1 + MASK_BYTES + bytes]
            );
            feed.receive(MemberId(2), &mut received, &differences);
        }

        let truncated = vec![FORMAT_VERSION; 1 + MASK_BYTES];
        let other_version = vec![FORMAT_VERSION + 1; 2 * SLOT_DATA_BYTES];
        for invalid in [truncated, other_version] {
            feed.receive(MemberId(2), &mut received, &[invalid.into()]);
        }
        assert_eq!(
            feed.take_received(),
            [(MemberId(2), first), (MemberId(2), second)]
        );
    }
}
