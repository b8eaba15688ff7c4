//! Membership changes: validation, ID assignment and proposal. (etcd: api/v3rpc/member.go)

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use kvorum_core::auth::{AuthInfo, RequiredPermission};
use kvorum_core::command_result::CommandResult;
use kvorum_core::membership::{PeerUrl, peer_urls};
use kvorum_core::{Error, MemberId};
use kvorum_peer::is_placeholder;
use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::kvorumpb::member_op::Op;
use kvorum_proto::kvorumpb::{MemberChange, MemberOp, MemberUpdate, NewMember, command};

use crate::auth::request_credentials::Admission;
use crate::handle::{ClusterHandle, MemberHandle};
use crate::identity::added_member_id;
use crate::record::Record;
use crate::state::replica_channel::{ReplicaRequest, ReplicaResponse, mismatched_response};
use crate::state::replicated::FOUNDERS_WAIVED;

/// Error from a membership change.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MembershipError {
    /// The change violates the membership rules, or the cluster is unavailable.
    #[error(transparent)]
    Rejected(#[from] Error),
    /// Well-formed peer URL that cannot work.
    #[error("peerURLs: {url:?} {reason}")]
    Url {
        /// The URL, truncated.
        url: String,
        /// What is wrong and how to fix it.
        reason: &'static str,
    },
}

/// Added member and the new member list.
#[derive(Clone, Debug, PartialEq)]
pub struct AddedMember {
    /// New member.
    pub member: pb::Member,
    /// All members.
    pub members: Vec<pb::Member>,
}

/// Replacement of a member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Replacement {
    /// Member to replace.
    pub old: MemberId,
    /// Peer URLs of the new member.
    pub peer_urls: Vec<String>,
    /// Idempotency key: the same for all retries of a request, or 0 if it is never retried.
    pub attempt: u64,
    /// True if no administrator has requested it. It is then rejected while the old member is connected.
    pub is_automatic: bool,
}

/// Interval between checks for a new leader.
const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Maximum length of a URL in an error message.
const URL_CHARS_MAX: usize = 64;

/// Once this is written, a new cluster serves clients with the voters that it has.
pub const FOUNDERS_WAIVED_RECORD: Record<bool> = Record::text(FOUNDERS_WAIVED);

pub(super) const fn op(op: Op) -> MemberOp {
    MemberOp { op: Some(op) }
}

fn unix_nanoseconds() -> u128 {
    // A clock set before the epoch still yields a valid ID.
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .map_or(0, |d| d.as_nanos())
}

impl MemberHandle {
    /// Returns `true` if this member is a learner.
    #[must_use]
    pub fn is_learner(&self) -> bool {
        self.shared.published.is_learner.load(Ordering::Relaxed)
    }
}

impl ClusterHandle<'_> {
    /// Returns the number of voters that a new cluster must still reach before it serves clients.
    #[must_use]
    pub fn awaited_founders(self) -> Option<u8> {
        self.handle.shared.replicated.view().awaited_founders
    }

    /// Returns the learners that become voters once they have caught up.
    #[must_use]
    pub fn pending_promotions(self) -> BTreeSet<MemberId> {
        let view = self.handle.shared.replicated.view();
        view.pending_promotions.clone()
    }

    /// Returns the members whose memory cannot hold the keys. Such a learner is not promoted.
    #[must_use]
    pub fn too_small_members(self) -> BTreeSet<MemberId> {
        let ids = self.handle.shared.memory.too_small();
        ids.into_iter().map(MemberId).collect()
    }

    /// Adds a voter or a learner.
    ///
    /// # Errors
    /// Returns an error if the URLs are invalid or in use, the cluster could lose its quorum, or the caller lacks the
    /// role root.
    pub async fn member_add(
        self,
        caller: &AuthInfo,
        requested_urls: &[String],
        is_learner: bool,
    ) -> Result<AddedMember, MembershipError> {
        self.handle
            .authorize(caller, &[RequiredPermission::RootRole])?;
        let urls = self.checked_urls(requested_urls, None)?;
        let new = NewMember {
            id: added_member_id(&urls, unix_nanoseconds()).0,
            peer_urls: urls,
            promote: false,
            arbiter: false,
        };
        let id = new.id;

        let add = if is_learner {
            Op::AddLearner(new)
        } else {
            Op::Add(new)
        };
        let members = self.change(caller, vec![op(add)]).await?;
        added(id, members)
    }

    /// Adds an arbiter as a learner that is promoted automatically.
    ///
    /// # Errors
    /// Returns an error in the same cases as `member_add`.
    pub async fn member_add_arbiter(
        self,
        caller: &AuthInfo,
        requested_urls: &[String],
    ) -> Result<AddedMember, MembershipError> {
        self.handle
            .authorize(caller, &[RequiredPermission::RootRole])?;

        let peer_urls = self.checked_urls(requested_urls, None)?;
        let id = added_member_id(&peer_urls, unix_nanoseconds()).0;
        let add = Op::AddLearner(NewMember {
            id,
            peer_urls,
            promote: true,
            arbiter: true,
        });
        added(id, self.change(caller, vec![op(add)]).await?)
    }

    /// Promotes a learner to voter.
    ///
    /// # Errors
    /// Returns an error if the member does not exist, is a voter, has not caught up, or the caller lacks the role
    /// root.
    pub async fn member_promote(
        self,
        caller: &AuthInfo,
        id: MemberId,
    ) -> Result<Vec<pb::Member>, Error> {
        self.handle
            .authorize(caller, &[RequiredPermission::RootRole])?;
        self.change(caller, vec![op(Op::Promote(id.0))]).await
    }

    /// Changes the peer URLs of a member.
    ///
    /// # Errors
    /// Returns an error if the member does not exist, the URLs are invalid or in use, or the caller lacks the role
    /// root.
    pub async fn member_update(
        self,
        caller: &AuthInfo,
        id: MemberId,
        requested_urls: &[String],
    ) -> Result<Vec<pb::Member>, MembershipError> {
        self.handle
            .authorize(caller, &[RequiredPermission::RootRole])?;
        if !self.handle.members().iter().any(|member| member.id == id.0) {
            return Err(Error::MemberNotFound.into());
        }

        let urls = self.checked_urls(requested_urls, Some(id))?;
        let update = command::Op::MemberUpdate(MemberUpdate {
            member_id: id.0,
            peer_urls: urls,
        });
        match self.handle.propose(caller, update).await? {
            CommandResult::Members(members) => Ok(members),
            _ => mismatched_response(),
        }
    }

    /// Replaces a lost member with a new learner in one change. The learner is promoted automatically, and
    /// is an arbiter if the old member was one.
    ///
    /// # Errors
    /// Returns an error if the member does not exist, the URLs belong to another member, the cluster still needs the
    /// old one, or the caller lacks the root role.
    pub async fn member_replace(
        self,
        caller: &AuthInfo,
        replacement: Replacement,
    ) -> Result<AddedMember, MembershipError> {
        self.handle
            .authorize(caller, &[RequiredPermission::RootRole])?;
        let urls = self.checked_urls(&replacement.peer_urls, Some(replacement.old))?;
        let nonce = match replacement.attempt {
            0 => unix_nanoseconds(),
            attempt => attempt.into(),
        };
        let id = added_member_id(&urls, nonce);

        // A retry after a lost response.
        if replacement.attempt != 0 {
            self.handle.read_barrier().await?;
            let members = self.handle.members();
            // The hash concatenates the URLs and the nonce, so different requests can yield the same ID.
            let is_replacement = |member: &pb::Member| {
                member.id == id.0 && peer_urls(&member.peer_urls).as_ref() == Ok(&urls)
            };
            let is_replaced = members.iter().all(|member| member.id != replacement.old.0);
            if is_replaced && members.iter().any(is_replacement) {
                return added(id.0, members);
            }
        }

        let new = NewMember {
            id: id.0,
            peer_urls: urls,
            promote: true,
            arbiter: self.handle.is_arbiter(replacement.old),
        };
        let ops = vec![op(Op::Remove(replacement.old.0)), op(Op::AddLearner(new))];
        let change = MemberChange {
            ops,
            caller: caller.to_wire(),
            is_automatic: replacement.is_automatic,
            ..MemberChange::default()
        };

        // A member asks for its own replacement only after it has lost its data, so it has nothing to hand over.
        let replacing = Box::pin(self.request_change(change));
        let members = if replacement.is_automatic {
            replacing.await?
        } else {
            self.after_handover(replacement.old, replacing)
                .await?
                .members
        };
        added(id.0, members)
    }

    /// Transfers leadership to another member.
    ///
    /// # Errors
    /// Fails if this member is not the leader, the target is not a voter or did not take over in time, or the caller
    /// lacks the root role.
    pub async fn move_leader(self, caller: &AuthInfo, to: MemberId) -> Result<(), Error> {
        self.handle
            .authorize(caller, &[RequiredPermission::RootRole])?;
        let by = caller.user_name().unwrap_or_default();
        self.transfer_leadership(to, by).await
    }

    /// Transfers leadership without a permission check. `by` is recorded as the requesting user.
    ///
    /// # Errors
    /// Fails if this member is not the leader, or the target is not a voter or did not take over in time.
    pub async fn transfer_leadership(self, to: MemberId, by: &str) -> Result<(), Error> {
        let by = by.to_owned();
        match self
            .handle
            .call_replica(|id| ReplicaRequest::TransferLeader { id, to, by })
            .await
        {
            Ok(ReplicaResponse::LeaderTransferred) => Ok(()),
            Ok(ReplicaResponse::Rejected(error)) => Err(error),
            Ok(_) => mismatched_response(),
            Err(Error::Timeout) => Err(Error::TransferTimeout),
            Err(error) => Err(error),
        }
    }

    /// Transfers leadership to a voter other than an arbiter, if one is connected, before this member stops.
    /// Returns `true` if this member is no longer the leader.
    pub async fn transfer_before_stop(self) -> bool {
        let own = self.handle.shared.identity.member_id.0;
        let options = &self.handle.shared.options;
        let start = Instant::now();
        let mut last_attempt: Option<Instant> = None;
        loop {
            match self.handle.leader() {
                leader if leader != own && (leader != 0 || last_attempt.is_none()) => return true,
                // The other voters have stopped too, as in a full cluster shutdown.
                _ if !self.has_successor() => return false,
                // This member has stepped down, and an election is in progress.
                0 if last_attempt.is_some_and(|at| at.elapsed() < 2 * options.election_timeout) => {
                    tokio::time::sleep(LEADER_POLL_INTERVAL).await;
                    continue;
                }
                0 => return false,
                _ => {}
            }

            if start.elapsed() >= options.request_timeout() {
                return false;
            }

            // The chosen voter has one election timeout to take over; then the next one is tried.
            if last_attempt.is_none_or(|at| at.elapsed() >= options.election_timeout) {
                last_attempt = Some(Instant::now());
                if self
                    .handle
                    .call_replica(ReplicaRequest::ResignLeadership)
                    .await
                    .is_err()
                {
                    return false;
                }
            }

            tokio::time::sleep(LEADER_POLL_INTERVAL).await;
        }
    }

    fn has_successor(self) -> bool {
        let own = self.handle.shared.identity.member_id;
        let unreachable = self.unreachable_members();
        let voters = self
            .handle
            .members()
            .into_iter()
            .filter(|member| !member.is_learner);
        let mut ids = voters.map(|member| MemberId(member.id));
        ids.any(|id| id != own && !unreachable.contains(&id) && !self.handle.is_arbiter(id))
    }

    /// Applies `ops` as one membership change on behalf of `caller`, and returns the new member list.
    ///
    /// # Errors
    /// Returns the errors of `request_change`.
    pub async fn change(
        self,
        caller: &AuthInfo,
        ops: Vec<MemberOp>,
    ) -> Result<Vec<pb::Member>, Error> {
        let change = MemberChange {
            ops,
            caller: caller.to_wire(),
            ..MemberChange::default()
        };
        self.request_change(change).await
    }

    /// Requests a membership change, waits until it is applied, and returns the new member list. The fields
    /// `request_id` and `requester` are filled in here.
    ///
    /// # Errors
    /// Returns an error if the change is invalid or could lose the quorum, the caller lacks the root role, the
    /// request's credentials are no longer accepted, or the cluster is unavailable. After `Timeout`, the change may
    /// still be applied.
    pub async fn request_change(self, change: MemberChange) -> Result<Vec<pb::Member>, Error> {
        let requester = Admission::current().authorize(self.handle).await?;
        let change = |id: kvorum_core::RequestId| {
            let request_id = id.0;
            ReplicaRequest::ChangeMembership(MemberChange {
                request_id,
                requester,
                ..change
            })
        };
        match self.handle.call_replica(change).await? {
            ReplicaResponse::Applied(Ok(CommandResult::Members(members))) => Ok(members),
            ReplicaResponse::Applied(Err(error)) | ReplicaResponse::Rejected(error) => Err(error),
            _ => mismatched_response(),
        }
    }

    /// Validates and normalizes peer URLs. `owner` is the member that they are for, if it exists.
    ///
    /// # Errors
    /// Returns an error if there is no URL or one is invalid. A URL is also rejected if it has no TLS although all
    /// other members use TLS, or is a loopback address although other members are on other hosts.
    pub fn checked_urls(
        self,
        requested_urls: &[String],
        owner: Option<MemberId>,
    ) -> Result<Vec<String>, MembershipError> {
        let urls = peer_urls(requested_urls)?;
        let members = self.handle.members();
        let others = members
            .iter()
            .filter(|member| Some(MemberId(member.id)) != owner);
        let other_urls: Vec<PeerUrl> = others
            .flat_map(|member| &member.peer_urls)
            .filter_map(|url| PeerUrl::parse(url).ok())
            .filter(|url| !is_placeholder(url))
            .collect();

        for url in &urls {
            let reason = PeerUrl::parse(url)
                .ok()
                .and_then(|url| url_conflict(&url, &other_urls));
            if let Some(reason) = reason {
                let url = url.chars().take(URL_CHARS_MAX).collect();
                return Err(MembershipError::Url { url, reason });
            }
        }

        Ok(urls)
    }
}

/// Returns why a peer URL is incompatible with the other members' URLs, if it is.
fn url_conflict(url: &PeerUrl, other_urls: &[PeerUrl]) -> Option<&'static str> {
    if !url.is_https && !other_urls.is_empty() && other_urls.iter().all(|u| u.is_https) {
        return Some("is not encrypted, but the members of this cluster use TLS: use https://");
    }
    if url.is_loopback() && other_urls.iter().any(|u| !u.is_loopback()) {
        return Some(
            "is a loopback address, but there are members on other hosts: use an address that all can reach",
        );
    }
    None
}

fn added(id: u64, members: Vec<pb::Member>) -> Result<AddedMember, MembershipError> {
    let member = members.iter().find(|member| member.id == id).cloned();
    // The member may have been removed again in the meantime.
    let member = member.ok_or(Error::MemberNotFound)?;
    Ok(AddedMember { member, members })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_urls_incompatible_with_other_members() {
        let all = |urls: &[&str]| -> Vec<PeerUrl> {
            urls.iter()
                .map(|u| PeerUrl::parse(u).expect("a URL"))
                .collect()
        };
        for (url, other_urls, conflicts) in [
            ("http://10.0.0.2:2380", &["https://10.0.0.1:2380"][..], true),
            ("https://10.0.0.2:2380", &["https://10.0.0.1:2380"], false),
            ("http://10.0.0.2:2380", &["http://10.0.0.1:2380"], false),
            ("https://10.0.0.2:2380", &["http://10.0.0.1:2380"], false),
            ("http://10.0.0.2:2380", &[], false),
            ("https://localhost:2380", &["https://10.0.0.1:2380"], true),
            ("https://127.0.0.1:2380", &["https://a.example:2380"], true),
            ("http://localhost:3380", &["http://localhost:2380"], false),
        ] {
            let parsed = PeerUrl::parse(url).expect("a URL");
            let found = url_conflict(&parsed, &all(other_urls));
            assert_eq!(
                found.is_some(),
                conflicts,
                "{url} with {other_urls:?}: {found:?}"
            );
        }
    }
}
