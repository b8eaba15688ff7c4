//! An alert about a member that is not online states what was observed.

use super::*;

#[test]
fn failed_authentication_is_named_as_the_cause() {
    let mut cluster = Cluster::new();
    cluster.set_reachable(1, false);
    cluster.overview.members[1].has_other_secret = true;
    cluster.evaluate();
    cluster.evaluate();
    let detail = &cluster.check(CheckName::MemberDown).detail;
    assert!(detail.contains("secret of b differs"), "{detail}");

    cluster.set_reachable(2, false);
    cluster.overview.members[2].is_untrusted = true;
    cluster.evaluate();
    cluster.evaluate();
    let detail = &cluster.check(CheckName::Quorum).detail;
    assert!(detail.contains("Connections to c fail"), "{detail}");
}

#[test]
fn outdated_release_is_named_as_the_cause() {
    let mut cluster = Cluster::new();
    for member in [1, 2] {
        cluster.set_reachable(member, false);
        cluster.overview.members[member].version = Some("0.5.0".into());
    }
    cluster.evaluate();
    cluster.evaluate();

    let detail = &cluster.check(CheckName::Quorum).detail;
    assert!(detail.contains("release of b and c is too old"), "{detail}");
    assert!(detail.contains("all members to 0.6.0 first"), "{detail}");
}

#[test]
fn stalled_disk_or_missing_link_lowers_the_tolerance() {
    let mut cluster = Cluster::new();
    cluster.evaluate();
    cluster.reports[1].unreachable = vec![id("c")];
    assert_eq!(cluster.evaluate(), ["Link down"]);
    assert_eq!(
        describe_tolerance(&cluster.overview),
        "3 of 3 voters online; no failure is tolerated."
    );

    cluster.reports[1].unreachable.clear();
    cluster.set_reachable(2, false);
    cluster.overview.members[2].is_disk_stalled = true;
    assert!(cluster.evaluate().contains(&"Disk stalled".to_owned()));
    assert_eq!(
        describe_tolerance(&cluster.overview),
        "2 of 3 voters online; no failure is tolerated."
    );
}

#[test]
fn broken_link_to_the_leader_is_the_same_alert_on_every_member() {
    let seen_by = |own: usize| {
        let mut cluster = Cluster::new();
        cluster.evaluate();

        // The link between `a` and `c` fails.
        cluster.reports[0].unreachable = vec![id("c")];
        cluster.reports[2].unreachable = vec![id("a")];
        let overview = &mut cluster.overview;
        overview.members[own].is_self = true;
        overview.members[1].leader_id = Some(id("a"));
        overview.members[2].is_cut_off = own == 1;
        let offline = if own == 2 { 0 } else { 2 };
        overview.members[offline].unreachable_since_unix_ms = Some(overview.now.unix_ms);
        overview.raft.leader_id.take_if(|_| own == 2);
        cluster
    };

    assert_eq!(seen_by(0).evaluate(), ["Link down"]);
    assert_eq!(seen_by(1).evaluate(), ["Link down"]);

    let mut cut_off = seen_by(2);
    assert_eq!(cut_off.evaluate(), ["No leader", "Link down"]);
    let leader = &cut_off.overview.members[0];
    assert!(!kvorum_admin_api::health::may_need_replacement(
        &cut_off.overview,
        leader
    ));

    let detail = &cut_off.check(CheckName::NoLeader).detail;
    assert!(detail.contains("with a, which b follows"), "{detail}");
}

#[test]
fn report_from_before_a_failure_is_no_sign_of_life() {
    let mut cluster = Cluster::new();
    cluster.run(60);
    cluster.set_reachable(2, false);
    cluster.reports[1].unreachable.clear();

    cluster.run(10);
    assert_eq!(cluster.check(CheckName::MemberDown).title, "Member down");
}

#[test]
fn lack_of_space_is_not_called_a_stall() {
    let fill_disk = |cluster: &mut Cluster| {
        cluster.set_reachable(2, false);
        cluster.overview.members[2].is_disk_stalled = true;
    };

    let mut voter = Cluster::new();
    fill_disk(&mut voter);
    voter.overview.members[2].is_disk_full = true;
    assert_eq!(voter.evaluate(), ["Disk full"]);

    // The member has not reported that its disk is full, but the leader has the error.
    let mut joining = Cluster::new();
    joining.swap_c();
    joining.reports[0].transfers = transfer(3);
    fill_disk(&mut joining);
    assert_eq!(joining.run(1), "Join failing");
    let detail = &joining.check(CheckName::MemberDown).detail;
    assert!(detail.contains("No space left on device"), "{detail}");
}
