use kvorum_admin_api::recovery::RecoveryAction::{self, Recover, Restore, Wait};
use kvorum_admin_api::recovery::{LogStatus, RecoveryPlan};
use kvorum_admin_api::{BackupReport, ClusterId, MemberId, MemberStatus};
use kvorum_types::Timestamp;

use super::cluster_view::{ClusterView, Participant};
use super::plan::plan;
use crate::process::host::{Launch, Supervisor};
use crate::queries::recovery::RecoveryReport;

const HOUR_MS: u64 = 3_600_000;

fn lost(name: &str, since_ms: u64) -> Participant {
    let status = MemberStatus {
        id: MemberId(name.bytes().fold(0, |id, byte| id << 8 | u64::from(byte))),
        name: name.into(),
        unreachable_since_unix_ms: Some(since_ms),
        ..MemberStatus::default()
    };
    Participant {
        status,
        report: None,
    }
}

/// Returns a packaged service whose revision equals its last index.
fn alive(name: &str, last_term: u64, last_index: u64) -> Participant {
    let mut member = lost(name, 0);
    member.status.unreachable_since_unix_ms = None;
    member.report = Some(RecoveryReport {
        log: LogStatus {
            last_term,
            last_index,
            commit_index: last_index,
            revision: last_index.cast_signed(),
        },
        launch: Launch {
            supervisor: Supervisor::Systemd {
                unit: "kvorum.service".into(),
                is_user_unit: false,
            },
            program: "kvorum".into(),
            user: "kvorum".into(),
            data_dir: "/my data".into(),
            setting_flags: Some(vec![format!("--name={name}")]),
            ..Launch::default()
        },
        ..RecoveryReport::default()
    });
    member
}

fn with(mut member: Participant, change: impl FnOnce(&mut RecoveryReport)) -> Participant {
    change(member.report.as_mut().expect("a survivor"));
    member
}

fn with_backup(member: Participant, archived_revision: i64) -> Participant {
    with(member, |report| {
        report.backup = Some(BackupReport {
            archived_revision,
            ..BackupReport::default()
        });
    })
}

fn plan_for(members: Vec<Participant>) -> RecoveryPlan {
    plan(&ClusterView {
        cluster_id: ClusterId(0xc1),
        now: Timestamp::from_unsigned_ms(HOUR_MS),
        has_ca: true,
        is_declared: false,
        backup_target: None,
        remaining_steps: None,
        members,
    })
}

#[test]
fn recommends_the_action_that_loses_least() {
    let recommended = |a, c_since_ms| -> Option<RecoveryAction> {
        let plan = plan_for(vec![a, lost("b", 0), lost("c", c_since_ms)]);
        plan.options.first().map(|option| option.action)
    };
    let a = || alive("a", 2, 50);
    let corrupt = || with(a(), |report| report.is_corrupt = true);

    assert_eq!(recommended(a(), HOUR_MS - 1000), Some(Wait));
    assert_eq!(recommended(a(), 0), Some(Recover));
    assert_eq!(recommended(with_backup(a(), 50), 0), Some(Recover));
    assert_eq!(recommended(with_backup(a(), 51), 0), Some(Restore));
    assert_eq!(recommended(with_backup(corrupt(), 9), 0), Some(Restore));
    assert_eq!(recommended(corrupt(), 0), Some(Wait));
    assert_eq!(
        recommended(with(a(), |report| report.has_leader = true), 0),
        Some(Wait)
    );

    let electing = plan_for(vec![a(), alive("b", 2, 50), lost("c", 0)]);
    assert!(electing.options.is_empty(), "{electing:?}");
}

#[test]
fn leader_does_not_hide_a_quorum_lost_to_a_stalled_disk() {
    let led = |name, last_index| {
        with(alive(name, 2, last_index), |report| {
            report.has_leader = true
        })
    };
    let mut stalled = led("b", 60);
    stalled.status.is_disk_stalled = true;
    stalled.status.unreachable_since_unix_ms = Some(HOUR_MS - 20_000);

    let text = plan_for(vec![led("a", 50), stalled, lost("c", 0)]).to_text();

    for part in [
        "Quorum lost: 1 of 3 voters online",
        "disk stalled",
        "== Wait for b and c (recommended)",
        "On b: The member runs, but its disk",
        "== Recover from a",
        "Any writes that reached only b and c",
    ] {
        assert!(text.contains(part), "{part}\n{text}");
    }
}

#[test]
fn recovers_from_highest_term_and_avoids_arbiter() {
    let text = |arbiter_term, others: &[&str]| {
        let mut arbiter = alive("z", arbiter_term, 40);
        arbiter.status.is_arbiter = true;
        let mut members = vec![
            alive("a", 2, if arbiter_term > 2 { 50 } else { 40 }),
            arbiter,
        ];
        members.extend(others.iter().map(|name| lost(name, 0)));
        plan_for(members).to_text()
    };

    let equal = text(2, &["b", "c"]);
    for part in [
        "Recover from a (recommended)",
        "Loses: No acknowledged write",
        "sudo systemctl stop kvorum.service",
        "sudo -u kvorum kvorum recover force-single --data-dir '/my data' --other-survivors 40.2\n",
        "token create --role arbiter",
        "sudo -u kvorum kvorum join TOKEN --replace-files --name=z\n",
    ] {
        assert!(equal.contains(part), "{part}\n{equal}");
    }

    let ahead = text(3, &["b", "c", "d"]);
    for part in [
        "Recover from z (recommended)",
        "This arbiter becomes a member",
        "Loses: Any writes that reached only b, c and d",
    ] {
        assert!(ahead.contains(part), "{part}\n{ahead}");
    }
}

#[test]
fn offers_no_recovery_while_a_running_host_rejects_this_one() {
    for (is_untrusted, has_other_secret) in [(true, true), (true, false), (false, true)] {
        let mut rejecting = lost("b", 0);
        rejecting.status.is_untrusted = is_untrusted;
        rejecting.status.has_other_secret = has_other_secret;
        let spare = with_backup(alive("a", 2, 50), 40);

        let plan = plan_for(vec![spare, rejecting, lost("c", 0)]);
        let actions: Vec<_> = plan.options.iter().map(|option| option.action).collect();
        let text = plan.to_text();
        assert_eq!(actions, [Wait], "{text}");
        assert!(!text.contains("recover from a"), "{text}");
        assert_eq!(
            text.contains("certificate is rejected"),
            is_untrusted,
            "{text}"
        );
        assert_eq!(
            text.contains("secret of b differs"),
            has_other_secret,
            "{text}"
        );
    }
}

#[test]
fn declared_hosts_join_without_tokens() {
    let cluster = ClusterView {
        has_ca: true,
        is_declared: true,
        members: vec![alive("a", 2, 50), lost("b", 0), lost("c", 0)],
        ..ClusterView::default()
    };
    let text = plan(&cluster).to_text();
    assert!(
        text.contains("joins by itself") && !text.contains("token"),
        "{text}"
    );
}

#[test]
fn working_cluster_names_what_remains_of_a_recovery() {
    let cluster = ClusterView {
        remaining_steps: Some("Add the other hosts.".to_owned()),
        members: vec![with(alive("a", 2, 50), |report| report.has_leader = true)],
        ..ClusterView::default()
    };

    let plan = plan(&cluster);

    assert!(
        plan.title.ends_with("recovery is incomplete"),
        "{}",
        plan.title
    );
    assert_eq!(plan.advice, "Add the other hosts.");
}
