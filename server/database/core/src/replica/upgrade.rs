//! Raises the feature level: immediately in a new cluster, otherwise after a waiting period or on request.
//!
//! The waiting period counts only the time in which all members are connected, and in which the next level would reject no
//! known client. The leader writes its progress to the log, so that it also ends in a cluster that is powered off every
//! night. No wall clock is involved.

use kvorum_proto::kvorumpb::Command;

use super::Replica;
use super::leader::internal_command;
use super::output::ReplicaOutput;
use super::request::ReplicaResponse;
use crate::auth::AuthInfo;
use crate::ca::UNRECORDED_KEYS_RECORD;
use crate::command_result::CommandResult;
use crate::error::Error;
use crate::feature_level::{FeatureLevel, FeatureLevelState, SupportedLevels, required_level};
use crate::types::RequestId;

/// Number of times the progress is recorded in one waiting period: every 10 minutes of 24 hours.
const WAIT_STEPS: u64 = 144;

/// Supported feature levels and upgrade timing.
#[derive(Clone, Copy, Debug)]
pub struct UpgradeOptions {
    /// Levels at which this member can run.
    pub supported: SupportedLevels,
    /// Feature level above which this member does not let the cluster rise.
    pub limit: Option<FeatureLevel>,
    /// Time for which all members must have supported a higher level before it takes effect, in milliseconds.
    pub wait_ms: u64,
}

impl Default for UpgradeOptions {
    fn default() -> Self {
        Self {
            supported: SupportedLevels::RELEASE,
            limit: None,
            wait_ms: 24 * 3600 * 1000,
        }
    }
}

impl Replica {
    /// Returns `true` if the cluster's feature level permits the command.
    pub(super) fn is_enabled(&self, command: &Command) -> bool {
        required_level(command) <= self.state_machine.feature_level().level
    }

    /// Returns the highest level that this member and its connected peers support, and `true` if all are connected.
    fn common_level(&self) -> (FeatureLevel, bool) {
        let upgrade = self.options.upgrade;
        let mut common = upgrade.supported.offered(upgrade.limit);
        let mut is_complete = true;
        for peer in self.node.progress() {
            match self.membership.build(peer.id) {
                Some(build) => common = common.min(build.levels.max),
                None => is_complete = false,
            }
        }
        (common, is_complete)
    }

    /// Proposes the level that needs no waiting period, when this member becomes the leader.
    ///
    /// A new cluster has no earlier version to roll back to, and a member that has never started is treated like one that
    /// is added later: it needs a build that supports the level. Any other cluster rises to [`FeatureLevel::UNGATED`]. That
    /// goes through the log, so members that have stopped at different indexes reach the same state.
    pub(super) fn set_initial_level(&mut self) {
        let (common, _) = self.common_level();
        let is_new = self.state_machine.cluster_version().is_none();
        let level = if is_new {
            common
        } else {
            common.min(FeatureLevel::UNGATED)
        };

        if is_new || level > self.state_machine.feature_level().level {
            let initial = FeatureLevelState { level, next: None };
            self.commands.push(internal_command(initial.to_op()));
        }
    }

    /// Returns `true` if the rise to `next` would reject a client whose key has no record.
    fn would_reject_clients(&self, next: FeatureLevel) -> bool {
        let level = self.state_machine.feature_level().level;
        let unrecorded = self.state_machine.console().record(UNRECORDED_KEYS_RECORD);

        level < FeatureLevel::V0_7
            && next >= FeatureLevel::V0_7
            && unrecorded.is_some_and(|record| !record.value.is_empty())
    }

    /// Tracks the waiting period on the leader, and raises the level at its end.
    pub(super) fn tick_upgrade(&mut self, now_ms: u64) {
        let (common, is_complete) = self.common_level();
        let state = self.state_machine.feature_level();
        let can_rise = is_complete && common > state.level && !self.would_reject_clients(common);
        let is_rolled_back = state.next.is_some_and(|(next, _)| common < next);
        if !can_rise && !is_rolled_back {
            self.upgrade_step_since_ms = None;
            return;
        }

        let wait_ms = self.options.upgrade.wait_ms;
        let step_ms = (wait_ms / WAIT_STEPS).max(self.options.election_timeout_ms);

        // Progress is recorded once per step, which can take minutes. The start and the cancellation of a waiting
        // period have no progress to accumulate, so they are recorded after one election timeout.
        let waited_ms = state
            .next
            .filter(|(next, _)| *next == common)
            .map(|(_, ms)| ms);
        let due_ms = waited_ms.map_or(self.options.election_timeout_ms, |_| step_ms);
        if now_ms - *self.upgrade_step_since_ms.get_or_insert(now_ms) < due_ms {
            return;
        }

        self.upgrade_step_since_ms = Some(now_ms);

        let waited_ms = waited_ms.map_or(0, |ms| ms.saturating_add(step_ms));
        let update = if !can_rise {
            FeatureLevelState {
                level: state.level,
                next: None,
            }
        } else if waited_ms >= wait_ms {
            FeatureLevelState {
                level: common,
                next: None,
            }
        } else {
            FeatureLevelState {
                level: state.level,
                next: Some((common, waited_ms)),
            }
        };
        self.commands.push(internal_command(update.to_op()));
    }

    /// Proposes the highest level that all members support, without the waiting period.
    pub(super) fn raise_feature_level(
        &mut self,
        id: RequestId,
        caller: &AuthInfo,
        now_ms: u64,
        out: &mut ReplicaOutput,
    ) {
        let (level, is_complete) = self.common_level();

        // The build of a disconnected member is unknown. It might not support the new level, and could then no longer
        // apply the log.
        if !is_complete || !self.is_member() {
            return out.respond(id, ReplicaResponse::Rejected(Error::Unhealthy));
        }

        if level <= self.state_machine.feature_level().level {
            return out.respond(id, ReplicaResponse::Applied(Ok(CommandResult::Done)));
        }

        let command = Command {
            request_id: id.0,
            op: Some(FeatureLevelState { level, next: None }.to_op()),
            proposal_id: None,
            access_epoch: 0,
            requester: None,
            caller: caller.to_wire(),
        };
        self.propose_command(command, now_ms, out);
    }
}
