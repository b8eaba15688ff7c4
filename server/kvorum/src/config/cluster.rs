//! Settings of the initial cluster and of membership changes.

use kvorum_member::{ClusterState, InitialMember};

use super::options;
use super::parser::{ConfigParser, split};

/// Maximum of `max-learners`.
const LEARNERS_MAX: u64 = 64;

/// Bootstrap of this member, and rules for membership changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ClusterSettings {
    /// Cluster token, from which ids are derived.
    pub(crate) token: String,
    /// All members at the first start; empty for this one alone.
    pub(crate) initial: Vec<InitialMember>,
    /// Bootstrap mode of a member with an empty data directory.
    pub(crate) state: ClusterState,
    /// Rejects changes that could cost the quorum.
    pub(crate) strict: bool,
    /// Maximum number of learners.
    pub(crate) learners_max: usize,
    /// As a learner, this member requests its promotion.
    pub(crate) auto_promote: bool,
}

impl ClusterSettings {
    /// Returns `true` if the listed members create a new cluster.
    pub(super) fn is_initial_cluster(&self) -> bool {
        self.state == ClusterState::New
    }
}

/// Parses the settings.
pub(super) fn read(reader: &mut ConfigParser) -> Option<ClusterSettings> {
    let token = reader.name(options::INITIAL_CLUSTER_TOKEN);
    let parse_url = reader.advertised_url();
    let initial = if reader.is_set(options::INITIAL_CLUSTER) {
        reader.read(options::INITIAL_CLUSTER, |text| {
            initial_cluster(text, parse_url)
        })
    } else {
        Some(Vec::new())
    };

    let state = reader.read(options::INITIAL_CLUSTER_STATE, |text| match text {
        "new" => Ok(ClusterState::New),
        "existing" => Ok(ClusterState::Existing),
        _ => Err("use new or existing".to_owned()),
    });
    let strict = reader.flag(options::STRICT_RECONFIG_CHECK);
    let learners = reader.count(options::MAX_LEARNERS, 1, LEARNERS_MAX);
    let auto_promote = reader.flag(options::AUTO_PROMOTE);
    let initial = initial?;
    let state = state?;
    if state == ClusterState::Existing && initial.is_empty() {
        reader.add_error(
            options::INITIAL_CLUSTER_STATE,
            "a joining member needs the addresses of its peers: add --initial-cluster with all members, including this \
             one",
        );
    }

    if state == ClusterState::New && initial.iter().any(|m| m.name.is_empty()) {
        reader.add_error(
            options::INITIAL_CLUSTER,
            "a member without a name: write NAME=https://HOST:2380",
        );
    }

    Some(ClusterSettings {
        token: token?,
        initial,
        state,
        strict: strict?,
        learners_max: usize::try_from(learners?).ok()?,
        auto_promote: auto_promote?,
    })
}

/// Parses `a=https://x:2380,b=https://y:2380`; a name may be repeated with another URL. Names may be empty, as etcdctl
/// prints them for members that have not started yet.
fn initial_cluster(
    text: &str,
    parse_url: fn(&str) -> Result<String, String>,
) -> Result<Vec<InitialMember>, String> {
    let mut members: Vec<InitialMember> = Vec::new();
    for part in split(text) {
        let (name, url) = part
            .split_once('=')
            .ok_or_else(|| format!("{part:?} is no member: write NAME=https://HOST:2380"))?;
        let name = name.trim();
        let url = parse_url(url.trim())?;
        match members.iter_mut().find(|m| m.name == name) {
            Some(known) => known.peer_urls.push(url),
            None => members.push(InitialMember {
                name: name.to_owned(),
                peer_urls: vec![url],
            }),
        }
    }

    if members.is_empty() {
        Err("must not be empty: leave it out for a cluster of one".to_owned())
    } else {
        Ok(members)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_may_have_several_urls() {
        let read = initial_cluster(
            "a=http://x:1, b=http://y:1 ,a=http://x:2,",
            crate::config::url::advertise,
        )
        .expect("well formed");
        let shown: Vec<_> = read
            .iter()
            .map(|m| (m.name.as_str(), m.peer_urls.join(" ")))
            .collect();
        assert_eq!(
            shown,
            [
                ("a", "http://x:1 http://x:2".to_owned()),
                ("b", "http://y:1".to_owned())
            ]
        );

        let unnamed = initial_cluster("a=http://x:1,=http://y:1", crate::config::url::advertise)
            .expect("as etcdctl prints it");
        assert_eq!(unnamed[1].name, "");

        for (bad, part) in [
            ("", "leave it out"),
            ("http://x:1", "is no member"),
            ("a=x:1", "scheme is missing"),
            ("a=http://x", "port is missing"),
        ] {
            let refused =
                initial_cluster(bad, crate::config::url::advertise).expect_err("must be refused");
            assert!(refused.contains(part), "{bad:?}: {refused}");
        }
    }
}
