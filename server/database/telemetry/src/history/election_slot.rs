//! On-disk encoding of an election.

use bytes::{Buf, BufMut};
use kvorum_admin_api::LeaderChangeCause;
use kvorum_storage::{SLOT_DATA_BYTES, SlotData};

/// Maximum stored length of a member or user name. Longer names are truncated.
const NAME_BYTES: usize = 26;

/// Election of a leader.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct RecordedElection {
    pub(crate) term: u64,
    /// Unix time in milliseconds.
    pub(crate) unix_ms: u64,
    /// ID and name of the leader.
    pub(crate) leader: (u64, String),
    /// ID and name of the previous leader; 0 and empty if unknown.
    pub(crate) previous: (u64, String),
    pub(crate) leaderless_ms: u32,
    pub(crate) cause: LeaderChangeCause,
}

pub(super) fn encode(election: &RecordedElection) -> SlotData {
    let mut slot = [0; SLOT_DATA_BYTES];
    let mut out = &mut slot[..];
    out.put_u64_le(election.term);
    out.put_u64_le(election.unix_ms);
    out.put_u64_le(election.leader.0);
    out.put_u64_le(election.previous.0);
    out.put_u32_le(election.leaderless_ms);

    let (code, duration_ms, by) = match &election.cause {
        LeaderChangeCause::Unknown => (0, 0, ""),
        LeaderChangeCause::Started
        | LeaderChangeCause::Recovered
        | LeaderChangeCause::Resumed { .. } => (1, 0, ""),
        LeaderChangeCause::Unresponsive { duration_ms } => (2, *duration_ms, ""),
        LeaderChangeCause::Stopped => (3, 0, ""),
        LeaderChangeCause::SlowDisk => (4, 0, ""),
        LeaderChangeCause::Requested { by } => (5, 0, by.as_str()),
        LeaderChangeCause::Corrupt => (6, 0, ""),
        LeaderChangeCause::Arbiter => (7, 0, ""),
        LeaderChangeCause::Crashed => (8, 0, ""),
    };
    out.put_u8(code);
    out.put_u32_le(u32::try_from(duration_ms).unwrap_or(u32::MAX));
    for name in [&election.leader.1, &election.previous.1, by] {
        let name = &name[..name.floor_char_boundary(NAME_BYTES)];
        out.put_u8(name.len() as u8);
        out.put_slice(name.as_bytes());
    }

    slot
}

pub(super) fn decode(slot: &SlotData) -> Option<RecordedElection> {
    let mut rest = &slot[..];
    let rest = &mut rest;
    let term = rest.get_u64_le();
    let unix_ms = rest.get_u64_le();
    let leader = rest.get_u64_le();
    let previous = rest.get_u64_le();
    let leaderless_ms = rest.get_u32_le();
    let code = rest.get_u8();
    let duration_ms = rest.get_u32_le().into();

    let mut name = || {
        let (len, after) = rest.split_first()?;
        let (name, after) = after.split_at_checked(usize::from(*len))?;
        *rest = after;
        Some(String::from_utf8_lossy(name).into_owned())
    };
    let leader = (leader, name()?);
    let previous = (previous, name()?);
    let by = name()?;

    let cause = match code {
        1 => LeaderChangeCause::Started,
        2 => LeaderChangeCause::Unresponsive { duration_ms },
        3 => LeaderChangeCause::Stopped,
        4 => LeaderChangeCause::SlowDisk,
        5 => LeaderChangeCause::Requested { by },
        6 => LeaderChangeCause::Corrupt,
        7 => LeaderChangeCause::Arbiter,
        8 => LeaderChangeCause::Crashed,
        _ => LeaderChangeCause::Unknown,
    };

    (term != 0).then_some(RecordedElection {
        term,
        unix_ms,
        leader,
        previous,
        leaderless_ms,
        cause,
    })
}
