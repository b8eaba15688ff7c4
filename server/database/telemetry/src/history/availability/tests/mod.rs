//! The rule in single scenarios, and against the truth under random faults.

mod site;

use kvorum_admin_api::{LeaderChange, LeaderChangeCause, explain};

use super::{Testimony, find_outages};
use site::{ALL, Site, at};

const CRASH: &str = "all members stopped at once, without a shutdown";
const UNKNOWN: &str = "no majority committed writes; the cause is unknown";
const NONE: [&str; 0] = [];

/// Explains the last election, for which the leader has reported `cause`.
fn last_change(site: &Site, cause: LeaderChangeCause) -> String {
    let mut change = LeaderChange {
        leader: "a".to_owned(),
        cause,
        ..LeaderChange::default()
    };

    let pause = site.recorded.last().expect("a pause");
    assert_eq!(pause.term, Some(site.term));
    pause.explain(&mut change);
    explain::explain_leader_change(&change)
}

#[test]
fn ordinary_day_writes_nothing() {
    let mut site = Site::new();
    site.disk_writes = 0;
    site.run(3000);

    assert_eq!(site.disk_writes, 0);
    assert_eq!(site.availability().summary(), "No outage in 59 min 59 s");
}

#[test]
fn blackout_starts_at_the_last_trace_of_any_member() {
    let mut site = Site::new();
    site.hosts[1].last_log_write = Some(at(590));
    // These files were copied after the crash.
    site.hosts[2].last_log_write = Some(at(640));
    site.kill(&ALL, 128);
    site.run(52);
    site.resume(&ALL);

    assert_eq!(
        site.outages(),
        [format!("Down for up to 1 min 3 s: {CRASH}")]
    );
    assert_eq!(
        last_change(&site, LeaderChangeCause::Started),
        format!("a became the leader: {CRASH}. No leader for up to 1 min 3 s.")
    );
    assert_eq!(site.downtime(2), [(590, Some(653))]);
}

#[test]
fn blackout_before_the_first_observation_of_some_members_is_recorded() {
    for seconds in [1, 30] {
        let mut site = Site::just_elected();
        site.kill(&ALL, 1);
        site.run(seconds);
        site.resume(&ALL);

        let expected = format!("Down for up to {} s: {CRASH}", seconds + 2);
        assert_eq!(site.outages(), [expected]);
    }
}

/// The bounds of gaps vary by a millisecond from query to query, so an outage's first moment can once seem to be a pause.
#[test]
fn recorded_brief_pause_hides_no_outage() {
    let mut site = Site::new();
    site.kill(&[1, 2], 100);
    site.run(20);

    let mut brief = site.pending().pop().expect("an ongoing outage");
    brief.is_brief = true;
    brief.end_unix_ms = brief.outage.start_unix_ms + 3;
    brief.outage.duration_ms = Some(3);
    brief.outage.is_ongoing = false;
    site.recorded.push(brief);
    site.resume(&[1, 2]);

    assert_eq!(
        site.outages(),
        ["Down for 21 s: no quorum, because b and c were unavailable"]
    );
}

#[test]
fn outage_is_recorded_from_five_seconds() {
    for seconds in 2..16 {
        let mut site = Site::new();
        site.kill(&[1, 2], 100);
        site.run(seconds - 1);
        site.resume(&[1, 2]);

        let outages = site.availability().outages;
        let recorded = Vec::from_iter(outages.iter().map(|outage| outage.duration_ms));
        let expected = Vec::from_iter((seconds >= 5).then_some(Some(1000 * seconds)));
        assert_eq!(recorded, expected);
    }
}

#[test]
fn lost_quorum_is_reported_while_it_lasts_and_keeps_its_cause_without_its_witness() {
    let mut site = Site::new();
    site.shut_down(&[1, 2]);
    site.run(119);
    assert_eq!(
        site.outages(),
        ["Down on this member for 1 min 59 s so far: no quorum, because b and c are unavailable"]
    );

    site.resume(&[1, 2]);
    let cause = "no quorum, because b and c were unavailable";
    assert_eq!(
        last_change(&site, LeaderChangeCause::Unknown),
        format!("a became the leader: {cause}. No leader for 2 min.")
    );
    assert!(site.downtime(0).is_empty());

    site.kill(&[0], 0);
    site.elect(1);
    site.run(100);
    assert_eq!(site.outages(), [format!("Down for 2 min: {cause}")]);
}

#[test]
fn cause_is_unknown_while_the_only_member_that_may_have_kept_running_is_away() {
    for (is_returning, cause) in [
        (true, "all members were shut down"),
        (false, "no quorum, because a and b were unavailable"),
    ] {
        let mut site = Site::new();
        site.shut_down(&ALL);
        site.run(29);
        site.resume(&[0, 1]);
        assert_eq!(site.outages(), [format!("Down for 30 s: {UNKNOWN}")]);

        if is_returning {
            site.start(&[2]);
        }
        site.run(60);
        assert_eq!(site.recorded.len(), 1);
        assert_eq!(site.outages(), [format!("Down for 30 s: {cause}")]);
    }
}

#[test]
fn recovery_of_one_member_does_not_turn_a_lost_quorum_into_a_shutdown() {
    let mut site = Site::new();
    site.kill(&[1, 2], 0);
    site.shut_down(&[0]);
    site.run(2);
    site.start(&[0]);
    site.run(25);
    site.shut_down(&[0]);
    site.run(2);

    site.removed = 2;
    site.resume(&[0]);
    let outage = "Down for 30 s: no quorum, because b and c were unavailable";
    assert_eq!(site.outages(), [outage]);
}

#[test]
fn removed_host_keeps_its_downtime() {
    let mut site = Site::new();
    site.kill(&[2], 0);
    site.run(30);
    site.removed = 1;
    site.run(5);

    let host = site.availability().hosts[2].clone();
    assert_eq!((host.name.as_str(), host.down.len()), ("c", 1));
    assert!(host.removed_unix_ms.is_some());
    assert_eq!(host.down[0].end_unix_ms, host.removed_unix_ms);

    site.run(60);
    site.shut_down(&[0, 1]);
    site.run(10);
    site.resume(&[0, 1]);
    assert_eq!(site.availability().hosts[2], host);
}

#[test]
fn freeze_of_all_members_is_an_outage_although_the_leader_then_dies() {
    let mut site = Site::new();
    site.set_frozen(&ALL, true);
    site.run(20);
    site.set_frozen(&ALL, false);
    site.observe();

    // The outdated views show a leader for one more second.
    site.run(1);
    site.kill(&[0], 0);
    site.run(1);
    site.elect(1);
    site.run(10);

    assert_eq!(
        site.outages(),
        ["Down for 22 s: no quorum, because b and c were unavailable"]
    );
}

#[test]
fn run_that_ends_before_its_first_observation_vouches_for_nothing() {
    let mut site = Site::new();
    site.kill(&[1, 2], 0);
    site.run(20);

    site.start(&[1]);
    site.hosts[1].last_log_write = Some(at(site.now_s));
    site.kill(&[1], 0);
    site.resume(&[1, 2]);

    assert_eq!(
        site.outages(),
        ["Down for up to 21 s: no quorum, because b and c were unavailable"]
    );
}

#[test]
fn rolling_restart_and_failovers_are_no_outage() {
    let mut site = Site::new();
    for index in ALL {
        site.shut_down(&[index]);
        site.elect((index + 1) % 3);
        site.run(30);
        site.start(&[index]);
        site.run(10);
    }
    assert_eq!(site.downtime(0), [(600, Some(631))]);

    // The last traces of these idle members overlap.
    site.run(200);
    for index in ALL {
        site.kill(&[index], 100);
        site.run(1);
        site.start(&[index]);
        site.elect((index + 1) % 3);
        site.run(1);
    }
    site.run(10);

    assert_eq!(site.outages(), NONE);
}

#[test]
fn working_periods_outlast_restarts_and_lack_the_outages() {
    let has_worked = |site: &Site, index: usize, seconds: u64| {
        let tracker = site.hosts[index].tracker.as_ref().expect("is running");
        let periods = tracker.record(site.moment(index)).working_periods();
        let time_ms = at(seconds).unsigned_ms();
        periods
            .iter()
            .any(|(start, end)| (*start..*end).contains(&time_ms))
    };

    let mut site = Site::new();
    site.shut_down(&[2]);
    site.run(100);
    site.start(&[2]);
    site.run(100);
    site.shut_down(&ALL);
    site.run(100);

    // The outage is not recorded yet.
    site.start(&ALL);
    assert!(!has_worked(&site, 0, 850) && !has_worked(&site, 0, 900));

    site.elect(0);
    site.run(100);
    for index in ALL {
        let worked = [300, 650, 750, 850, 950].map(|seconds| has_worked(&site, index, seconds));
        assert_eq!(worked, [true, true, true, false, true]);
    }
}

#[test]
fn member_that_is_cut_off_reports_no_outage_and_blames_no_one() {
    let mut site = Site::new();
    site.set_cut_off(&[2], true);
    site.run(60);
    site.set_cut_off(&[2], false);
    site.run(10);

    assert_eq!(site.outages(), NONE);
    assert!(site.downtime(0).is_empty());
    assert_eq!(site.downtime(2), [(600, Some(661))]);
}

#[test]
fn shutdown_is_exact_although_one_host_had_crashed_earlier() {
    let mut site = Site::new();
    site.kill(&[2], 0);
    site.run(1000);
    site.shut_down(&[1]);
    site.run(2);
    site.shut_down(&[0]);
    site.run(37);
    site.resume(&ALL);

    assert_eq!(
        site.outages(),
        ["Down for 40 s: all members were shut down"]
    );
    assert_eq!(site.downtime(2), [(600, Some(1640))]);
}

#[test]
fn outage_outlasts_a_power_failure_in_its_middle_and_one_after_its_end() {
    let mut site = Site::new();
    site.kill(&[1, 2], 0);
    site.run(100);
    site.kill(&[0], 0);
    site.run(20);
    site.start(&ALL);
    site.observe();
    site.elect(0);
    site.run(2);

    site.kill(&ALL, 0);
    site.run(9);
    site.resume(&ALL);

    assert_eq!(
        site.outages(),
        [
            "Down for up to 2 min: no quorum, because b and c were unavailable".to_owned(),
            format!("Down for up to 10 s: {CRASH}")
        ]
    );
}

#[test]
fn members_need_not_agree_on_the_time() {
    let mut site = Site::new();
    site.hosts[1].behind_s = 40;
    site.run(100);
    site.kill(&ALL, 0);
    site.run(52);
    site.resume(&ALL);

    assert_eq!(site.outages(), [format!("Down for up to 53 s: {CRASH}")]);
}

#[test]
fn duration_is_unknown_until_the_clocks_are_set() {
    let mut site = Site::new();
    site.kill(&ALL, 0);
    site.run(52);
    site.start(&ALL);
    site.hosts.iter_mut().for_each(|host| host.behind_s = 300);
    site.observe();
    site.elect(0);
    site.run(10);
    assert_eq!(site.recorded[0].outage.duration_ms, None);

    site.hosts.iter_mut().for_each(|host| host.behind_s = 0);
    let leader = site.hosts[0].tracker.as_ref().expect("it runs");
    let (term, end) = leader.resumption(site.moment(0)).expect("a recent start");
    let mut brief = site.recorded[0].clone();
    brief.is_brief = true;
    brief.correct_end(end);
    assert_eq!(brief.end_unix_ms, site.recorded[0].end_unix_ms);

    site.recorded[0].correct_end(end);
    site.run(10);

    assert_eq!(site.recorded[0].term, Some(term));
    assert_eq!(site.outages(), [format!("Down for up to 53 s: {CRASH}")]);
}

#[test]
fn outages_and_downtime_outlast_every_member_that_has_seen_them() {
    let mut site = Site::new();
    site.kill(&ALL, 0);
    site.run(52);
    site.resume(&ALL);
    let outages = site.outages();

    for index in ALL {
        site.kill(&[index], 0);
        site.elect((index + 1) % 3);
        site.run(50);
        site.hosts[index].slots.clear();
        site.start(&[index]);
        site.run(50);
    }

    assert_eq!((outages.len(), site.outages()), (1, outages));
    assert_eq!(site.downtime(0), [(600, Some(653)), (663, Some(714))]);
    assert_eq!(site.availability().since_unix_ms, at(1).unsigned_ms());
}

#[test]
fn elections_do_not_end_a_time_without_commits() {
    let mut site = Site::new();
    site.write(5, &ALL, &ALL);
    for leader in [1, 2, 0] {
        site.write(10, &ALL, &[]);
        site.elect(leader);
    }
    assert!(site.availability().outages[0].is_ongoing);
    site.write(10, &ALL, &ALL);

    assert_eq!(site.recorded.len(), 1);
    assert_eq!(site.outages(), [format!("Down for 30 s: {UNKNOWN}")]);
}

#[test]
fn leader_that_commits_nothing_outweighs_idle_followers() {
    let mut site = Site::new();
    site.write(30, &[0], &[]);
    site.write(10, &[0], &ALL);

    assert_eq!(site.outages(), [format!("Down for 30 s: {UNKNOWN}")]);
}

#[test]
fn writes_that_fail_on_one_follower_or_briefly_are_no_outage() {
    let mut site = Site::new();
    site.write(30, &ALL, &[0, 1]);
    site.write(1, &ALL, &[]);
    site.write(30, &[2], &[]);
    site.write(10, &ALL, &ALL);

    site.disk_writes = 0;
    for _ in 0..5 {
        site.write(3, &ALL, &[]);
        site.run(60);
    }

    assert_eq!(site.outages(), NONE);
    assert_eq!(site.disk_writes, 0);
}

#[test]
fn full_disks_are_one_outage_that_a_restart_does_not_erase() {
    let mut site = Site::new();
    site.hosts[2].writes.are_disks_full = true;
    for _ in 0..6 {
        site.write(1, &[2], &[]);
        site.run(9);
        assert!(matches!(&site.availability().outages[..], [outage] if outage.is_ongoing));
    }

    site.kill(&ALL, 0);
    site.hosts[2].writes.are_disks_full = false;
    site.run(4);
    site.resume(&ALL);

    assert_eq!(site.outages(), [format!("Down for 1 min 5 s: {UNKNOWN}")]);
}

#[test]
fn pauses_in_journals_before_0_6_0_keep_their_duration_and_cause() {
    let record = |name: &str, duration_ms: u64, cause: serde_json::Value| {
        let outage = serde_json::json!({
            "start_unix_ms": 100_000 - duration_ms, "duration_ms": duration_ms, "is_ongoing": false, "cause": cause,
        });
        let pause = serde_json::json!({
            "outage": outage, "end_unix_ms": 100_000, "term": 7, "is_brief": false, "was_stopped": false,
        });
        let record = serde_json::json!({
            "since_unix_ms": 1000, "now_unix_ms": 200_000, "gaps": [], "pauses": [pause], "hosts": [],
        });
        (
            name.to_owned(),
            serde_json::from_value(record).expect("a valid record"),
        )
    };
    let crash = serde_json::json!({"kind": "all_stopped", "was_shutdown": false});
    let lost = serde_json::json!({"kind": "no_quorum", "unreachable": ["b", "c"]});
    let testimony = Testimony {
        records: vec![
            record("a", 20_000, lost),
            record(
                "b",
                17_000,
                serde_json::json!({"kind": "no_quorum", "unreachable": []}),
            ),
            record("c", 50_000, crash),
        ],
        voters: 3,
        now: kvorum_types::Timestamp::from_unix_s(200),
    };

    let found = find_outages(&testimony, &[]).finished;

    let described = found
        .iter()
        .map(|pause| (pause.term, pause.outage.describe()));
    let expected = "Down for 20 s: no quorum, because b and c were unavailable";
    assert_eq!(Vec::from_iter(described), [(Some(7), expected.to_owned())]);
    assert!(find_outages(&testimony, &found).finished.is_empty());
}

/// Ends the fault of a host, or begins a random one.
fn toggle_fault(site: &mut Site, index: usize, random: &mut fastrand::Rng) {
    let host = &site.hosts[index];
    match (host.tracker.is_some(), host.offline_since_s, random.u8(..4)) {
        (false, ..) => site.start(&[index]),
        (true, Some(_), _) => site.set_frozen(&[index], false),
        (true, None, 0) => site.kill(&[index], 0),
        (true, None, 1) => site.shut_down(&[index]),
        (true, None, 2) => site.set_frozen(&[index], true),
        (true, None, _) => site.set_cut_off(&[index], true),
    }
    site.observe();
}

#[test]
fn record_agrees_with_the_truth_under_random_faults_and_never_changes() {
    for seed in 0..40 {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut site = Site::new();
        let mut truth: Vec<(u64, u64)> = Vec::new();

        for step in 0..30 {
            let is_healing = step == 29;
            let indexes = ALL
                .into_iter()
                .filter(|index| site.hosts[*index].offline_since_s.is_some());
            let toggled = if is_healing {
                indexes.collect()
            } else {
                vec![random.usize(..3)]
            };
            for index in toggled {
                toggle_fault(&mut site, index, &mut random);
            }

            let (online, start_s) = (site.online(), site.now_s);
            let has_quorum = online.len() >= 2;
            if has_quorum {
                site.elect(online[0]);
            }

            let earlier = site.recorded.clone();
            site.run(if is_healing { 70 } else { random.u64(6..20) });
            assert!(site.recorded.starts_with(&earlier), "seed {seed}");
            match truth.last_mut() {
                _ if has_quorum => {}
                Some(last) if last.1 == start_s => last.1 = site.now_s,
                _ => truth.push((start_s, site.now_s)),
            }
        }

        let periods = site
            .recorded
            .iter()
            .map(|pause| (pause.outage.start_unix_ms, pause.end_unix_ms));
        let mut periods = Vec::from_iter(periods);
        periods.sort_unstable();
        let unix_ms = |seconds| at(seconds).unsigned_ms();
        let expected = truth
            .iter()
            .map(|(start, end)| (unix_ms(*start), unix_ms(*end)));
        assert_eq!(periods, Vec::from_iter(expected), "seed {seed}");
    }
}
