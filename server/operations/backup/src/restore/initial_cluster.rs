//! Parser for `--initial-cluster`: `a=http://…,b=http://…`.

use std::collections::BTreeMap;

use kvorum_core::membership::PeerUrl;
use kvorum_core::{ClusterId, MemberId};
use kvorum_member::internals::{cluster_id, member_id};
use kvorum_proto::etcdserverpb as pb;

use crate::offline::{OfflineError, rejected};

/// Member names with their peer URLs.
pub type InitialCluster = BTreeMap<String, Vec<String>>;

/// Parses `name=url` pairs. A name may be repeated, but a URL may not.
pub fn parse_initial_cluster(text: &str) -> Result<InitialCluster, OfflineError> {
    let mut cluster = InitialCluster::new();
    for part in text.split(',').map(str::trim).filter(|p| !p.is_empty()) {
        let pair = part
            .split_once('=')
            .filter(|(name, url)| !name.is_empty() && PeerUrl::parse(url).is_ok());
        let Some((name, url)) = pair else {
            return Err(rejected(format!(
                "--initial-cluster: {part:?} is not name=url; example: a=http://10.0.0.1:2380,b=http://10.0.0.2:2380"
            )));
        };
        if cluster.values().flatten().any(|known| known == url) {
            return Err(rejected(format!(
                "--initial-cluster: {url} is listed twice: peer URLs must be unique"
            )));
        }

        cluster
            .entry(name.to_owned())
            .or_default()
            .push(url.to_owned());
    }

    if cluster.is_empty() {
        return Err(rejected("--initial-cluster contains no member"));
    }
    Ok(cluster)
}

/// Members of a new cluster with their IDs.
#[derive(Debug)]
pub(super) struct InitialMembers {
    pub(super) cluster_id: ClusterId,
    pub(super) list: Vec<pb::Member>,
}

impl InitialMembers {
    /// Derives the member IDs. `salt` distinguishes them from those of other clusters with the same URLs and token.
    pub(super) fn new(cluster: &InitialCluster, token: &str, salt: &str) -> Self {
        let token = format!("{token}{salt}");
        let mut list: Vec<pb::Member> = cluster
            .iter()
            .map(|(name, urls)| {
                let mut urls = urls.clone();
                urls.sort();
                pb::Member {
                    id: member_id(&urls, &token).0,
                    name: name.clone(),
                    peer_urls: urls,
                    ..Default::default()
                }
            })
            .collect();
        list.sort_by_key(|member| member.id);

        let ids: Vec<MemberId> = list.iter().map(|member| MemberId(member.id)).collect();
        Self {
            cluster_id: cluster_id(&ids),
            list,
        }
    }

    /// Returns the member called `name`, which must have exactly these peer URLs.
    pub(super) fn own(
        &self,
        name: &str,
        peer_urls: &[String],
    ) -> Result<&pb::Member, OfflineError> {
        let member = self.list.iter().find(|member| member.name == name).ok_or_else(|| {
            let names: Vec<&str> = self.list.iter().map(|m| m.name.as_str()).collect();
            rejected(format!(
                "--initial-cluster has no member named {name:?}, only {}: set --name to this member's name",
                names.join(", ")
            ))
        })?;

        let mut peer_urls = peer_urls.to_vec();
        peer_urls.sort();
        if member.peer_urls != peer_urls {
            return Err(rejected(format!(
                "--initial-cluster has {name}={}, but --initial-advertise-peer-urls is {}: they must match",
                member.peer_urls.join(","),
                peer_urls.join(",")
            )));
        }

        Ok(member)
    }
}
