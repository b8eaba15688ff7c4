//! The upgrade loop against a simulated cluster.

use std::cell::{Cell, RefCell};
use std::pin::pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use super::*;
use crate::{MemberId, MemberRole};

const UPGRADE: RollingUpgrade = RollingUpgrade {
    allow_downtime: false,
    back_up: true,
    timeout: Duration::from_secs(60),
};

/// Members `0`, `1`, ... with a new binary installed; `0` is the leader. A restart takes one poll.
#[derive(Default)]
struct Cluster {
    members: RefCell<Vec<UpgradeMember>>,
    seconds: Cell<u64>,
    /// Names of the restarted members, and `backup`, in order.
    history: RefCell<Vec<String>>,
    /// Member that does not come back after its restart.
    crashes: Cell<Option<MemberId>>,
    backup_fails: bool,
    /// Length of the history at which the user pauses.
    pause_at: Cell<Option<usize>>,
}

impl Cluster {
    fn of(voters: usize) -> Self {
        let member = |index: usize| UpgradeMember {
            id: MemberId(index as u64),
            name: index.to_string(),
            role: if index == 0 {
                MemberRole::Leader
            } else {
                MemberRole::Follower
            },
            peer_urls: Vec::new(),
            version: None,
            binary: BinaryState::Replaced {
                version: "2".to_owned(),
            },
            is_healthy: true,
            settings_error: None,
        };
        Self {
            members: RefCell::new((0..voters).map(member).collect()),
            ..Self::default()
        }
    }

    fn run(&self, upgrade: RollingUpgrade) -> Result<UpgradeOutcome, UpgradeError> {
        match pin!(upgrade.run(self)).poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(result) => result.map(|(outcome, _)| outcome),
            Poll::Pending => panic!("the simulated cluster never waits"),
        }
    }

    fn take_history(&self) -> String {
        self.history.take().join(" ")
    }
}

impl UpgradeClient for Cluster {
    async fn plan(&self) -> Result<UpgradePlan, String> {
        Ok(UpgradePlan::new(self.members.borrow().clone()))
    }

    async fn restart(&self, request: RestartMemberRequest) -> Result<(), String> {
        for member in self.members.borrow_mut().iter_mut() {
            assert!(member.is_healthy, "{} is still down", member.name);
            if member.id == request.member_id {
                member.is_healthy = false;
                member.binary = BinaryState::Unknown;
            }
        }
        self.history
            .borrow_mut()
            .push(request.member_id.to_string());
        Ok(())
    }

    async fn back_up(&self) -> Result<String, String> {
        if self.backup_fails {
            return Err("disk full".to_owned());
        }
        self.history.borrow_mut().push("backup".to_owned());
        Ok(String::new())
    }

    async fn next_poll(&self) {
        self.seconds.set(self.seconds.get() + 1);
        for member in self.members.borrow_mut().iter_mut() {
            if !member.is_healthy && self.crashes.get() != Some(member.id) {
                member.is_healthy = true;
                member.binary = BinaryState::Current;
            }
        }
    }

    fn elapsed(&self) -> Duration {
        Duration::from_secs(self.seconds.get())
    }

    fn report(&self, _: &str) {}

    fn should_continue(&self) -> bool {
        self.pause_at.get() != Some(self.history.borrow().len())
    }
}

#[test]
fn stops_at_the_first_failure_and_resumes() {
    let cluster = Cluster::of(5);
    cluster.crashes.set(Some(MemberId(2)));
    let stopped = cluster.run(UPGRADE);
    assert!(
        matches!(&stopped, Err(UpgradeError::Stopped { member, .. }) if member == "2"),
        "{stopped:?}"
    );
    assert_eq!(cluster.take_history(), "backup 1 2");

    let blocked = cluster.run(UPGRADE);
    assert!(
        matches!(blocked, Err(UpgradeError::Blocked(_))),
        "{blocked:?}"
    );
    assert_eq!(cluster.take_history(), "");

    cluster.crashes.set(None);
    cluster.pause_at.set(Some(2));
    assert_eq!(cluster.run(UPGRADE), Ok(UpgradeOutcome::Paused));
    assert_eq!(cluster.take_history(), "backup 3");

    cluster.pause_at.set(None);
    assert_eq!(cluster.run(UPGRADE), Ok(UpgradeOutcome::Complete));
    assert_eq!(cluster.take_history(), "backup 4 0");
    assert_eq!(cluster.run(UPGRADE), Ok(UpgradeOutcome::NothingToUpgrade));
}

#[test]
fn suggests_removing_a_member_only_with_a_quorum() {
    for (voters, down, can_remove) in [(3, 1, true), (5, 2, true), (2, 1, false), (3, 2, false)] {
        let mut members = Cluster::of(voters).members.take();
        for member in &mut members[voters - down..] {
            member.is_healthy = false;
            member.binary = BinaryState::Unknown;
        }

        let blocker = UpgradePlan::new(members)
            .blocker(true)
            .expect("a member is down");
        assert_eq!(blocker.contains("remove"), can_remove, "{blocker}");
    }
}

#[test]
fn restarts_nothing_after_a_failed_backup() {
    let cluster = Cluster {
        backup_fails: true,
        ..Cluster::of(3)
    };
    let failure = UpgradeError::Backup("disk full".to_owned());
    assert_eq!(cluster.run(UPGRADE), Err(failure));
    assert_eq!(cluster.take_history(), "");
}

#[test]
fn small_clusters_must_accept_downtime() {
    for voters in [1, 2] {
        let cluster = Cluster::of(voters);
        let blocked = cluster.run(UPGRADE);
        assert!(
            matches!(blocked, Err(UpgradeError::Blocked(_))),
            "{blocked:?}"
        );

        let with_downtime = RollingUpgrade {
            allow_downtime: true,
            ..UPGRADE
        };
        assert_eq!(cluster.run(with_downtime), Ok(UpgradeOutcome::Complete));
    }
}

#[test]
fn different_installed_versions_are_not_a_complete_upgrade() {
    let cluster = Cluster::of(3);
    cluster.members.borrow_mut()[1].version = Some("1".to_owned());
    assert_eq!(cluster.run(UPGRADE), Ok(UpgradeOutcome::MixedVersions));
    assert_eq!(cluster.run(UPGRADE), Ok(UpgradeOutcome::MixedVersions));
}
