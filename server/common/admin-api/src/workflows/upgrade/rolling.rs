//! The loop of a rolling upgrade.

use std::time::Duration;

use kvorum_types::MemberId;

use super::plan::{BinaryState, RestartMemberRequest, UpgradeMember, UpgradePlan};
use crate::MemberRole;

/// Time for a restart by an interrupted run, or for an election, to finish before the upgrade is rejected.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(3);
/// Number of requests for one restart. The server checks all members again, and one slow response fails that check.
const RESTART_ATTEMPTS: u32 = 3;
/// Time after which the user is told that a restart is taking unusually long.
const SLOW_RESTART: Duration = Duration::from_secs(20);

/// Connection to a member's admin API, with a clock and an output. Errors are messages for the user.
pub trait UpgradeClient {
    /// Fetches the current plan.
    fn plan(&self) -> impl Future<Output = Result<UpgradePlan, String>>;

    /// Requests a restart. Succeeds if the response is lost, because the responding member may be the one that stops.
    fn restart(&self, request: RestartMemberRequest) -> impl Future<Output = Result<(), String>>;

    /// Takes a backup and waits until it is verified. Returns a description of it.
    fn back_up(&self) -> impl Future<Output = Result<String, String>>;

    /// Waits until the plan should be fetched again.
    fn next_poll(&self) -> impl Future<Output = ()>;

    /// Returns the time since an arbitrary, fixed instant.
    fn elapsed(&self) -> Duration;

    /// Shows a progress message.
    fn report(&self, message: &str);

    /// Returns `false` if the user has asked not to restart another member.
    fn should_continue(&self) -> bool {
        true
    }
}

/// Options of a rolling upgrade.
#[derive(Clone, Copy, Debug)]
pub struct RollingUpgrade {
    /// Accepts that a cluster of one or two voters is unavailable during each restart.
    pub allow_downtime: bool,
    /// Takes a backup before the first restart.
    pub back_up: bool,
    /// Time for each member to restart and catch up.
    pub timeout: Duration,
}

/// How a rolling upgrade ended without an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UpgradeOutcome {
    /// All members already ran their installed binaries.
    NothingToUpgrade,
    /// All members now run their installed binaries.
    Complete,
    /// All members run their installed binaries, but these are different versions.
    MixedVersions,
    /// The user stopped the upgrade between two members.
    Paused,
}

/// Why a rolling upgrade failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum UpgradeError {
    /// The state of the cluster does not allow a restart. No member was restarted.
    Blocked(String),
    /// The backup failed. No member was restarted.
    Backup(String),
    /// A member did not restart or catch up. No further member was restarted.
    Stopped {
        /// Name of the member.
        member: String,
        /// Description of the failure.
        reason: String,
    },
}

impl RollingUpgrade {
    /// Default of [`Self::timeout`].
    pub const DEFAULT_TIMEOUT: Duration = Duration::from_secs(300);

    /// Restarts all members that do not run their installed binary. Returns the outcome and the last plan.
    ///
    /// # Errors
    /// Stops at the first failure. Another call resumes the upgrade.
    pub async fn run(
        &self,
        client: &impl UpgradeClient,
    ) -> Result<(UpgradeOutcome, UpgradePlan), UpgradeError> {
        let mut plan = self.settle(client).await.map_err(UpgradeError::Blocked)?;
        if plan.next_member().is_none() {
            return Ok(finish(UpgradeOutcome::NothingToUpgrade, plan));
        }

        if self.back_up {
            client.report("Taking a backup...");
            client.report(&client.back_up().await.map_err(UpgradeError::Backup)?);
            plan = self.settle(client).await.map_err(UpgradeError::Blocked)?;
        }

        while let Some(member) = plan.next_member()
            && let BinaryState::Replaced { version } = &member.binary
        {
            if !client.should_continue() {
                return Ok((UpgradeOutcome::Paused, plan));
            }

            let upgraded = self.upgrade(client, &plan, member, version).await;
            plan = upgraded.map_err(|reason| UpgradeError::Stopped {
                member: member.name.clone(),
                reason,
            })?;
        }
        Ok(finish(UpgradeOutcome::Complete, plan))
    }

    /// Restarts one member into `version`, and returns the plan once all members are healthy again.
    async fn upgrade(
        &self,
        client: &impl UpgradeClient,
        plan: &UpgradePlan,
        member: &UpgradeMember,
        version: &str,
    ) -> Result<UpgradePlan, String> {
        if let Some(blocker) = plan.blocker(self.allow_downtime) {
            return Err(blocker);
        }

        let name = &member.name;
        let start = client.elapsed();
        let action = if member.role == MemberRole::Leader && plan.members.len() > 1 {
            "transferring leadership, then restarting"
        } else {
            "restarting"
        };
        client.report(&format!("{name}: {action} into version {version}..."));

        let request = RestartMemberRequest {
            member_id: member.id,
            allow_downtime: self.allow_downtime,
            same_binary: false,
        };
        let mut attempts = 1;
        while let Err(error) = client.restart(request.clone()).await {
            // A leader change reorders the plan, which is not a failure.
            let plan = self.settle(client).await?;
            if plan.next_member().is_none_or(|next| next.id != member.id) {
                client.report(&format!(
                    "{name}: postponed, because the restart order has changed"
                ));
                return Ok(plan);
            }

            if attempts == RESTART_ATTEMPTS {
                return Err(error);
            }
            attempts += 1;
        }

        let plan = self.wait_for_restart(client, member).await?;
        let seconds = client.elapsed().saturating_sub(start).as_secs_f64();
        client.report(&format!(
            "{name}: healthy and caught up after {seconds:.1} s"
        ));
        Ok(plan)
    }

    /// Returns the plan once `member` runs its installed binary and all members are healthy.
    async fn wait_for_restart(
        &self,
        client: &impl UpgradeClient,
        member: &UpgradeMember,
    ) -> Result<UpgradePlan, String> {
        let obstacle = |plan: &UpgradePlan| unfinished(plan, member.id);
        let remaining = self.timeout.saturating_sub(SLOW_RESTART);
        if remaining.is_zero() {
            return wait_for(client, self.timeout, obstacle).await;
        }

        if let Ok(plan) = wait_for(client, SLOW_RESTART, obstacle).await {
            return Ok(plan);
        }
        client.report(&format!(
            "{}: still waiting, for up to {} s more; check the log on its host",
            member.name,
            remaining.as_secs()
        ));
        wait_for(client, remaining, obstacle).await
    }

    /// Returns a plan that allows the next restart.
    async fn settle(&self, client: &impl UpgradeClient) -> Result<UpgradePlan, String> {
        wait_for(client, SETTLE_TIMEOUT, |plan| {
            plan.blocker(self.allow_downtime)
        })
        .await
    }
}

/// Returns `outcome`, unless the hosts have different versions installed.
fn finish(outcome: UpgradeOutcome, plan: UpgradePlan) -> (UpgradeOutcome, UpgradePlan) {
    let mut pairs = plan.members.windows(2);
    if pairs.any(|pair| pair[0].version != pair[1].version) {
        (UpgradeOutcome::MixedVersions, plan)
    } else {
        (outcome, plan)
    }
}

/// Polls the plan until `obstacle` finds nothing. After `timeout`, fails with the last obstacle.
async fn wait_for(
    client: &impl UpgradeClient,
    timeout: Duration,
    obstacle: impl Fn(&UpgradePlan) -> Option<String>,
) -> Result<UpgradePlan, String> {
    let start = client.elapsed();
    loop {
        let reason = match client.plan().await {
            Ok(plan) => match obstacle(&plan) {
                Some(reason) => reason,
                None => return Ok(plan),
            },
            Err(error) => error,
        };

        if client.elapsed().saturating_sub(start) >= timeout {
            return Err(reason);
        }
        client.next_poll().await;
    }
}

/// Explains why the restart of the member `id` is not complete; `None` if it is.
fn unfinished(plan: &UpgradePlan, id: MemberId) -> Option<String> {
    plan.members.iter().find_map(|member| {
        let name = &member.name;
        if !member.is_healthy {
            Some(format!(
                "timed out waiting for {name} to respond and catch up"
            ))
        } else if member.id == id && member.binary != BinaryState::Current {
            Some(format!(
                "timed out waiting for {name} to run the installed binary"
            ))
        } else {
            None
        }
    })
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::pin::pin;
    use std::task::{Context, Poll, Waker};

    use super::*;

    /// A healthy single member that rejects its first restart requests.
    struct Rejecting {
        rejections: u32,
        requests: Cell<u32>,
    }

    impl UpgradeClient for Rejecting {
        async fn plan(&self) -> Result<UpgradePlan, String> {
            let binary = if self.requests.get() > self.rejections {
                BinaryState::Current
            } else {
                BinaryState::Replaced {
                    version: "2".into(),
                }
            };

            Ok(UpgradePlan::new(vec![UpgradeMember {
                id: MemberId(1),
                name: "a".into(),
                role: MemberRole::Leader,
                peer_urls: Vec::new(),
                version: None,
                binary,
                is_healthy: true,
                settings_error: None,
            }]))
        }

        async fn restart(&self, _: RestartMemberRequest) -> Result<(), String> {
            self.requests.set(self.requests.get() + 1);
            let is_accepted = self.requests.get() > self.rejections;
            is_accepted.then_some(()).ok_or_else(|| "rejected".into())
        }

        async fn back_up(&self) -> Result<String, String> {
            unreachable!("no backup is requested")
        }

        async fn next_poll(&self) {
            unreachable!("no plan has an obstacle")
        }

        fn elapsed(&self) -> Duration {
            Duration::ZERO
        }

        fn report(&self, _: &str) {}
    }

    #[test]
    fn stops_only_at_a_lasting_rejection() {
        let upgrade = RollingUpgrade {
            allow_downtime: true,
            back_up: false,
            timeout: RollingUpgrade::DEFAULT_TIMEOUT,
        };
        let stopped = UpgradeError::Stopped {
            member: "a".into(),
            reason: "rejected".into(),
        };

        for (rejections, expected) in [
            (0, Ok(UpgradeOutcome::Complete)),
            (2, Ok(UpgradeOutcome::Complete)),
            (100, Err(stopped)),
        ] {
            let client = Rejecting {
                rejections,
                requests: Cell::new(0),
            };
            let result = pin!(upgrade.run(&client)).poll(&mut Context::from_waker(Waker::noop()));
            assert_eq!(result.map_ok(|(outcome, _)| outcome), Poll::Ready(expected));
        }
    }
}
