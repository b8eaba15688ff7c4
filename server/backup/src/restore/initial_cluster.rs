//! Parser for `--initial-cluster`: `a=http://…,b=http://…`.

use std::collections::BTreeMap;

use kvorum_core::membership::PeerUrl;
use kvorum_core::{ClusterId, MemberId};
use kvorum_proto::etcdserverpb as pb;

use super::{OfflineError, refused};
use crate::cluster::identity::{cluster_id, member_id};

/// Member names with their peer URLs.
pub type InitialCluster = BTreeMap<String, Vec<String>>;

/// Parses `name=url` pairs; a name may occur more than once.
///
/// # Errors
/// Returns an error if a part is not such a pair or a URL is repeated.
pub fn parse_initial_cluster(text: &str) -> Result<InitialCluster, OfflineError> {
    let mut cluster = InitialCluster::new();
    for part in text.split(',').map(str::trim).filter(|p| !p.is_empty()) {
        let pair = part
            .split_once('=')
            .filter(|(name, url)| !name.is_empty() && PeerUrl::parse(url).is_ok());
        let Some((name, url)) = pair else {
            return Err(refused(format!(
                "--initial-cluster: {part:?} is not name=url: write a=http://10.0.0.1:2380,b=http://10.0.0.2:2380"
            )));
        };
        if cluster.values().flatten().any(|known| known == url) {
            return Err(refused(format!(
                "--initial-cluster: {url} is given twice: each member has its own"
            )));
        }

        cluster
            .entry(name.to_owned())
            .or_default()
            .push(url.to_owned());
    }

    if cluster.is_empty() {
        return Err(refused("--initial-cluster contains no member"));
    }
    Ok(cluster)
}

/// Members of a new cluster with their ids.
#[derive(Debug)]
pub(super) struct InitialMembers {
    pub(super) cluster_id: ClusterId,
    pub(super) list: Vec<pb::Member>,
}

impl InitialMembers {
    /// Derives the ids of all members. `salt` makes them differ from those of any cluster with the same URLs and
    /// token.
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
                    peer_ur_ls: urls,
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
    ///
    /// # Errors
    /// Returns an error if there is no such member or its URLs differ.
    pub(super) fn own(
        &self,
        name: &str,
        peer_urls: &[String],
    ) -> Result<&pb::Member, OfflineError> {
        let member = self.list.iter().find(|member| member.name == name);
        let member = member.ok_or_else(|| {
            let names: Vec<&str> = self.list.iter().map(|m| m.name.as_str()).collect();
            refused(format!(
                "--initial-cluster has no member called {name:?}, only {}: give this member's --name",
                names.join(", ")
            ))
        })?;

        let mut peer_urls = peer_urls.to_vec();
        peer_urls.sort();
        if member.peer_ur_ls != peer_urls {
            return Err(refused(format!(
                "--initial-cluster has {name}={}, and --initial-advertise-peer-urls is {}: they must be the same",
                member.peer_ur_ls.join(","),
                peer_urls.join(",")
            )));
        }

        Ok(member)
    }
}
