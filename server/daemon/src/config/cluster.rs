//! Bootstrap and membership settings.

use kvorum_member::{ClusterState, InitialMember};
use kvorum_settings as catalog;

use super::error::InvalidValue;
use super::parser::{ConfigParser, split};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ClusterSettings {
    /// Cluster token, from which IDs are derived.
    pub(crate) token: String,
    /// Initial members; empty for a single-member cluster.
    pub(crate) initial: Vec<InitialMember>,
    /// Bootstrap mode of a member with an empty data directory.
    pub(crate) state: ClusterState,
    /// Reject membership changes that could cause loss of quorum.
    pub(crate) strict: bool,
    pub(crate) learners_max: usize,
    /// As a learner, request promotion automatically.
    pub(crate) auto_promote: bool,
}

impl ClusterSettings {
    /// Returns the token as a name for the cluster, unless it is etcd's default, which all clusters would share.
    pub(crate) fn chosen_token(&self) -> Option<String> {
        (self.token != "etcd-cluster").then(|| self.token.clone())
    }
}

impl ClusterSettings {
    /// Returns `true` if the listed members create a new cluster.
    pub(super) fn is_initial_cluster(&self) -> bool {
        self.state == ClusterState::New
    }
}

pub(crate) fn read(parser: &mut ConfigParser) -> Option<ClusterSettings> {
    let token = parser.name(catalog::INITIAL_CLUSTER_TOKEN);
    let parse_url = parser.advertised_url();
    let initial = if parser.is_set(catalog::INITIAL_CLUSTER) {
        parser.read(catalog::INITIAL_CLUSTER, |text| {
            initial_cluster(text, parse_url)
        })
    } else {
        Some(Vec::new())
    };

    let state = parser.choice(catalog::INITIAL_CLUSTER_STATE);
    let strict = parser.flag(catalog::STRICT_RECONFIG_CHECK);
    let learners = parser.count(catalog::MAX_LEARNERS);
    let auto_promote = parser.flag(catalog::AUTO_PROMOTE);
    let initial = initial?;
    let state = match state? {
        "existing" => ClusterState::Existing,
        _ => ClusterState::New,
    };
    if state == ClusterState::Existing && initial.is_empty() {
        parser.add_error(
            catalog::INITIAL_CLUSTER_STATE,
            "a joining member needs its peers' addresses; add --initial-cluster with all members, including this one",
        );
    }

    if state == ClusterState::New && initial.iter().any(|member| member.name.is_empty()) {
        parser.add_error(
            catalog::INITIAL_CLUSTER,
            "missing member name; expected NAME=https://HOST:2380",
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
    parse_url: fn(&str) -> Result<String, InvalidValue>,
) -> Result<Vec<InitialMember>, InvalidValue> {
    let mut members: Vec<InitialMember> = Vec::new();
    for part in split(text) {
        let (name, url) = part
            .split_once('=')
            .ok_or_else(|| format!("invalid member {part:?}; expected NAME=https://HOST:2380"))?;
        let name = name.trim();
        let url = parse_url(url.trim())?;
        match members.iter_mut().find(|member| member.name == name) {
            Some(known) => known.peer_urls.push(url),
            None => members.push(InitialMember {
                name: name.to_owned(),
                peer_urls: vec![url],
            }),
        }
    }

    if members.is_empty() {
        Err("must not be empty; omit it for a single-member cluster".into())
    } else {
        Ok(members)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_initial_cluster() {
        let read = initial_cluster(
            "a=http://x:1, b=http://y:1 ,a=http://x:2,",
            crate::config::url::advertise,
        )
        .expect("well formed");
        let urls: Vec<_> = read
            .iter()
            .map(|member| (member.name.as_str(), member.peer_urls.join(" ")))
            .collect();
        assert_eq!(
            urls,
            [
                ("a", "http://x:1 http://x:2".to_owned()),
                ("b", "http://y:1".to_owned())
            ]
        );

        let unnamed = initial_cluster("a=http://x:1,=http://y:1", crate::config::url::advertise)
            .expect("as etcdctl prints it");
        assert_eq!(unnamed[1].name, "");

        for (bad, part) in [
            ("", "omit it"),
            ("http://x:1", "invalid member"),
            ("a=x:1", "missing scheme"),
            ("a=http://x", "missing port"),
        ] {
            let error = initial_cluster(bad, crate::config::url::advertise)
                .expect_err("invalid value")
                .to_string();
            assert!(error.contains(part), "{bad:?}: {error}");
        }
    }
}
