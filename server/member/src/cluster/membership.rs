//! Membership changes: validated, given ids, and sent through the log. (etcd: api/v3rpc/member.go)

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use kvorum_core::auth::{AuthInfo, RequiredPermission};
use kvorum_core::command_result::CommandResult;
use kvorum_core::membership::{PeerUrl, peer_urls};
use kvorum_core::{Error, MemberId};
use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::kvorumpb::{
    MemberChange, MemberOp, MemberUpdate, NewMember, command, member_op::Op,
};

use crate::cluster::identity::added_member_id;
use crate::handle::MemberHandle;
use crate::peer::is_placeholder;
use crate::runtime::replica_channel::{ReplicaRequest, ReplicaResponse};

/// Reason for which a membership change failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MembershipError {
    /// Rejected by the rules for members, or the cluster is not available.
    #[error(transparent)]
    Refused(#[from] Error),
    /// Well-formed peer URL that cannot work.
    #[error("peerURLs: {url:?} {reason}")]
    Url {
        /// URL, shortened.
        url: String,
        /// Explanation and remedy.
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
    /// Lost member.
    pub old: MemberId,
    /// Peer URLs of the new member.
    pub peer_urls: Vec<String>,
    /// Number that is equal for all retries of a request, so that it is applied once; 0 if it is not retried.
    pub attempt: u64,
}

/// Interval between checks for a new leader.
const HAND_OVER_LOOK: Duration = Duration::from_millis(10);
/// Longest URL in an error, characters.
const SHOWN_CHARS: usize = 64;

fn op(op: Op) -> MemberOp {
    MemberOp { op: Some(op) }
}

fn unix_nanoseconds() -> u128 {
    // A clock before 1970 yields valid ids as well.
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

    /// Adds a voter or a learner.
    ///
    /// # Errors
    /// Returns an error if the URLs are invalid or in use, the cluster could lose its quorum, or the caller lacks the
    /// role root.
    pub async fn member_add(
        &self,
        caller: &AuthInfo,
        given: &[String],
        is_learner: bool,
    ) -> Result<AddedMember, MembershipError> {
        self.authorize(caller, &[RequiredPermission::RootRole])?;
        let urls = self.checked_urls(given, None)?;
        let new = NewMember {
            id: added_member_id(&urls, unix_nanoseconds()).0,
            peer_urls: urls,
            promote: false,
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

    /// Removes a member. Its id is never used again.
    ///
    /// # Errors
    /// Returns an error if the member does not exist, the cluster could lose its quorum, or the caller lacks the role
    /// root.
    pub async fn member_remove(
        &self,
        caller: &AuthInfo,
        id: MemberId,
    ) -> Result<Vec<pb::Member>, Error> {
        self.authorize(caller, &[RequiredPermission::RootRole])?;
        self.change(caller, vec![op(Op::Remove(id.0))]).await
    }

    /// Promotes a learner to voter.
    ///
    /// # Errors
    /// Returns an error if the member does not exist, is a voter, has not caught up, or the caller lacks the role
    /// root.
    pub async fn member_promote(
        &self,
        caller: &AuthInfo,
        id: MemberId,
    ) -> Result<Vec<pb::Member>, Error> {
        self.authorize(caller, &[RequiredPermission::RootRole])?;
        self.change(caller, vec![op(Op::Promote(id.0))]).await
    }

    /// Changes the peer URLs of a member.
    ///
    /// # Errors
    /// Returns an error if the member does not exist, the URLs are invalid or in use, or the caller lacks the role
    /// root.
    pub async fn member_update(
        &self,
        caller: &AuthInfo,
        id: MemberId,
        given: &[String],
    ) -> Result<Vec<pb::Member>, MembershipError> {
        self.authorize(caller, &[RequiredPermission::RootRole])?;
        if !self.members().iter().any(|m| m.id == id.0) {
            return Err(Error::MemberNotFound.into());
        }

        let urls = self.checked_urls(given, Some(id))?;
        let update = command::Op::MemberUpdate(MemberUpdate {
            member_id: id.0,
            peer_urls: urls,
        });
        match self.propose(caller, update).await? {
            CommandResult::Members(members) => Ok(members),
            _ => Err(Error::Stopped.into()),
        }
    }

    /// Replaces a lost member with a new learner in one change. The learner is promoted automatically.
    ///
    /// # Errors
    /// Returns an error if the member does not exist, the URLs belong to another member, the cluster still needs the
    /// old one, or the caller lacks the role root.
    pub async fn member_replace(
        &self,
        caller: &AuthInfo,
        wish: Replacement,
    ) -> Result<AddedMember, MembershipError> {
        self.authorize(caller, &[RequiredPermission::RootRole])?;
        let urls = self.checked_urls(&wish.peer_urls, Some(wish.old))?;
        let number = match wish.attempt {
            0 => unix_nanoseconds(),
            attempt => attempt.into(),
        };
        let id = added_member_id(&urls, number);

        // A retry after a lost response.
        if wish.attempt != 0 {
            self.read_barrier().await?;
            let known = self.members();
            // The number directly follows the URLs in the hash, so the id alone does not identify the request.
            let is_it =
                |m: &pb::Member| m.id == id.0 && peer_urls(&m.peer_ur_ls).as_ref() == Ok(&urls);
            let is_replaced = known.iter().all(|m| m.id != wish.old.0);
            if is_replaced && known.iter().any(is_it) {
                return added(id.0, known);
            }
        }

        let new = NewMember {
            id: id.0,
            peer_urls: urls,
            promote: true,
        };
        let ops = vec![op(Op::Remove(wish.old.0)), op(Op::AddLearner(new))];
        let members = self.change(caller, ops).await?;
        added(id.0, members)
    }

    /// Transfers leadership to another member.
    ///
    /// # Errors
    /// Returns an error if this member is not the leader, the other is no voter or did not take over in time, or the
    /// caller lacks the role root.
    pub async fn move_leader(&self, caller: &AuthInfo, to: MemberId) -> Result<(), Error> {
        self.authorize(caller, &[RequiredPermission::RootRole])?;
        let by = caller.user_name().unwrap_or_default();
        self.transfer_leadership(to, by).await
    }

    /// Transfers leadership to another member, for a request that has been authorized. `by` is recorded as the user who
    /// asked for it.
    ///
    /// # Errors
    /// Returns an error if this member is not the leader, or the other is no voter or did not take over in time.
    pub async fn transfer_leadership(&self, to: MemberId, by: &str) -> Result<(), Error> {
        let by = by.to_owned();
        match self
            .ask(|id| ReplicaRequest::TransferLeader { id, to, by })
            .await
        {
            Ok(ReplicaResponse::LeaderTransferred) => Ok(()),
            Ok(ReplicaResponse::Rejected(e)) => Err(e),
            Ok(_) => Err(Error::Stopped),
            Err(Error::Timeout) => Err(Error::TransferTimeout),
            Err(e) => Err(e),
        }
    }

    /// Transfers leadership to another voter, if one is connected, before this member stops. Returns `true` if this member
    /// is no longer the leader.
    pub async fn transfer_before_stop(&self) -> bool {
        let own = self.shared.identity.member_id.0;
        let options = &self.shared.options;
        let begin = Instant::now();
        let mut offered: Option<Instant> = None;
        loop {
            match self.leader() {
                leader if leader != own && (leader != 0 || offered.is_none()) => return true,
                // The others have stopped, too, as when a whole cluster does.
                _ if !self.has_successor() => return false,
                // This member has stepped down, and an election is in progress.
                0 if offered.is_some_and(|at| at.elapsed() < 2 * options.election_timeout) => {
                    tokio::time::sleep(HAND_OVER_LOOK).await;
                    continue;
                }
                0 => return false,
                _ => {}
            }

            if begin.elapsed() >= options.request_timeout() {
                return false;
            }

            // The chosen voter has one election timeout to take over; then the next one is tried.
            if offered.is_none_or(|at| at.elapsed() >= options.election_timeout) {
                offered = Some(Instant::now());
                if self.ask(ReplicaRequest::ResignLeadership).await.is_err() {
                    return false;
                }
            }

            tokio::time::sleep(HAND_OVER_LOOK).await;
        }
    }

    fn has_successor(&self) -> bool {
        let own = self.shared.identity.member_id;
        let unreachable = self.unreachable_members();
        let voters = self
            .members()
            .into_iter()
            .filter(|member| !member.is_learner);
        let mut ids = voters.map(|member| MemberId(member.id));
        ids.any(|id| id != own && !unreachable.contains(&id))
    }

    pub(crate) async fn change(
        &self,
        caller: &AuthInfo,
        ops: Vec<MemberOp>,
    ) -> Result<Vec<pb::Member>, Error> {
        let change = |id: kvorum_core::RequestId| {
            ReplicaRequest::ChangeMembership(MemberChange {
                request_id: id.0,
                ops,
                caller: caller.to_wire(),
            })
        };
        match self.ask(change).await? {
            ReplicaResponse::Applied(Ok(CommandResult::Members(members))) => Ok(members),
            ReplicaResponse::Applied(Err(e)) | ReplicaResponse::Rejected(e) => Err(e),
            _ => Err(Error::Stopped),
        }
    }

    /// Validates and normalizes peer URLs. `of` is the member they are for, if it exists.
    pub(crate) fn checked_urls(
        &self,
        given: &[String],
        of: Option<MemberId>,
    ) -> Result<Vec<String>, MembershipError> {
        let urls = peer_urls(given)?;
        let members = self.members();
        let others = members.iter().filter(|m| Some(MemberId(m.id)) != of);
        let theirs: Vec<PeerUrl> = others
            .flat_map(|m| &m.peer_ur_ls)
            .filter_map(|url| PeerUrl::parse(url).ok())
            .filter(|url| !is_placeholder(url))
            .collect();

        for url in &urls {
            let reason = PeerUrl::parse(url)
                .ok()
                .and_then(|url| url_conflict(&url, &theirs));
            if let Some(reason) = reason {
                let url = url.chars().take(SHOWN_CHARS).collect();
                return Err(MembershipError::Url { url, reason });
            }
        }

        Ok(urls)
    }
}

/// Returns the reason for which a peer URL cannot work with those of the other members.
fn url_conflict(url: &PeerUrl, theirs: &[PeerUrl]) -> Option<&'static str> {
    if !url.is_https && !theirs.is_empty() && theirs.iter().all(|u| u.is_https) {
        return Some("is not encrypted, but the members of this cluster use TLS: use https://");
    }
    if url.is_loopback() && theirs.iter().any(|u| !u.is_loopback()) {
        return Some(
            "is a loopback address, but there are members on other machines: use an address that all can reach",
        );
    }
    None
}

fn added(id: u64, members: Vec<pb::Member>) -> Result<AddedMember, MembershipError> {
    let member = members.iter().find(|m| m.id == id).cloned();
    // It was removed again since.
    let member = member.ok_or(Error::MemberNotFound)?;
    Ok(AddedMember { member, members })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_that_the_others_cannot_use_are_refused_with_a_reason() {
        let all = |urls: &[&str]| -> Vec<PeerUrl> {
            urls.iter()
                .map(|u| PeerUrl::parse(u).expect("a URL"))
                .collect()
        };
        for (url, theirs, refused) in [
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
            let found = url_conflict(&parsed, &all(theirs));
            assert_eq!(
                found.is_some(),
                refused,
                "{url} beside {theirs:?}: {found:?}"
            );
        }
    }
}
