//! What a member remembers about availability across restarts, and its encoding in slots of the history file.
//!
//! A slot has a tag and little-endian fields. Each slot stands alone, because any may be lost.

use bytes::{Buf, BufMut};
use kvorum_admin_api::availability::{Downtime, HostAvailability, Outage, OutageCause};
use kvorum_storage::{SLOT_DATA_BYTES, SlotData};
use kvorum_types::Timestamp;

use super::record::{Gap, PAUSES_MAX, Pause, Reason};

const HOSTS_MAX: usize = 31;
/// Number of gaps. They take the slots of the oldest pauses, which the replicated state has too.
pub(super) const GAPS_MAX: usize = 32;
const DOWNTIMES_MAX: usize = 128;
/// Number of slots: one for the status, and one for each row.
pub(crate) const JOURNAL_SLOTS: usize = 1 + HOSTS_MAX + PAUSES_MAX + DOWNTIMES_MAX;
/// Longest name in a slot. Hosts with longer names are not recorded.
const NAME_BYTES_MAX: usize = 96;

const STATUS: u8 = 1;
const HOST: u8 = 2;
const PAUSE: u8 = 3;
const DOWNTIME: u8 = 4;
const GAP: u8 = 5;
/// Stands for a missing term, duration or end.
const NONE: u64 = u64::MAX;

/// What a member last saw, for its next start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Status {
    /// Term at that time.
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

/// A name that a member has had.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Host {
    name: String,
    /// When it was first seen.
    since: Timestamp,
    /// When it was no longer listed. It equals `since` if that is unknown, as in a slot that 0.6.0 has written.
    removed: Option<Timestamp>,
}

/// The rows are oldest first, and a full list drops its oldest.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Journal {
    pub(super) status: Option<Status>,
    hosts: Vec<Host>,
    pauses: Vec<Pause>,
    pub(super) gaps: Vec<Gap>,
    downtimes: Vec<(String, Downtime)>,
}

impl Journal {
    /// Returns the start of the observations.
    pub(super) fn since(&self) -> Option<Timestamp> {
        self.hosts.iter().map(|host| host.since).min()
    }

    pub(super) fn pauses(&self) -> &[Pause] {
        &self.pauses
    }

    /// Replaces the pauses with the `recorded` ones. Those from before 0.6.0 stay until their time is `settled`.
    pub(super) fn set_pauses(&mut self, recorded: &[Pause], settled: Timestamp) {
        let is_recorded = |pause: &Pause| recorded.iter().any(|known| known.id() == pause.id());
        self.pauses
            .retain(|pause| pause.end_unix_ms > settled.unsigned_ms() && !is_recorded(pause));
        self.pauses.splice(..0, recorded.iter().cloned());
        self.pauses.truncate(PAUSES_MAX);
    }

    /// Returns each host with its downtime.
    pub(super) fn hosts(&self) -> Vec<HostAvailability> {
        let host = |Host {
                        name,
                        since,
                        removed,
                    }: &Host| {
            let own = self.downtimes.iter().filter(|(host, _)| host == name);
            HostAvailability {
                name: name.clone(),
                since_unix_ms: since.unsigned_ms(),
                down: own.map(|(_, downtime)| *downtime).collect(),
                removed_unix_ms: removed.map(Timestamp::unsigned_ms),
            }
        };
        self.hosts.iter().map(host).collect()
    }

    /// Records the names of the current members. Only a name that is no longer in use makes room for a new one.
    pub(super) fn set_members(&mut self, names: &[&str], now: Timestamp) {
        for host in &mut self.hosts {
            let is_listed = names.contains(&host.name.as_str());
            host.removed = (!is_listed).then(|| host.removed.unwrap_or(now));
        }

        for name in names.iter().copied().filter(|name| is_storable(name)) {
            if self.hosts.iter().any(|host| host.name == name) {
                continue;
            }

            if self.hosts.len() >= HOSTS_MAX {
                let Some(unused) = self.hosts.iter().position(|host| host.removed.is_some()) else {
                    return;
                };
                self.hosts.remove(unused);
            }
            self.hosts.push(Host {
                name: name.to_owned(),
                since: now,
                removed: None,
            });
        }
    }

    /// Takes over the removed hosts, when the hosts were first seen, and their downtime before this member's own observations.
    pub(super) fn adopt_hosts(&mut self, hosts: &[HostAvailability]) {
        for host in hosts.iter().filter(|host| is_storable(&host.name)) {
            let is_known = self.hosts.iter().any(|known| known.name == host.name);
            if let Some(removed) = host.removed_unix_ms.map(Timestamp::from_unsigned_ms)
                && !is_known
                && self.hosts.len() < HOSTS_MAX
            {
                self.hosts.push(Host {
                    name: host.name.clone(),
                    since: removed,
                    removed: Some(removed),
                });
            }
        }

        for Host { name, since, .. } in &mut self.hosts {
            let Some(host) = hosts.iter().find(|host| host.name == *name) else {
                continue;
            };

            let own_ms = since.unsigned_ms();
            let earlier = host.down.iter().filter(|down| down.start_unix_ms < own_ms);
            self.downtimes.extend(earlier.map(|down| {
                let end_unix_ms = down.end_unix_ms.or(Some(own_ms));
                (
                    name.clone(),
                    Downtime {
                        end_unix_ms,
                        ..*down
                    },
                )
            }));
            *since = Timestamp::from_unsigned_ms(host.since_unix_ms.min(own_ms));
        }

        self.downtimes.sort_by_key(|(_, down)| down.start_unix_ms);
        let excess = self.downtimes.len().saturating_sub(DOWNTIMES_MAX);
        self.downtimes.drain(..excess);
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
        let displaced = (self.pauses.len() + self.gaps.len()).saturating_sub(PAUSES_MAX);
        let pauses = self.pauses.iter().skip(displaced).map(encode_pause);
        add(
            pauses.chain(self.gaps.iter().map(encode_gap)).collect(),
            PAUSES_MAX,
        );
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
                GAP => journal.gaps.extend(decode_gap(input)),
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

fn encode_host(host: &Host) -> SlotData {
    encode_slot(HOST, |out| {
        out.put_i64_le(host.since.unix_ms());
        put_name(out, &host.name);
        // 0.6.0 ignores the rest of the slot, and fills it with zeros.
        out.put_u64_le(host.removed.map_or(NONE, Timestamp::unsigned_ms));
    })
}

fn decode_host(input: &mut &[u8]) -> Option<Host> {
    let since = Timestamp::from_unix_ms(input.get_i64_le());
    let name = get_name(input)?;
    let removed_ms = input.try_get_u64_le().ok().filter(|ms| *ms != NONE);
    Some(Host {
        name,
        since,
        removed: removed_ms.map(|ms| Timestamp::from_unsigned_ms(ms).max(since)),
    })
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

fn encode_gap(gap: &Gap) -> SlotData {
    encode_slot(GAP, |out| {
        for number in [gap.start_ms, gap.end_ms, gap.terms.0, gap.terms.1] {
            out.put_u64_le(number);
        }

        match &gap.reason {
            Reason::Stopped {
                was_shutdown,
                is_timed,
            } => {
                out.put_slice(&[1, u8::from(*was_shutdown), u8::from(*is_timed)]);
            }
            Reason::Frozen => out.put_u8(2),
            Reason::Stuck => out.put_u8(3),
            reason => {
                out.put_u8(4);
                put_cause(out, Some(&reason.to_cause()));
            }
        }
    })
}

fn decode_gap(input: &mut &[u8]) -> Option<Gap> {
    Some(Gap {
        start_ms: input.get_u64_le(),
        end_ms: input.get_u64_le(),
        terms: (input.get_u64_le(), input.get_u64_le()),
        reason: match input.get_u8() {
            1 => Reason::Stopped {
                was_shutdown: input.get_u8() != 0,
                is_timed: input.get_u8() != 0,
            },
            2 => Reason::Frozen,
            3 => Reason::Stuck,
            _ => Reason::from_cause(&get_cause(input)?),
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
