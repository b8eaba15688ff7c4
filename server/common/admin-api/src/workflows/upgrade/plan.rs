//! The order of the restarts, and the conditions that block the next one.

use kvorum_types::MemberId;
use serde::{Deserialize, Serialize};

use crate::health::member_label;
use crate::{MemberRole, MemberStatus};

/// Lag up to which a member that cannot report its own health counts as caught up, in log entries.
const BEHIND_MAX: u64 = 1000;
/// Fewest voters that keep a quorum while one restarts.
const VOTERS_MIN: usize = 3;

/// How the binary installed on a member's host relates to the running one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(tag = "state", rename_all = "snake_case")]
pub enum BinaryState {
    /// The member runs the installed binary.
    Current,
    /// Another binary is installed. It runs and supports the cluster's feature level.
    Replaced {
        /// Version of the installed binary.
        version: String,
    },
    /// The installed binary failed its check.
    Unusable {
        /// Description of the failure.
        reason: String,
    },
    /// The member is draining before its restart.
    Restarting,
    /// The member did not respond.
    Unknown,
}

/// A member's part in a rolling upgrade.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct UpgradeMember {
    /// Member ID.
    pub id: MemberId,
    /// Name of the member.
    pub name: String,
    /// Role in the cluster.
    pub role: MemberRole,
    /// Peer URLs, which identify the host.
    pub peer_urls: Vec<String>,
    /// Running version; `None` if unknown.
    pub version: Option<String>,
    /// State of the installed binary.
    pub binary: BinaryState,
    /// True if the member responds and has caught up with the leader.
    pub is_healthy: bool,
    /// Why the running binary would not start again with the present settings of its host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub settings_error: Option<String>,
}

impl UpgradeMember {
    /// Describes a member from the cluster status alone.
    #[must_use]
    pub fn from_status(member: &MemberStatus, binary: BinaryState) -> Self {
        let is_healthy = binary != BinaryState::Unknown
            && member.unreachable_since_unix_ms.is_none()
            && member
                .entries_behind
                .is_none_or(|behind| behind <= BEHIND_MAX);
        Self {
            id: member.id,
            name: member_label(member),
            role: member.role,
            peer_urls: member.peer_urls.clone(),
            version: member.version.clone(),
            binary,
            is_healthy,
            settings_error: None,
        }
    }

    /// Returns `true` if the member has yet to restart.
    #[must_use]
    pub const fn is_pending(&self) -> bool {
        matches!(self.binary, BinaryState::Replaced { .. })
    }
}

/// Response of `GetUpgradePlan`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct UpgradePlan {
    /// All members in restart order: unhealthy ones first, the leader last.
    pub members: Vec<UpgradeMember>,
}

impl UpgradePlan {
    /// Puts the members in restart order.
    #[must_use]
    pub fn new(mut members: Vec<UpgradeMember>) -> Self {
        members.sort_by_key(|member| (member.is_healthy, member.role == MemberRole::Leader));
        Self { members }
    }

    /// Returns the member to restart next.
    #[must_use]
    pub fn next_member(&self) -> Option<&UpgradeMember> {
        self.members.iter().find(|member| member.is_pending())
    }

    /// Explains why the upgrade cannot continue; `None` if it can, or if it is complete.
    #[must_use]
    pub fn blocker(&self, allow_downtime: bool) -> Option<String> {
        for member in &self.members {
            if let BinaryState::Unusable { reason } = &member.binary {
                let name = &member.name;
                return Some(format!(
                    "{name} would not start with its installed binary: {reason}"
                ));
            }
        }

        self.quorum_blocker(self.next_member(), self.needs_downtime() && !allow_downtime)
    }

    /// Explains why a member must not be restarted now, for whatever purpose; `None` if it can be.
    #[must_use]
    pub fn restart_blocker(&self, member: &UpgradeMember, allow_downtime: bool) -> Option<String> {
        if let (BinaryState::Unusable { reason }, _) | (_, Some(reason)) =
            (&member.binary, &member.settings_error)
        {
            return Some(reason.clone());
        }

        self.quorum_blocker(
            Some(member),
            self.is_indispensable(member) && !allow_downtime,
        )
    }

    fn quorum_blocker(
        &self,
        next: Option<&UpgradeMember>,
        has_unwanted_downtime: bool,
    ) -> Option<String> {
        for member in &self.members {
            let name = &member.name;
            match &member.binary {
                BinaryState::Restarting => {
                    return Some(format!("member {name} is still restarting"));
                }
                // Restarting an unhealthy member costs nothing, and is how a bad version is rolled back.
                _ if member.is_healthy || next.is_some_and(|next| next.id == member.id) => {}
                // Without a quorum, a member cannot be removed.
                _ if !self.has_quorum() => {
                    return Some(
                        "too few voters are healthy for a quorum: bring the others back online first"
                            .to_owned(),
                    );
                }
                _ => {
                    return Some(format!(
                        "member {name} is unreachable or has not caught up, so restarting another member would put the \
                         quorum at risk: start or remove {name} first"
                    ));
                }
            }
        }

        has_unwanted_downtime.then(|| {
            format!(
                "with fewer than {VOTERS_MIN} voters, the cluster has no quorum while a voter restarts: pass \
                 --allow-downtime to accept the pause"
            )
        })
    }

    /// Returns `true` if one of the remaining restarts interrupts service.
    #[must_use]
    pub fn needs_downtime(&self) -> bool {
        self.members
            .iter()
            .any(|member| member.is_pending() && self.is_indispensable(member))
    }

    fn is_indispensable(&self, member: &UpgradeMember) -> bool {
        member.role != MemberRole::Learner && self.voters().count() < VOTERS_MIN
    }

    fn has_quorum(&self) -> bool {
        let healthy = self.voters().filter(|voter| voter.is_healthy);
        healthy.count() > self.voters().count() / 2
    }

    fn voters(&self) -> impl Iterator<Item = &UpgradeMember> {
        let members = self.members.iter();
        members.filter(|member| member.role != MemberRole::Learner)
    }
}

/// Request body of `RestartMember`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct RestartMemberRequest {
    /// ID of the plan's next member or, with `same_binary`, of any member.
    pub member_id: MemberId,
    /// Accepts that a cluster of one or two voters is unavailable during the restart.
    #[serde(default)]
    pub allow_downtime: bool,
    /// True to restart a member that already runs the installed binary, outside of an upgrade.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub same_binary: bool,
}

/// Response of `FinalizeUpgrade`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct FinalizedUpgrade {
    /// Feature level before the request.
    pub previous_level: u32,
    /// Feature level now: the highest that all members support.
    pub level: u32,
}
