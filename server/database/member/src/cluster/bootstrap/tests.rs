//! Bootstrap tests, including the error messages that operators see.

use std::cell::RefCell;

use super::*;
use crate::identity::member_of;

/// Responses by the first URL of each queried member.
#[derive(Default)]
struct FakeRemote {
    responses: Vec<(&'static str, PeerMembersResponse)>,
    queries: RefCell<usize>,
    /// Responses from the second query on.
    later: Option<PeerMembersResponse>,
}

impl RemoteMembers for FakeRemote {
    fn members(&self, urls: &[Vec<String>], _: Duration) -> Vec<PeerMembersResponse> {
        *self.queries.borrow_mut() += 1;
        let respond = |urls: &Vec<String>| {
            if self.later.is_some() && *self.queries.borrow() > 1 {
                return self.later.clone();
            }
            let found = self.responses.iter().find(|(url, _)| urls[0] == *url);
            found.map(|(_, response)| response.clone())
        };
        urls.iter().filter_map(respond).collect()
    }
}

const A: &str = "http://10.0.0.1:2380";
const B: &str = "http://10.0.0.2:2380";
const C: &str = "http://10.0.0.3:2380";

fn options(name: &str, url: &str, cluster: &[(&str, &str)], state: ClusterState) -> MemberOptions {
    MemberOptions {
        name: name.into(),
        peer_urls: vec![url.into()],
        initial_cluster: cluster
            .iter()
            .map(|(name, url)| InitialMember {
                name: (*name).into(),
                peer_urls: vec![(*url).into()],
            })
            .collect(),
        cluster_state: state,
        cluster_token: "tkn".into(),
        heartbeat_interval: Duration::from_millis(1),
        ..MemberOptions::default()
    }
}

const THREE: &[(&str, &str)] = &[("a", A), ("b", B), ("c", C)];

fn initial_identity() -> StoredIdentity {
    bootstrap_new_member(
        &options("a", A, THREE, ClusterState::New),
        &FakeRemote::default(),
    )
    .expect("bootstraps")
}

/// Returns the response of a member of the new cluster, altered by `change`.
fn response(change: impl FnOnce(&mut PeerMembersResponse)) -> PeerMembersResponse {
    let identity = initial_identity();
    let mut response = PeerMembersResponse {
        cluster_id: identity.cluster_id.0,
        member_id: identity.members[1].id.0,
        members: identity.members.iter().map(member_of).collect(),
        cluster_version: "3.6.0".into(),
        ..Default::default()
    };
    change(&mut response);
    response
}

fn error_text(result: Result<StoredIdentity, BootstrapError>) -> String {
    result.expect_err("must be rejected").to_string()
}

#[test]
fn initial_members_agree_on_ids() {
    let at = |name, url| {
        bootstrap_new_member(
            &options(name, url, THREE, ClusterState::New),
            &FakeRemote::default(),
        )
        .expect("bootstraps")
    };
    let a = at("a", A);
    let b = at("b", B);
    assert_eq!(a.cluster_id, b.cluster_id);
    assert_eq!(a.members, b.members);
    assert_eq!(a.members[1].id, b.member_id);
    assert_ne!(a.member_id, b.member_id);
    assert_eq!(a.origin, MemberOrigin::Bootstrapping);
}

#[test]
fn single_member_has_etcd_ids_and_queries_no_peers() {
    let remote = FakeRemote::default();
    let alone = MemberOptions {
        cluster_token: "etcd-cluster".into(),
        ..MemberOptions::default()
    };
    let identity = bootstrap_new_member(&alone, &remote).expect("bootstraps");
    assert_eq!(identity.member_id.0, 0x8e9e_05c5_2164_694d);
    assert_eq!(*remote.queries.borrow(), 0);
}

#[test]
fn rejects_inconsistent_settings_with_etcd_messages() {
    for (name, url, cluster, expected) in [
        (
            "d",
            A,
            THREE,
            "couldn't find local name \"d\" in the initial cluster configuration",
        ),
        (
            "a",
            B,
            THREE,
            "--initial-cluster has a=http://10.0.0.1:2380 but missing from \
             --initial-advertise-peer-urls=http://10.0.0.2:2380",
        ),
        ("a", A, &[("a", A), ("b", A)], "has duplicate url"),
        (
            "a",
            A,
            &[("a", "nonsense")],
            "initial-cluster: invalid peer URLs",
        ),
        ("a", "ftp://x:1", &[("a", A)], "invalid peer URLs [\"ftp"),
    ] {
        let error = bootstrap_new_member(
            &options(name, url, cluster, ClusterState::New),
            &FakeRemote::default(),
        );
        let error = error_text(error);
        assert!(error.contains(expected), "{error}");
    }

    let mut two = options("a", A, &[("a", A)], ClusterState::New);
    two.peer_urls.push(B.into());
    let error = error_text(bootstrap_new_member(&two, &FakeRemote::default()));
    let expected = "--initial-advertise-peer-urls has http://10.0.0.2:2380 but missing from --initial-cluster=a=";
    assert!(error.contains(expected), "{error}");
}

#[test]
fn rejects_bootstrap_that_contradicts_running_cluster() {
    let started = response(|response| {
        response.members[0]
            .client_urls
            .push("http://10.0.0.1:2379".into())
    });
    let fresh = response(|_| {});
    let removed = response(|response| {
        let removed_member = response.members.remove(0);
        response.removed.push(removed_member.id);
    });
    let other = response(|response| response.cluster_id = 5);

    let new = |response: &PeerMembersResponse| {
        let remote = FakeRemote {
            responses: vec![(C, response.clone())],
            ..FakeRemote::default()
        };
        bootstrap_new_member(&options("a", A, THREE, ClusterState::New), &remote)
    };
    assert!(new(&fresh).is_ok());

    let wiped = error_text(new(&started));
    let id = initial_identity().member_id.to_string();
    assert!(wiped.contains("has already been bootstrapped"), "{wiped}");

    let command = format!("kvorum member replace {id} --name a --peer-urls {A}");
    assert!(wiped.contains(&command), "{wiped}");
    let removed_member = new(&removed).expect_err("removed");
    assert!(
        matches!(removed_member, BootstrapError::Removed(_)),
        "{removed_member}"
    );

    let elsewhere = error_text(new(&other));
    assert!(elsewhere.contains("belongs to cluster 5"), "{elsewhere}");
    assert!(elsewhere.contains("kvorum member add a"), "{elsewhere}");

    let misconfigured =
        response(|response| (response.cluster_id, response.cluster_version) = (5, String::new()));
    let misconfigured = error_text(new(&misconfigured));
    assert!(
        misconfigured.contains("move the files out of its data directory"),
        "{misconfigured}"
    );
}

#[test]
fn joining_member_uses_assigned_id() {
    let known = response(|response| response.members[0].id = 77);
    let remote = FakeRemote {
        responses: vec![(B, known)],
        ..FakeRemote::default()
    };
    let joined = bootstrap_new_member(&options("a", A, THREE, ClusterState::Existing), &remote)
        .expect("known");
    assert_eq!(joined.member_id, MemberId(77));
    assert_eq!(joined.cluster_id, initial_identity().cluster_id);
    assert_eq!(joined.origin, MemberOrigin::Joined);
    assert_eq!(joined.members.len(), 3);
}

#[test]
fn joining_member_retries_until_added() {
    let remote = FakeRemote {
        responses: vec![(B, response(|response| response.members.truncate(2)))],
        later: Some(response(|_| {})),
        ..FakeRemote::default()
    };
    let c = options("c", C, THREE, ClusterState::Existing);
    assert!(bootstrap_new_member(&c, &remote).is_ok());
    assert_eq!(*remote.queries.borrow(), 2);
}

#[test]
fn rejects_invalid_join() {
    let once = |response: Option<PeerMembersResponse>| {
        let remote = FakeRemote {
            responses: response.map(|response| (B, response)).into_iter().collect(),
            ..FakeRemote::default()
        };
        let options = options("a", A, THREE, ClusterState::Existing);
        let initial = initial_members(&options, &[A.into()]).expect("well formed");
        let others = others(&initial, &initial[0]);

        error_text(join_once(
            &initial,
            &initial[0],
            &others,
            &remote,
            Duration::ZERO,
        ))
    };
    for (response, expected) in [
        (
            None,
            "could not retrieve cluster information from the given URLs. Check that the other members are running and \
             reachable. If they run etcd, this member cannot join them",
        ),
        (
            Some(response(|response| response.members.truncate(2))),
            "error validating peerURLs a=http://10.0.0.1:2380,b=http://10.0.0.2:2380,c=http://10.0.0.3:2380: member \
             count is unequal",
        ),
        (
            Some(response(|response| {
                response.members[2].peer_urls = vec!["http://x:1".into()]
            })),
            "no match found for existing member",
        ),
        (
            Some(response(|response| {
                response.members[0].client_urls = vec!["http://x:1".into()]
            })),
            "has already been bootstrapped",
        ),
        (
            Some(response(|response| {
                response.cluster_version = "3.9.0".into()
            })),
            "incompatible with current running cluster",
        ),
    ] {
        let error = once(response);
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn rejects_data_of_another_member() {
    let of_b = StoredIdentity {
        member_id: initial_identity().members[1].id,
        name: "b".into(),
        ..initial_identity()
    };
    let at =
        |name, url| verify_existing_member(&of_b, &options(name, url, THREE, ClusterState::New));
    assert_eq!(at("b", B), Ok(()));

    // The member may change its own name or address.
    assert_eq!(at("renamed", B), Ok(()));
    assert_eq!(at("b", "http://10.0.0.9:2380"), Ok(()));

    let duplicate = at("a", B).expect_err("a's name").to_string();
    assert!(
        duplicate.contains("the name \"a\" already belongs to member"),
        "{duplicate}"
    );

    let swapped = at("a", A).expect_err("a's address").to_string();
    let a = initial_identity().member_id.to_string();
    let command = format!("kvorum member replace {a} --name a --peer-urls {A}");
    assert!(swapped.contains("holds the files of member"), "{swapped}");
    assert!(swapped.contains(&command), "{swapped}");
}

#[test]
fn advertised_address_matches_a_name_that_resolves_to_it() {
    for (advertised, is_accepted) in [
        ("http://127.0.0.1:2380", true),
        ("http://127.0.0.1:2381", false),
        ("https://127.0.0.1:2380", false),
    ] {
        let options = options(
            "a",
            advertised,
            &[("a", "http://localhost:2380")],
            ClusterState::New,
        );
        let identity = bootstrap_new_member(&options, &FakeRemote::default());
        assert_eq!(identity.is_ok(), is_accepted, "{advertised}");
    }
}
