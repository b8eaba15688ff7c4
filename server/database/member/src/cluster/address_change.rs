//! Updates the member list after members have moved to new addresses.
//!
//! The transport uses a new address as soon as it learns of it (see `peer::addresses`). This restores the quorum, which
//! is then used to commit the address.

use std::time::Duration;

use kvorum_core::auth::AuthInfo;
use kvorum_core::membership::{PeerUrl, peer_urls};
use kvorum_core::{Error, MemberId};
use kvorum_peer::placeholder_url;
use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::kvorumpb::{PeerRequest, PeerStatusRequest, peer_request, peer_response};
use tokio::time::{sleep, timeout};

use crate::cluster::membership::MembershipError;
use crate::duty::{Duty, Failure, Needs};
use crate::handle::{ClusterHandle, MemberHandle};

/// How often the member list is compared with this member's address.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Relocation timeouts: for each member to respond at its new address, and for all commits.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
const COMMIT_TIMEOUT: Duration = Duration::from_secs(15);

/// Error from relocating members.
#[derive(Debug, thiserror::Error)]
pub enum RelocateError {
    /// No member has this name or ID.
    #[error("unknown member {0:?}\n`kvorum member list` shows the names")]
    UnknownMember(String),
    /// Not an IP address or host name.
    #[error("invalid host {0:?}\nSpecify an IP address or a host name without a port")]
    InvalidHost(String),
    /// The member does not respond at its new address.
    #[error(
        "failed to reach member {name} at its new address: {reason}\nCheck that it is running there, or omit it: it \
         announces its address when it reaches another member"
    )]
    Unreachable {
        /// Name of the member.
        name: String,
        /// Last error.
        reason: String,
    },
    /// The reachable members do not form a quorum.
    #[error(
        "failed to update the member list: no quorum\nSpecify the new address of every member that has moved"
    )]
    NoQuorum,
    /// The member list does not accept the new URLs.
    #[error("failed to update the member list: {0}")]
    Rejected(MembershipError),
}

/// Keeps the peer URLs in the member list current.
///
/// An address is committed by a peer that has reached the member there, because a wrong one could cost the quorum.
/// Only a sole voter, which needs no peer, commits its own.
#[derive(Debug, Default)]
pub struct AddressUpdates {
    is_own_committed: bool,
}

impl Duty for AddressUpdates {
    const NAME: &'static str = "update the addresses in the member list";
    const INTERVAL: Duration = CHECK_INTERVAL;
    const NEEDS: Needs = Needs::Ready;
    /// The server commits its own address as soon as it is ready.
    const PAUSES_FIRST: bool = true;

    async fn step(&mut self, member: &MemberHandle) -> Result<(), Failure> {
        let cluster = member.cluster();
        let mut results = Vec::new();
        if !self.is_own_committed {
            let committed = cluster.commit_own_address().await;
            self.is_own_committed = committed.is_ok();
            results.push(committed.map_err(Failure::from));
        }

        for (id, urls) in member.shared.peers.moved_peers() {
            // If the peer is not there, `member-down` reports that.
            let probed = cluster.probe(&id.to_string(), id, urls.clone()).await;
            if probed.is_ok() {
                let committed = cluster.commit_address(id, &urls).await;
                results.push(committed.map_err(Failure::from));
            }
        }
        Failure::combine(results, "; ")
    }
}

impl From<MembershipError> for Failure {
    fn from(error: MembershipError) -> Self {
        match error {
            MembershipError::Rejected(error) => error.into(),
            MembershipError::Url { .. } => Self::error(error),
        }
    }
}

impl ClusterHandle<'_> {
    /// Commits this member's peer URLs if it is the only voter.
    ///
    /// # Errors
    /// Fails if the member list does not accept them.
    pub async fn commit_own_address(self) -> Result<(), MembershipError> {
        let own = self.handle.identity().member_id;
        let peers = &self.handle.shared.peers;
        let members = self.handle.members();
        let mut others = members.iter().filter(|member| member.id != own.0);
        let is_due = others.all(|member| member.is_learner && peers.announces_urls());
        if peers.own_urls().is_empty() || !is_due {
            return Ok(());
        }

        self.commit_address(own, peers.own_urls()).await
    }

    /// Connects to members at new hosts and commits their addresses and this member's. Works without an initial quorum.
    /// Each move is a member name or ID and a comma-separated list of hosts. Schemes and ports are unchanged.
    ///
    /// # Errors
    /// Fails if a name or host is invalid, a member does not respond, or there is still no quorum. Nothing is committed
    /// unless every named member has responded at its new address.
    pub async fn relocate(
        self,
        moves: &[(String, String)],
    ) -> Result<Vec<pb::Member>, RelocateError> {
        let own = self.handle.identity().member_id;
        let peers = &self.handle.shared.peers;
        let members = self.handle.members();
        let mut targets = vec![(own, peers.own_urls().to_vec())];
        let mut probes = Vec::new();

        for (name, hosts) in moves {
            let is_named = |member: &&pb::Member| {
                member.name == *name || MemberId(member.id).to_string() == *name
            };
            let member = members
                .iter()
                .find(is_named)
                .ok_or_else(|| RelocateError::UnknownMember(name.clone()))?;
            let id = MemberId(member.id);
            let urls = urls_at(member, hosts)?;

            // This member's address comes from its own configuration.
            if id != own {
                probes.push(self.probe(name, id, urls.clone()));
                targets.push((id, urls));
            }
        }

        futures_util::future::try_join_all(probes).await?;

        peers.announce_urls();
        for (id, urls) in &targets {
            peers.set_hint(*id, urls);
        }

        let commit_all = async {
            for (id, urls) in targets.iter().filter(|(_, urls)| !urls.is_empty()) {
                while let Err(error) = self.commit_address(*id, urls).await {
                    if matches!(error, MembershipError::Url { .. }) {
                        return Err(RelocateError::Rejected(error));
                    }
                    sleep(CHECK_INTERVAL / 10).await;
                }
            }
            Ok(self.handle.members())
        };
        let committed = timeout(COMMIT_TIMEOUT, commit_all).await;
        committed.unwrap_or(Err(RelocateError::NoQuorum))
    }

    /// Checks that a member responds at these URLs.
    async fn probe(self, name: &str, id: MemberId, urls: Vec<String>) -> Result<(), RelocateError> {
        let request = PeerRequest {
            request: Some(peer_request::Request::Status(PeerStatusRequest::default())),
        };
        let reason = match self
            .handle
            .shared
            .peers
            .request(&urls, request, PROBE_TIMEOUT)
            .await
        {
            Ok(Ok(peer_response::Response::Status(status))) if status.member_id == id.0 => {
                return Ok(());
            }
            Ok(Ok(_)) => "the address belongs to another member".to_owned(),
            Ok(Err(error)) => error.to_string(),
            Err(_) => Error::Stopped.to_string(),
        };

        Err(RelocateError::Unreachable {
            name: name.to_owned(),
            reason,
        })
    }

    /// Sets the peer URLs of a member if they differ from those in the member list.
    async fn commit_address(self, id: MemberId, urls: &[String]) -> Result<(), MembershipError> {
        let urls = peer_urls(urls)?;
        if peer_urls(&self.listed_urls(id)).as_ref() == Ok(&urls) {
            return Ok(());
        }

        // No two members may have the same URL, so two that have swapped addresses would wait for each other.
        let own = self.handle.identity().member_id;
        let caller = AuthInfo::internal();
        for other in self.handle.members() {
            let holder = MemberId(other.id);
            let holds_url = holder != id && other.peer_urls.iter().any(|url| urls.contains(url));
            if holds_url && (holder == own || !self.handle.shared.peers.is_at_listed_url(holder)) {
                self.member_update(&caller, holder, &[placeholder_url(holder)])
                    .await?;
            }
        }

        self.member_update(&caller, id, &urls).await?;
        tracing::info!(
            member = %id,
            ?urls,
            "updated peer URLs in the member list"
        );
        Ok(())
    }

    fn listed_urls(self, id: MemberId) -> Vec<String> {
        let member = self
            .handle
            .members()
            .into_iter()
            .find(|member| member.id == id.0);
        member.map(|member| member.peer_urls).unwrap_or_default()
    }
}

/// Returns the peer URLs of a member at other hosts.
fn urls_at(member: &pb::Member, hosts: &str) -> Result<Vec<String>, RelocateError> {
    let listed = member
        .peer_urls
        .iter()
        .find_map(|url| PeerUrl::parse(url).ok());
    let url_at = |host: &str| {
        let url = PeerUrl {
            host: host.trim().trim_matches(['[', ']']).to_owned(),
            ..listed.clone()?
        };
        PeerUrl::parse(&url.to_string())
            .ok()
            .map(|url| url.to_string())
    };

    let urls = hosts
        .split(',')
        .map(|host| url_at(host).ok_or_else(|| RelocateError::InvalidHost(host.to_owned())));
    urls.collect()
}
