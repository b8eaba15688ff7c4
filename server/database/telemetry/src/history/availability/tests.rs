//! Three members `a`, `b` and `c` with simulated clocks. They keep only their slots across a restart.

use std::time::Duration;

use kvorum_admin_api::availability::{Availability, Outage};
use kvorum_admin_api::{LeaderChange, LeaderChangeCause, explain};
use kvorum_storage::SlotData;
use kvorum_types::Timestamp;

use super::{
    AvailabilityRecord, ClusterView, Election, HostView, Moment, PreviousRun, Tracker, WriteCounts,
    lasting_pauses, merge_availability, merge_pauses,
};

const START_S: u64 = 1_800_000_000;
const NAMES: [&str; 3] = ["a", "b", "c"];
const ALL: [usize; 3] = [0, 1, 2];

#[derive(Default)]
struct Host {
    tracker: Option<Tracker>,
    slots: Vec<SlotData>,
    started_s: u64,
    /// Time at which the others lost it.
    offline_since_s: Option<u64>,
    /// Time of its last trace on disk.
    saved_s: u64,
    last_log_write: Option<Timestamp>,
    /// Seconds by which its own clock is ahead of the cluster time.
    ahead_s: u32,
    writes: WriteCounts,
}

#[derive(Default)]
struct Site {
    hosts: [Host; 3],
    now_s: u64,
    /// Seconds by which all clocks are behind.
    clock_error_s: u64,
    term: u64,
    leader: Option<usize>,
    /// The leaders of all terms so far.
    leaders: Vec<usize>,
    writes: usize,
    /// Seconds by which the members have lengthened their election timeout of one second.
    added_timeout_s: u64,
}

fn at(seconds: u64) -> Timestamp {
    Timestamp::from_unsigned_s(START_S + seconds)
}

impl Site {
    /// Returns a site that `a` has led for 600 s.
    fn new() -> Self {
        let mut site = Self::default();
        site.start(&ALL);
        site.elect(0, None);
        site.run(600);
        site
    }

    fn moment(&self, index: usize) -> Moment {
        Moment {
            uptime: Duration::from_secs(self.now_s - self.hosts[index].started_s),
            time: at(self.now_s) - Duration::from_secs(self.clock_error_s),
            is_time_known: true,
            clock_offset_ms: -1000 * i64::from(self.hosts[index].ahead_s),
        }
    }

    /// Updates the tracker of a member, if it runs, and saves its changes.
    fn update(&mut self, index: usize, update: impl FnOnce(&mut Tracker, Moment)) {
        let now = self.moment(index);
        let host = &mut self.hosts[index];
        let Some(tracker) = &mut host.tracker else {
            return;
        };

        update(tracker, now);
        if let Some(slots) = tracker.take_changes() {
            host.slots = slots;
            self.writes += 1;
        }
    }

    fn start(&mut self, indexes: &[usize]) {
        for index in indexes {
            let host = &mut self.hosts[*index];
            let previous = PreviousRun {
                term: 0,
                last_sample: at(host.saved_s + u64::from(host.ahead_s)),
                last_log_write: host.last_log_write,
            };
            host.tracker = Some(Tracker::open(&host.slots, previous));
            host.started_s = self.now_s;
            host.offline_since_s = None;
        }
    }

    /// Kills members that have saved their history `unsaved_s` seconds ago.
    fn kill(&mut self, indexes: &[usize], unsaved_s: u64) {
        for index in indexes {
            let host = &mut self.hosts[*index];
            host.tracker = None;
            host.saved_s = self.now_s - unsaved_s;
            host.offline_since_s = Some(self.now_s);
        }
    }

    fn shut_down(&mut self, index: usize) {
        self.update(index, Tracker::record_shutdown);
        self.kill(&[index], 0);
    }

    /// Elects a leader that has not heard from its predecessor for `leaderless_s`, or never.
    fn elect(&mut self, leader: usize, leaderless_s: Option<u64>) {
        self.term += 1;
        let has_cause = leaderless_s.is_some() && self.leader != Some(leader);
        self.leader = Some(leader);
        self.leaders.push(leader);

        for index in ALL {
            if self.hosts[index].offline_since_s.is_none() {
                self.report(index, 0, leaderless_s, has_cause);
            }
        }
    }

    /// Reports the last election to a member.
    fn report(&mut self, index: usize, age_s: u64, leaderless_s: Option<u64>, has_cause: bool) {
        let election = Election {
            term: self.term,
            age: Duration::from_secs(age_s),
            leaderless: leaderless_s.map(Duration::from_secs),
            has_cause,
            succeeds_self: self.leaders.iter().nth_back(1) == Some(&index),
        };
        self.update(index, |tracker, now| {
            tracker.record_election(election, now);
        });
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
            election_timeout: Duration::from_secs(1 + self.added_timeout_s),
            hosts: ALL.map(host).into(),
            writes: self.hosts[own].writes,
        }
    }

    fn run(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.now_s += 1;
            for index in ALL {
                let view = self.view(index);
                self.update(index, |tracker, now| tracker.observe(&view, now));
            }
        }
    }

    /// Runs while clients write through the members `through`, and the members `applying` apply writes.
    fn write(&mut self, seconds: u64, through: &[usize], applying: &[usize]) {
        for _ in 0..seconds {
            for (index, host) in self.hosts.iter_mut().enumerate() {
                host.writes.started += u64::from(through.contains(&index));
                host.writes.ended = host.writes.started;
                host.writes.applied += u64::from(applying.contains(&index));
            }
            self.run(1);
        }
    }

    /// Lets each member copy the outages of the others, starting with the first.
    fn exchange(&mut self) {
        for index in ALL {
            let pauses = lasting_pauses(&self.records(), self.leader == Some(index));
            self.update(index, |tracker, _| tracker.adopt(pauses));
        }
    }

    /// Cuts the power for this long, `unsaved_s` seconds after the members have saved their history.
    fn black_out(&mut self, seconds: u64, unsaved_s: u64) {
        self.kill(&ALL, unsaved_s);
        self.run(seconds);
        self.start(&ALL);
    }

    fn records(&self) -> Vec<AvailabilityRecord> {
        let record = |index: usize| {
            let tracker = self.hosts[index].tracker.as_ref();
            tracker.map(|tracker| tracker.record(self.moment(index)))
        };
        ALL.into_iter().filter_map(record).collect()
    }

    fn availability(&self) -> Availability {
        let names = NAMES.map(str::to_owned);
        merge_availability(&self.records(), &names, at(self.now_s)).expect("it has worked")
    }

    fn outages(&self) -> Vec<String> {
        let outages = self.availability().outages;
        outages.iter().map(Outage::describe).collect()
    }

    /// Returns the start and the end of each downtime of a host, in seconds since the start.
    fn downtime(&self, index: usize) -> Vec<(u64, Option<u64>)> {
        let seconds = |unix_ms: u64| unix_ms / 1000 - START_S;
        let hosts = self.availability().hosts;
        let down = hosts[index].down.iter();
        down.map(|down| (seconds(down.start_unix_ms), down.end_unix_ms.map(seconds)))
            .collect()
    }

    /// Explains the last election, for which the leader has reported `cause`.
    fn last_change(&self, cause: LeaderChangeCause) -> String {
        let mut change = LeaderChange {
            leader: "a".to_owned(),
            cause,
            ..LeaderChange::default()
        };
        let pauses = merge_pauses(&self.records());
        pauses.last().expect("a pause").explain(&mut change);
        explain::explain_leader_change(&change)
    }
}

#[test]
fn ordinary_day_writes_nothing() {
    let mut site = Site::new();
    site.writes = 0;
    site.run(3000);

    assert_eq!(site.writes, 0);
    assert_eq!(site.availability().summary(), "No outage in 59 min 59 s");
}

#[test]
fn blackout_starts_at_the_last_trace_of_any_member() {
    let mut site = Site::new();
    site.hosts[1].last_log_write = Some(at(590));
    // These files were copied after the crash.
    site.hosts[2].last_log_write = Some(at(640));
    site.black_out(53, 128);
    site.elect(0, None);
    site.run(10);

    let cause = "all members stopped at once, without a shutdown";
    assert_eq!(
        site.outages(),
        [format!("Down for up to 1 min 3 s: {cause}")]
    );
    assert_eq!(
        site.last_change(LeaderChangeCause::Started),
        format!("a became the leader: {cause}. No leader for up to 1 min 3 s.")
    );
    assert_eq!(site.downtime(2), [(590, Some(653))]);
}

#[test]
fn outage_is_recorded_from_five_seconds_with_any_election_timeout() {
    for added_timeout_s in 0..5 {
        for seconds in 2..16 {
            let mut site = Site::new();
            site.added_timeout_s = added_timeout_s;
            site.kill(&[1, 2], 0);
            site.run(seconds);
            site.start(&[1, 2]);
            site.elect(0, Some(seconds - 1));
            site.run(10);

            let outages = site.availability().outages;
            let recorded = Vec::from_iter(outages.iter().map(|outage| outage.duration_ms));
            let expected = Vec::from_iter((seconds >= 5).then_some(Some(1000 * seconds)));
            assert_eq!(recorded, expected, "{added_timeout_s} s were added");
        }
    }
}

#[test]
fn lost_quorum_is_reported_while_it_lasts_and_after_restarts() {
    // The survivor is reelected, or a member that has just started wins.
    for (leader, leaderless_s) in [(0, Some(117)), (1, None)] {
        let mut site = Site::new();
        site.kill(&[1, 2], 100);
        site.run(120);
        assert_eq!(
            site.outages(),
            ["Down for 2 min so far: no quorum, because b and c are unavailable"]
        );
        assert_eq!(site.downtime(1), [(600, None)]);

        site.start(&[1, 2]);
        site.elect(leader, leaderless_s);
        site.run(10);
        site.kill(&[0], 0);
        site.start(&[0]);

        let cause = "no quorum, because b and c were unavailable";
        assert_eq!(site.outages(), [format!("Down for 2 min: {cause}")]);
        assert_eq!(
            site.last_change(LeaderChangeCause::Unknown),
            format!("a became the leader: {cause}. No leader for 2 min.")
        );
        assert!(site.downtime(0).is_empty());
    }
}

#[test]
fn rolling_restart_and_failover_are_no_outage() {
    let mut site = Site::new();
    for index in ALL {
        site.elect((index + 1) % 3, Some(0));
        site.shut_down(index);
        site.run(30);
        site.start(&[index]);
        site.report(index, 30, Some(0), true);
        site.run(10);
    }

    // The crashed leader misses the election.
    site.kill(&[0], 100);
    site.leader = None;
    site.run(2);
    site.elect(1, Some(2));
    site.run(60);
    site.start(&[0]);
    site.report(0, 60, Some(2), true);
    site.run(10);

    assert!(site.outages().is_empty(), "{:?}", site.outages());
    assert_eq!(site.downtime(0), [(600, Some(631)), (722, Some(783))]);
}

#[test]
fn leader_that_restarts_at_once_is_no_blackout() {
    let mut site = Site::new();
    site.kill(&[0], 100);
    site.leader = None;
    site.run(1);
    site.start(&[0]);
    site.elect(0, None);

    assert!(site.outages().is_empty(), "{:?}", site.outages());
}

#[test]
fn member_that_is_cut_off_reports_no_outage_and_blames_no_one() {
    let mut site = Site::new();
    site.hosts[2].offline_since_s = Some(site.now_s);
    site.run(60);
    assert!(site.outages().is_empty(), "{:?}", site.outages());

    site.hosts[2].offline_since_s = None;
    site.run(10);
    assert!(site.outages().is_empty(), "{:?}", site.outages());
    assert!(site.downtime(0).is_empty());
    assert_eq!(site.downtime(2), [(600, Some(661))]);
}

#[test]
fn short_loss_of_quorum_is_no_outage_although_the_survivor_was_cut_off() {
    for (stopped_s, outages) in [(2, 0), (8, 1)] {
        let mut site = Site::new();
        site.hosts[2].offline_since_s = Some(site.now_s);
        site.run(60);

        site.kill(&[0, 1], 0);
        site.leader = None;
        site.run(stopped_s);
        site.start(&[0, 1]);
        site.hosts[2].offline_since_s = None;
        site.elect(0, None);

        assert_eq!(site.outages().len(), outages, "{:?}", site.outages());
    }
}

#[test]
fn shutdown_is_exact_although_one_host_had_crashed_earlier() {
    let mut site = Site::new();
    site.kill(&[2], 0);
    site.run(1000);
    site.shut_down(1);
    site.run(2);
    site.shut_down(0);
    site.run(38);
    site.start(&ALL);
    site.elect(0, None);

    assert_eq!(
        site.outages(),
        ["Down for 40 s: all members were shut down"]
    );
    assert_eq!(site.downtime(2), [(600, Some(1640))]);
}

#[test]
fn leader_that_outlasts_its_quorum_records_the_outage() {
    let mut site = Site::new();
    for index in [1, 2] {
        site.hosts[index].offline_since_s = Some(site.now_s);
    }
    site.run(30);
    for index in [1, 2] {
        site.hosts[index].offline_since_s = None;
    }
    site.run(10);

    assert_eq!(
        site.outages(),
        ["Down for 32 s: no quorum, because b and c were unavailable"]
    );
}

#[test]
fn leader_records_the_outage_that_its_frozen_successor_has_missed() {
    let mut site = Site::new();
    let frozen = [1, 2].map(|index| site.hosts[index].tracker.take());
    site.kill(&[1, 2], 0);
    site.run(20);

    for (host, tracker) in site.hosts[1..].iter_mut().zip(frozen) {
        host.tracker = tracker;
        host.offline_since_s = None;
    }
    site.elect(1, Some(1));

    assert_eq!(
        site.outages(),
        ["Down for 20 s: no quorum, because b and c were unavailable"]
    );
}

#[test]
fn leader_that_learns_late_of_its_successor_reports_no_outage() {
    for is_frozen in [false, true] {
        let mut site = Site::new();
        let frozen = site.hosts[0].tracker.take_if(|_| is_frozen);
        site.hosts[0].offline_since_s = Some(site.now_s);
        site.run(2);
        site.elect(1, Some(2));
        site.run(60);

        site.hosts[0].offline_since_s = None;
        if is_frozen {
            site.hosts[0].tracker = frozen;
            site.run(1);
        }
        // A report that has waited in the socket of a frozen member seems to be new. Otherwise, the clocks have drifted.
        site.report(0, if is_frozen { 0 } else { 54 }, Some(2), true);

        assert_eq!(site.outages(), [""; 0]);
    }
}

#[test]
fn duration_is_unknown_until_the_clocks_are_set() {
    let mut site = Site::new();
    site.black_out(53, 0);
    site.clock_error_s = 300;
    site.elect(0, None);
    site.run(10);
    assert_eq!(site.availability().outages[0].duration_ms, None);

    site.clock_error_s = 0;
    site.run(1);
    assert_eq!(site.availability().outages[0].duration_ms, Some(53_000));
}

#[test]
fn swapped_host_keeps_its_downtime() {
    let mut site = Site::new();
    for is_swapped in [false, false, true] {
        site.kill(&[2], 0);
        site.run(50);
        if is_swapped {
            site.hosts[2].slots.clear();
        }
        site.start(&[2]);
        site.report(2, site.now_s, None, false);
        site.run(50);
    }

    assert_eq!(
        site.downtime(2),
        [(600, Some(651)), (700, Some(751)), (800, Some(851))]
    );
    assert_eq!(
        site.availability().hosts[2].since_unix_ms,
        at(1).unsigned_ms()
    );
    assert!(site.outages().is_empty(), "{:?}", site.outages());
}

#[test]
fn full_journal_shortens_the_period() {
    let mut site = Site::new();
    for _ in 0..100 {
        site.black_out(10, 0);
        site.elect(0, None);
        site.run(10);
    }

    let availability = site.availability();
    assert_eq!(availability.outages.len(), 96);
    assert_eq!(availability.since_unix_ms, at(680).unsigned_ms());
}

#[test]
fn clock_that_is_ahead_does_not_shorten_a_blackout() {
    let mut site = Site::new();
    site.hosts[1].ahead_s = 40;
    site.run(100);
    site.hosts[1].last_log_write = Some(at(740));
    site.black_out(53, 0);
    site.elect(0, None);
    site.run(10);

    assert_eq!(site.availability().outages[0].duration_ms, Some(53_000));
}

#[test]
fn elections_do_not_end_a_time_without_commits_and_every_member_keeps_it() {
    let mut site = Site::new();
    site.write(5, &ALL, &ALL);
    for leader in [1, 2, 0] {
        site.write(10, &ALL, &[]);
        site.elect(leader, Some(1));
    }
    assert!(site.availability().outages[0].is_ongoing);
    site.write(5, &ALL, &ALL);
    let expected = ["Down for 30 s: no majority committed writes"];
    assert_eq!(site.outages(), expected);

    site.exchange();
    site.exchange();
    assert_eq!(site.outages(), expected);
    site.kill(&ALL, 0);
    site.start(&[2]);

    assert_eq!(site.outages(), expected);
}

/// A leader that commits nothing is elected again and again, which ends each pause before it can count as an outage.
#[test]
fn time_without_commits_names_the_voters_that_were_offline() {
    let mut site = Site::new();
    site.write(5, &ALL, &ALL);
    site.kill(&[2], 0);
    site.hosts[1].offline_since_s = Some(site.now_s);
    for _ in 0..10 {
        site.write(3, &[0], &[]);
        site.term += 1;
        site.report(0, 0, Some(1), true);
        site.exchange();
    }
    site.hosts[1].offline_since_s = None;
    site.write(10, &[0], &[0, 1]);
    site.exchange();

    let expected = ["Down for 29 s: no quorum, because b and c were unavailable"];
    assert_eq!(site.outages(), expected);
    site.kill(&[0, 1], 0);
    site.start(&[0]);
    assert_eq!(site.outages(), expected);
}

#[test]
fn writes_that_fail_on_one_member_or_briefly_are_no_outage() {
    let mut site = Site::new();
    let saved = site.writes;

    site.write(30, &ALL, &[0, 1]);
    site.write(1, &ALL, &[]);
    site.write(30, &[2], &[]);
    site.write(1, &ALL, &ALL);
    for _ in 0..5 {
        site.write(3, &ALL, &[]);
        site.run(60);
    }
    site.exchange();

    assert_eq!(site.outages(), [""; 0]);
    assert_eq!(site.writes, saved);
}

#[test]
fn full_disks_are_one_outage_that_a_restart_does_not_erase() {
    let mut site = Site::new();
    site.hosts[2].writes.are_disks_full = true;
    for _ in 0..6 {
        site.write(1, &[2], &[]);
        site.run(9);
        site.exchange();
        assert!(matches!(&site.availability().outages[..], [outage] if outage.is_ongoing));
    }

    site.kill(&ALL, 0);
    site.start(&[1]);

    assert!(
        matches!(&site.availability().outages[..], [outage] if outage.duration_ms == Some(59_500))
    );
}

#[test]
fn swapped_host_copies_an_earlier_blackout() {
    let mut site = Site::new();
    site.black_out(53, 0);
    site.elect(0, None);
    site.run(10);
    let expected = site.outages();
    assert_eq!(expected.len(), 1);

    site.hosts[2].slots.clear();
    site.start(&[2]);
    site.report(2, 0, None, false);
    site.run(5);
    site.exchange();
    site.kill(&[0, 1], 0);

    assert_eq!(site.outages(), expected);
}
