//! What a member remembers about availability across restarts, and its encoding in slots of the history file.
//!
//! A slot has a tag and little-endian fields. Each slot stands alone, because any may be lost.

use bytes::{Buf, BufMut};
use kvorum_admin_api::availability::{Downtime, HostAvailability, Outage, OutageCause};
use kvorum_storage::{SLOT_DATA_BYTES, SlotData};
use kvorum_types::Timestamp;

use super::record::{Pause, UNSEEN};

const HOSTS_MAX: usize = 31;
const PAUSES_MAX: usize = 96;
const DOWNTIMES_MAX: usize = 128;
/// Number of slots: one for the status, and one for each row.
pub(crate) const JOURNAL_SLOTS: usize = 1 + HOSTS_MAX + PAUSES_MAX + DOWNTIMES_MAX;
/// Longest name in a slot. Hosts with longer names are not recorded.
const NAME_BYTES_MAX: usize = 96;

const STATUS: u8 = 1;
const HOST: u8 = 2;
const PAUSE: u8 = 3;
const DOWNTIME: u8 = 4;
/// Stands for a missing term, duration or end.
const NONE: u64 = u64::MAX;

/// What a member last saw, for its next start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Status {
    /// Term of the last election.
    pub(super) term: u64,
    /// A moment at which the cluster worked. If there is a `cause`, it is the last one.
    pub(super) worked: Timestamp,
    /// False if no clock was set at that moment.
    pub(super) is_time_known: bool,
    /// Cluster time minus the time of this host's clock at that moment, in milliseconds.
    pub(super) clock_offset_ms: i64,
    /// Why this member has not seen the cluster work since.
    pub(super) cause: Option<OutageCause>,
}

/// The rows are oldest first, and a full list drops its oldest.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Journal {
    pub(super) status: Option<Status>,
    /// Names, and when each was first seen.
    hosts: Vec<(String, Timestamp)>,
    pauses: Vec<Pause>,
    downtimes: Vec<(String, Downtime)>,
}

impl Journal {
    /// Returns the time since which no pause is missing.
    pub(super) fn since(&self) -> Option<Timestamp> {
        let oldest = self.pauses.first();
        match oldest.filter(|_| self.pauses.len() >= PAUSES_MAX) {
            Some(oldest) => Some(Timestamp::from_unsigned_ms(oldest.outage.start_unix_ms)),
            None => self.hosts.iter().map(|(_, since)| *since).min(),
        }
    }

    pub(super) fn pauses(&self) -> &[Pause] {
        &self.pauses
    }

    pub(super) fn add_pause(&mut self, pause: Pause) {
        if self.pauses.len() >= PAUSES_MAX {
            self.pauses.remove(0);
        }
        self.pauses.push(pause);
    }

    /// Adds a pause of another member in its place, unless it is known, or older than all of a full list.
    pub(super) fn adopt_pause(&mut self, pause: Pause) {
        let is_same_stall = |known: &&mut Pause| {
            known.is_stall()
                && pause.is_stall()
                && known.outage.start_unix_ms < pause.end_unix_ms
                && pause.outage.start_unix_ms < known.end_unix_ms
        };
        if let Some(known) = self.pauses.iter_mut().rfind(is_same_stall) {
            if known.outage.cause == UNSEEN {
                known.outage.cause = pause.outage.cause;
            }
            known.outage.start_unix_ms = known.outage.start_unix_ms.min(pause.outage.start_unix_ms);
            known.end_unix_ms = known.end_unix_ms.max(pause.end_unix_ms);
            known.outage.duration_ms = Some(known.end_unix_ms - known.outage.start_unix_ms);
            return;
        }

        if self.pauses.iter().any(|known| known.id() == pause.id()) {
            return;
        }

        let position = self
            .pauses
            .partition_point(|known| known.end_unix_ms <= pause.end_unix_ms);
        self.pauses.insert(position, pause);
        if self.pauses.len() > PAUSES_MAX {
            self.pauses.remove(0);
        }
    }

    /// Returns the pause that the election of this term ended.
    pub(super) fn pause_mut(&mut self, term: u64) -> Option<&mut Pause> {
        let mut pauses = self.pauses.iter_mut();
        pauses.rfind(|pause| pause.term == Some(term))
    }

    /// Returns each host with its downtime.
    pub(super) fn hosts(&self) -> Vec<HostAvailability> {
        let host = |(name, since): &(String, Timestamp)| {
            let own = self.downtimes.iter().filter(|(host, _)| host == name);
            HostAvailability {
                name: name.clone(),
                since_unix_ms: since.unsigned_ms(),
                down: own.map(|(_, downtime)| *downtime).collect(),
            }
        };
        self.hosts.iter().map(host).collect()
    }

    /// Adds those of the current members' names that are new. Only a name that is no longer in use makes room.
    pub(super) fn add_hosts(&mut self, names: &[&str], now: Timestamp) {
        for name in names.iter().copied().filter(|name| is_storable(name)) {
            if self.hosts.iter().any(|(known, _)| known == name) {
                continue;
            }

            if self.hosts.len() >= HOSTS_MAX {
                let mut known = self.hosts.iter();
                let Some(unused) = known.position(|(known, _)| !names.contains(&known.as_str()))
                else {
                    return;
                };
                self.hosts.remove(unused);
            }
            self.hosts.push((name.to_owned(), now));
        }
    }

    /// Records that a host has been down since `start`, unless it already is.
    pub(super) fn begin_downtime(&mut self, name: &str, start: Timestamp) {
        let mut downtimes = self.downtimes.iter();
        let is_down = downtimes.any(|(host, down)| host == name && down.end_unix_ms.is_none());
        if is_down || !is_storable(name) {
            return;
        }

        if self.downtimes.len() >= DOWNTIMES_MAX {
            // A host that is still down keeps its row, however often another one fails.
            let mut downtimes = self.downtimes.iter();
            let ended = downtimes.position(|(_, down)| down.end_unix_ms.is_some());
            self.downtimes.remove(ended.unwrap_or(0));
        }

        let downtime = Downtime {
            start_unix_ms: start.unsigned_ms(),
            end_unix_ms: None,
        };
        self.downtimes.push((name.to_owned(), downtime));
    }

    /// Ends the downtime of the hosts whose names match.
    pub(super) fn end_downtimes(&mut self, matches: impl Fn(&str) -> bool, end: Timestamp) {
        for (name, downtime) in &mut self.downtimes {
            if downtime.end_unix_ms.is_none() && matches(name) {
                downtime.end_unix_ms = Some(end.unsigned_ms().max(downtime.start_unix_ms));
            }
        }
    }

    /// Returns [`JOURNAL_SLOTS`] slots. Each list has its own range of them, so that a new row moves no other.
    pub(super) fn encode(&self) -> Vec<SlotData> {
        let mut slots = Vec::with_capacity(JOURNAL_SLOTS);
        let mut add = |rows: Vec<SlotData>, count: usize| {
            let end = slots.len() + count;
            slots.extend(rows);
            slots.resize(end, [0; SLOT_DATA_BYTES]);
        };

        add(self.status.iter().map(encode_status).collect(), 1);
        add(self.hosts.iter().map(encode_host).collect(), HOSTS_MAX);
        add(self.pauses.iter().map(encode_pause).collect(), PAUSES_MAX);
        let downtimes = self.downtimes.iter().map(encode_downtime);
        add(downtimes.collect(), DOWNTIMES_MAX);
        slots
    }

    /// Reads the slots, and skips those that are empty.
    pub(super) fn decode(slots: &[SlotData]) -> Self {
        let mut journal = Self::default();
        for slot in slots {
            let input = &mut &slot[..];
            match input.get_u8() {
                STATUS => journal.status = Some(decode_status(input)),
                HOST => journal.hosts.extend(decode_host(input)),
                PAUSE => journal.pauses.extend(decode_pause(input)),
                DOWNTIME => journal.downtimes.extend(decode_downtime(input)),
                _ => {}
            }
        }

        journal
    }
}

fn is_storable(name: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&name.len())
}

fn encode_slot(tag: u8, encode: impl FnOnce(&mut &mut [u8])) -> SlotData {
    let mut slot = [0; SLOT_DATA_BYTES];
    let mut out = &mut slot[..];
    out.put_u8(tag);
    encode(&mut out);
    slot
}

fn encode_status(status: &Status) -> SlotData {
    encode_slot(STATUS, |out| {
        out.put_u64_le(status.term);
        out.put_i64_le(status.worked.unix_ms());
        out.put_u8(u8::from(status.is_time_known));
        out.put_i64_le(status.clock_offset_ms);
        put_cause(out, status.cause.as_ref());
    })
}

fn decode_status(input: &mut &[u8]) -> Status {
    Status {
        term: input.get_u64_le(),
        worked: Timestamp::from_unix_ms(input.get_i64_le()),
        is_time_known: input.get_u8() != 0,
        clock_offset_ms: input.get_i64_le(),
        cause: get_cause(input),
    }
}

fn encode_host((name, since): &(String, Timestamp)) -> SlotData {
    encode_slot(HOST, |out| {
        out.put_i64_le(since.unix_ms());
        put_name(out, name);
    })
}

fn decode_host(input: &mut &[u8]) -> Option<(String, Timestamp)> {
    let since = Timestamp::from_unix_ms(input.get_i64_le());
    Some((get_name(input)?, since))
}

fn encode_pause(pause: &Pause) -> SlotData {
    let outage = &pause.outage;
    encode_slot(PAUSE, |out| {
        out.put_u64_le(pause.term.unwrap_or(NONE));
        out.put_u64_le(pause.end_unix_ms);
        out.put_u8(u8::from(pause.is_brief));
        out.put_u8(u8::from(pause.was_stopped));
        out.put_u64_le(outage.start_unix_ms);
        out.put_u64_le(outage.duration_ms.unwrap_or(NONE));
        out.put_u8(u8::from(outage.is_upper_bound));
        put_cause(out, Some(&outage.cause));
    })
}

fn decode_pause(input: &mut &[u8]) -> Option<Pause> {
    Some(Pause {
        term: get_optional(input),
        end_unix_ms: input.get_u64_le(),
        is_brief: input.get_u8() != 0,
        was_stopped: input.get_u8() != 0,
        outage: Outage {
            start_unix_ms: input.get_u64_le(),
            duration_ms: get_optional(input),
            is_upper_bound: input.get_u8() != 0,
            is_ongoing: false,
            is_unconfirmed: false,
            cause: get_cause(input)?,
        },
    })
}

fn encode_downtime((name, downtime): &(String, Downtime)) -> SlotData {
    encode_slot(DOWNTIME, |out| {
        out.put_u64_le(downtime.start_unix_ms);
        out.put_u64_le(downtime.end_unix_ms.unwrap_or(NONE));
        put_name(out, name);
    })
}

fn decode_downtime(input: &mut &[u8]) -> Option<(String, Downtime)> {
    let downtime = Downtime {
        start_unix_ms: input.get_u64_le(),
        end_unix_ms: get_optional(input),
    };
    Some((get_name(input)?, downtime))
}

fn get_optional(input: &mut &[u8]) -> Option<u64> {
    Some(input.get_u64_le()).filter(|number| *number != NONE)
}

/// Writes a cause. It must be the last field, because its names extend to the end of the slot.
fn put_cause(out: &mut &mut [u8], cause: Option<&OutageCause>) {
    match cause {
        None => out.put_u8(0),
        Some(OutageCause::AllStopped { was_shutdown: true }) => out.put_u8(1),
        Some(OutageCause::AllStopped { .. }) => out.put_u8(2),
        Some(OutageCause::NoLeader) => out.put_u8(3),
        Some(OutageCause::NoQuorum { unreachable }) => {
            out.put_u8(4);
            for name in unreachable {
                put_name(out, name);
            }
        }
    }
}

fn get_cause(input: &mut &[u8]) -> Option<OutageCause> {
    match input.get_u8() {
        code @ (1 | 2) => Some(OutageCause::AllStopped {
            was_shutdown: code == 1,
        }),
        3 => Some(OutageCause::NoLeader),
        4 => Some(OutageCause::NoQuorum {
            unreachable: std::iter::from_fn(|| get_name(input)).collect(),
        }),
        _ => None,
    }
}

/// Writes a name if it fits. A part of a name could be that of another host.
fn put_name(out: &mut &mut [u8], name: &str) {
    if is_storable(name) && name.len() < out.len() {
        out.put_u8(name.len() as u8);
        out.put_slice(name.as_bytes());
    }
}

/// Reads a name; `None` if only the zeros at the end of the slot follow.
fn get_name(input: &mut &[u8]) -> Option<String> {
    let (len, after) = input.split_first()?;
    let (name, after) = after.split_at_checked(usize::from(*len))?;
    *input = after;
    (!name.is_empty()).then(|| String::from_utf8_lossy(name).into_owned())
}
