//! Three members `a`, `b` and `c` with simulated clocks. They keep only their slots across a restart.

use std::time::Duration;

use kvorum_admin_api::availability::{Availability, Outage};
use kvorum_storage::SlotData;
use kvorum_types::Timestamp;

use crate::history::availability::{
    ClusterView, HostView, Moment, Pause, PreviousRun, Testimony, Tracker, WriteCounts,
    find_outages, merge_availability,
};

const START_S: u64 = 1_800_000_000;
const NAMES: [&str; 3] = ["a", "b", "c"];
pub(super) const ALL: [usize; 3] = [0, 1, 2];

#[derive(Default)]
pub(super) struct Host {
    pub(super) tracker: Option<Tracker>,
    pub(super) slots: Vec<SlotData>,
    started_s: u64,
    /// Time at which the others lost it.
    pub(super) offline_since_s: Option<u64>,
    is_frozen: bool,
    /// Time of its last trace on disk.
    saved_s: u64,
    pub(super) last_log_write: Option<Timestamp>,
    /// Seconds by which its idea of the cluster time is behind.
    pub(super) behind_s: u64,
    pub(super) writes: WriteCounts,
}

#[derive(Default)]
pub(super) struct Site {
    pub(super) hosts: [Host; 3],
    pub(super) now_s: u64,
    pub(super) term: u64,
    pub(super) leader: Option<usize>,
    /// The replicated record.
    pub(super) recorded: Vec<Pause>,
    pub(super) disk_writes: usize,
    /// Number of members at the end of the list that have been removed.
    pub(super) removed: usize,
}

pub(super) fn at(seconds: u64) -> Timestamp {
    Timestamp::from_unsigned_s(START_S + seconds)
}

impl Site {
    /// Returns a site that `a` has led for 600 s.
    pub(super) fn new() -> Self {
        let mut site = Self::default();
        site.start(&ALL);
        site.elect(0);
        site.run(600);
        site
    }

    /// Returns a new site in which only `a` has made an observation. The others learn of its election a second later.
    pub(super) fn just_elected() -> Self {
        let mut site = Self::default();
        site.start(&ALL);
        site.elect(0);
        let view = site.view(0);
        site.update(0, |tracker, now| tracker.observe(&view, now));

        site.now_s += 1;
        for index in [1, 2] {
            site.update(index, |tracker, now| tracker.record_election(1, now));
        }
        site
    }

    pub(super) fn moment(&self, index: usize) -> Moment {
        let host = &self.hosts[index];
        Moment {
            uptime: Duration::from_secs(self.now_s - host.started_s),
            time: at(self.now_s) - Duration::from_secs(host.behind_s),
            is_time_known: true,
            clock_offset_ms: 0,
        }
    }

    /// Updates the tracker of a member, if it runs, and saves its changes.
    fn update(&mut self, index: usize, update: impl FnOnce(&mut Tracker, Moment)) {
        let now = self.moment(index);
        let host = &mut self.hosts[index];
        let Some(tracker) = host.tracker.as_mut().filter(|_| !host.is_frozen) else {
            return;
        };

        update(tracker, now);
        if let Some(slots) = tracker.take_changes() {
            host.slots = slots;
            host.saved_s = self.now_s;
            self.disk_writes += 1;
        }
    }

    pub(super) fn start(&mut self, indexes: &[usize]) {
        for index in indexes {
            let host = &mut self.hosts[*index];
            let previous = PreviousRun {
                last_sample: at(host.saved_s) - Duration::from_secs(host.behind_s),
                last_log_write: host.last_log_write,
            };
            host.tracker = Some(Tracker::open(&host.slots, previous));
            host.started_s = self.now_s;
            host.offline_since_s = None;
            self.update(*index, |_, _| {});
        }
    }

    /// Kills members that have left no trace on disk for up to `unsaved_s` seconds.
    pub(super) fn kill(&mut self, indexes: &[usize], unsaved_s: u64) {
        for index in indexes {
            let host = &mut self.hosts[*index];
            host.tracker = None;
            host.saved_s = host.saved_s.max(self.now_s - unsaved_s);
            host.offline_since_s = Some(self.now_s);
            self.leader.take_if(|leader| leader == index);
        }
    }

    pub(super) fn shut_down(&mut self, indexes: &[usize]) {
        for index in indexes {
            self.update(*index, Tracker::record_shutdown);
        }
        self.kill(indexes, 0);
    }

    pub(super) fn set_frozen(&mut self, indexes: &[usize], is_frozen: bool) {
        self.set_cut_off(indexes, is_frozen);
        for index in indexes {
            self.hosts[*index].is_frozen = is_frozen;
        }
    }

    pub(super) fn set_cut_off(&mut self, indexes: &[usize], is_cut_off: bool) {
        for index in indexes {
            self.hosts[*index].offline_since_s = is_cut_off.then_some(self.now_s);
        }
    }

    pub(super) fn online(&self) -> Vec<usize> {
        let is_online = |index: &usize| self.hosts[*index].offline_since_s.is_none();
        ALL.into_iter().filter(is_online).collect()
    }

    /// Elects a leader, which commits one entry.
    pub(super) fn elect(&mut self, leader: usize) {
        self.term += 1;
        self.leader = Some(leader);
        for index in self.online() {
            self.hosts[index].writes.committed_index += 1;
        }
    }

    fn view(&self, own: usize) -> ClusterView {
        let cut_off_s = self.hosts[own].offline_since_s;
        let host = |index: usize| HostView {
            name: NAMES[index].to_owned(),
            is_voter: true,
            is_self: index == own,
            offline_for: cut_off_s
                .or(self.hosts[index].offline_since_s)
                .filter(|_| index != own)
                .map(|since_s| Duration::from_secs(self.now_s - since_s)),
        };

        ClusterView {
            term: self.term,
            has_leader: self.leader.is_some(),
            is_leader: self.leader == Some(own),
            hosts: (0..ALL.len() - self.removed).map(host).collect(),
            writes: self.hosts[own].writes,
        }
    }

    /// Lets each member make an observation.
    pub(super) fn observe(&mut self) {
        for index in ALL {
            let view = self.view(index);
            self.update(index, |tracker, now| tracker.observe(&view, now));
        }
    }

    pub(super) fn run(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.now_s += 1;
            self.observe();
            for index in self.online() {
                self.settle(index);
            }
        }
    }

    /// Runs while clients write through the members `through`, and the members `applying` apply writes.
    pub(super) fn write(&mut self, seconds: u64, through: &[usize], applying: &[usize]) {
        for _ in 0..seconds {
            for (index, host) in self.hosts.iter_mut().enumerate() {
                host.writes.started += u64::from(through.contains(&index));
                host.writes.ended = host.writes.started;
                host.writes.applied += u64::from(applying.contains(&index));
            }
            self.run(1);
        }
    }

    fn testimony(&self, requester: usize) -> Testimony {
        let record = |index: usize| {
            let tracker = self.hosts[index].tracker.as_ref()?;
            Some((NAMES[index].to_owned(), tracker.record(self.moment(index))))
        };
        Testimony {
            records: self.online().into_iter().filter_map(record).collect(),
            voters: ALL.len() - self.removed,
            now: self.moment(requester).time,
        }
    }

    /// Returns the pauses that `a` finds, and that may still change.
    pub(super) fn pending(&self) -> Vec<Pause> {
        find_outages(&self.testimony(0), &self.recorded).pending
    }

    /// Does what the control plane of a member does once per second.
    fn settle(&mut self, index: usize) {
        let testimony = self.testimony(index);
        let findings = find_outages(&testimony, &self.recorded);
        let Some(until) = findings.settled_until.filter(|_| self.leader.is_some()) else {
            return;
        };

        let finished = findings.finished.into_iter();
        self.recorded
            .extend(finished.filter(|pause| !pause.is_brief));
        let recorded = self.recorded.clone();
        let availability = self
            .availability_on(index)
            .filter(|_| findings.pending.is_empty());

        self.update(index, |tracker, now| {
            tracker.settle(&recorded, until, now);
            if let Some(availability) = availability {
                tracker.inherit(&availability.hosts);
            }
        });
    }

    fn availability_on(&self, index: usize) -> Option<Availability> {
        let testimony = self.testimony(index);
        let findings = find_outages(&testimony, &self.recorded);
        let pauses = [self.recorded.clone(), findings.finished, findings.pending];
        let names = NAMES.map(str::to_owned);
        merge_availability(
            &testimony,
            pauses.concat(),
            &names[..ALL.len() - self.removed],
        )
    }

    pub(super) fn availability(&self) -> Availability {
        self.availability_on(self.online()[0])
            .expect("it has worked")
    }

    pub(super) fn outages(&self) -> Vec<String> {
        let outages = self.availability().outages;
        outages.iter().map(Outage::describe).collect()
    }

    /// Returns the start and the end of each downtime of a host, in seconds since the start.
    pub(super) fn downtime(&self, index: usize) -> Vec<(u64, Option<u64>)> {
        let seconds = |unix_ms: u64| unix_ms / 1000 - START_S;
        let hosts = self.availability().hosts;
        let down = hosts[index].down.iter();
        down.map(|down| (seconds(down.start_unix_ms), down.end_unix_ms.map(seconds)))
            .collect()
    }

    /// Starts members, lets them see one second without a leader, and runs until an outage would be recorded.
    pub(super) fn resume(&mut self, indexes: &[usize]) {
        self.start(indexes);
        self.observe();
        self.leader = None;
        self.run(1);
        self.elect(self.online()[0]);
        self.run(10);
    }
}
