//! Tests of the membership rules.

use std::collections::{BTreeMap, BTreeSet};

use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::kvorumpb::{
    MemberChange, MemberOp, MemberUpdate, NewMember, PublishMember, member_op::Op,
};

use super::*;
use crate::backend::MetadataWrite;
use crate::error::Error;
use crate::types::{Index, MemberId};

fn member(id: u64, name: &str, is_learner: bool) -> pb::Member {
    pb::Member {
        id,
        name: name.into(),
        peer_urls: vec![url(id)],
        client_urls: Vec::new(),
        is_learner,
    }
}

fn url(id: u64) -> String {
    format!("https://10.0.0.{id}:2380")
}

/// Creates a cluster with voters 1 to `voters`, of which those up to `started` have been started.
fn cluster(started: u64, voters: u64) -> ClusterMembership {
    ClusterMembership::initial((1..=voters).map(|id| {
        let name = if id <= started { "m" } else { "" };
        member(id, name, false)
    }))
}

fn change(ops: impl IntoIterator<Item = Op>) -> MemberChange {
    let ops = ops.into_iter().map(|op| MemberOp { op: Some(op) });
    MemberChange {
        is_automatic: false,
        admission: None,
        requester: None,
        request_id: 7,
        ops: ops.collect(),
        caller: None,
    }
}

fn new(id: u64) -> NewMember {
    NewMember {
        id,
        peer_urls: vec![url(id)],
        promote: false,
        arbiter: false,
    }
}

/// Context of a leader with ID 1 that has long been connected to these members.
fn leader_context(stable: &[u64]) -> ReconfigContext {
    let stable: BTreeSet<_> = stable.iter().map(|id| MemberId(*id)).collect();
    ReconfigContext {
        strict: true,
        learners_max: 1,
        id: MemberId(1),
        connected: stable.clone(),
        matched: stable
            .iter()
            .chain([&MemberId(1)])
            .map(|id| (*id, Index(100)))
            .collect(),
        stable,
        promotable: None,
    }
}

/// Runs all checks before a proposal.
fn check(
    members: &ClusterMembership,
    change: &MemberChange,
    leader_context: &ReconfigContext,
) -> Result<(), Error> {
    check_connections(members, change, leader_context)?;
    super::check(members, change, leader_context)
}

fn apply(members: &mut ClusterMembership, ops: impl IntoIterator<Item = Op>) -> Result<(), Error> {
    members
        .apply_change(&change(ops), &mut Vec::new())
        .map(drop)
}

#[test]
fn add_voter_requires_started_and_connected_quorum() {
    // Started members, voters, connected peers of the leader, expected result: etcd's test table for these rules.
    for (started, voters, stable, expected) in [
        (1, 1, &[][..], Ok(())),
        (2, 2, &[2], Ok(())),
        (1, 2, &[], Err(Error::NotEnoughStarted)),
        (2, 3, &[2], Err(Error::NotEnoughStarted)),
        (3, 3, &[2, 3], Ok(())),
        (3, 3, &[2], Err(Error::Unhealthy)),
        (3, 4, &[2, 3], Ok(())),
        (2, 2, &[], Err(Error::Unhealthy)),
    ] {
        let members = cluster(started, voters);
        let result = check(
            &members,
            &change([Op::Add(new(9))]),
            &leader_context(stable),
        );
        assert_eq!(result, expected, "{started} of {voters}, {stable:?}");
        let non_strict = ReconfigContext {
            strict: false,
            ..leader_context(stable)
        };
        assert_eq!(
            check(&members, &change([Op::Add(new(9))]), &non_strict),
            Ok(())
        );
    }
}

#[test]
fn add_learner_checks_connections_and_limit() {
    let mut members = cluster(3, 3);
    let add = |id| change([Op::AddLearner(new(id))]);
    assert_eq!(check(&members, &add(9), &leader_context(&[2, 3])), Ok(()));
    assert_eq!(
        check(&members, &add(9), &leader_context(&[2])),
        Err(Error::Unhealthy)
    );

    apply(&mut members, [Op::AddLearner(new(9))]).expect("allowed");
    let full = check(&members, &add(10), &leader_context(&[2, 3]));
    assert_eq!(full, Err(Error::TooManyLearners));

    let exists = check(&members, &add(9), &leader_context(&[2, 3]));
    assert_eq!(exists, Err(Error::MemberExists));
}

#[test]
fn remove_voter_requires_remaining_quorum() {
    for (started, voters, stable, id, expected) in [
        (1, 1, &[][..], 1, Err(Error::NotEnoughStarted)),
        (1, 1, &[], 5, Err(Error::MemberNotFound)),
        (1, 2, &[], 2, Ok(())),
        (1, 2, &[], 1, Err(Error::NotEnoughStarted)),
        (2, 2, &[2], 1, Ok(())),
        (3, 3, &[2, 3], 1, Ok(())),
        (3, 3, &[2, 3], 3, Ok(())),
        (3, 3, &[2], 3, Ok(())),
        (3, 3, &[2], 2, Err(Error::Unhealthy)),
        (3, 3, &[2], 1, Err(Error::Unhealthy)),
        (3, 5, &[2, 3], 5, Ok(())),
        (3, 5, &[2, 3], 3, Err(Error::NotEnoughStarted)),
    ] {
        let members = cluster(started, voters);
        let result = check(&members, &change([Op::Remove(id)]), &leader_context(stable));
        assert_eq!(result, expected, "{started}/{voters} - {id}");
    }
}

#[test]
fn last_voter_cannot_be_removed() {
    let mut members = cluster(1, 1);
    apply(&mut members, [Op::AddLearner(new(2))]).expect("allowed");
    let non_strict = ReconfigContext::default();
    let remove = change([Op::Remove(1)]);
    assert_eq!(
        check(&members, &remove, &non_strict),
        Err(Error::NotEnoughStarted)
    );
    let before = members.clone();
    let result = apply(&mut members, [Op::Remove(1)]);
    assert_eq!(result, Err(Error::NotEnoughStarted));
    assert_eq!(members, before, "a rejected change has no effect");
}

#[test]
fn promote_requires_caught_up_learner() {
    let mut members = cluster(3, 3);
    apply(&mut members, [Op::AddLearner(new(4))]).expect("allowed");
    let promote = |id| change([Op::Promote(id)]);
    let at = |matched| {
        let mut context = leader_context(&[2, 3, 4]);
        context.matched.insert(MemberId(4), Index(matched));
        context
    };

    for (id, matched, expected) in [
        (4, 100, Ok(())),
        (4, 90, Ok(())),
        (4, 89, Err(Error::LearnerNotReady)),
        (2, 100, Err(Error::MemberNotLearner)),
        (1, 100, Err(Error::MemberNotLearner)),
        (9, 100, Err(Error::MemberNotFound)),
    ] {
        assert_eq!(
            check(&members, &promote(id), &at(matched)),
            expected,
            "{id}"
        );
    }

    apply(&mut members, [Op::Promote(4)]).expect("allowed");
    let again = apply(&mut members, [Op::Promote(4)]);
    assert_eq!(again, Err(Error::MemberNotLearner));
    assert_eq!(members.voters().count(), 4);
}

#[test]
fn invalid_changes_return_etcd_errors() {
    let mut members = cluster(2, 2);
    apply(&mut members, [Op::Remove(2)]).expect("allowed");
    let same_url = NewMember {
        peer_urls: vec![url(1)],
        ..new(3)
    };
    let no_url = NewMember {
        peer_urls: Vec::new(),
        ..new(3)
    };

    for (op, expected) in [
        (Op::Add(new(1)), Error::MemberExists),
        (Op::Add(new(2)), Error::MemberNotFound),
        (Op::AddLearner(same_url), Error::PeerUrlExists),
        (Op::AddLearner(no_url), Error::MemberBadUrls),
        (Op::Remove(2), Error::MemberNotFound),
        (Op::Remove(77), Error::MemberNotFound),
        (Op::Promote(2), Error::MemberNotFound),
        (Op::Promote(1), Error::MemberNotLearner),
    ] {
        let result = apply(&mut members, [op.clone()]);
        assert_eq!(result, Err(expected), "{op:?}");
    }

    let unknown_kind = MemberChange {
        is_automatic: false,
        admission: None,
        requester: None,
        request_id: 1,
        ops: vec![MemberOp { op: None }],
        caller: None,
    };

    assert!(
        members
            .apply_change(&unknown_kind, &mut Vec::new())
            .is_err()
    );
}

#[test]
fn replaces_member_with_same_url() {
    let mut members = cluster(3, 3);
    let replacement = NewMember {
        id: 30,
        peer_urls: vec![url(3)],
        promote: true,
        arbiter: false,
    };
    let replace = change([Op::Remove(3), Op::AddLearner(replacement)]);
    assert_eq!(check(&members, &replace, &leader_context(&[2])), Ok(()));

    let mut writes = Vec::new();
    members
        .apply_change(&replace, &mut writes)
        .expect("allowed");
    assert_eq!(members.list().len(), 3);
    assert_eq!(members.voters().count(), 2);
    assert!(members.is_removed(MemberId(3)));
    assert_eq!(
        members.pending_promotions().collect::<Vec<_>>(),
        [MemberId(30)]
    );

    // A retry fails, because the old member no longer exists.
    let again = members.apply_change(&replace, &mut Vec::new());
    assert_eq!(again, Err(Error::MemberNotFound));

    // A voter that the quorum needs cannot be replaced by a learner.
    let needed = change([Op::Remove(2), Op::AddLearner(new(20))]);
    assert_eq!(
        check(&cluster(3, 3), &needed, &leader_context(&[2])),
        Err(Error::Unhealthy)
    );
}

#[test]
fn restores_from_metadata_writes() {
    let mut members = ClusterMembership::default();
    let mut writes = ClusterMembership::initial([member(1, "a", false), member(2, "b", false)])
        .to_metadata_writes();
    for write in &writes {
        let MetadataWrite::MetaPut(key, value) = write else {
            unreachable!("expected only puts")
        };
        assert!(members.restore(key, value));
    }

    let promoted = NewMember {
        promote: true,
        ..new(4)
    };
    let steps = [
        change([Op::Add(new(3)), Op::AddLearner(promoted)]),
        change([Op::Remove(2)]),
    ];
    for step in &steps {
        members.apply_change(step, &mut writes).expect("allowed");
    }

    let update = MemberUpdate {
        member_id: 3,
        peer_urls: vec!["https://other:2380".into()],
    };
    members.update(&update, &mut writes).expect("allowed");

    let attributes = PublishMember {
        member_id: 4,
        name: "d".into(),
        client_urls: vec!["https://d:2379".into()],
        ..Default::default()
    };
    members.publish(&attributes, &mut writes);

    let mut stored: BTreeMap<String, bytes::Bytes> = BTreeMap::new();
    for write in writes {
        match write {
            MetadataWrite::MetaPut(key, value) => {
                stored.insert(key, value);
            }
            MetadataWrite::MetaDelete(key) => {
                stored.remove(&key).expect("deleted row exists");
            }
            other => panic!("{other:?}"),
        }
    }

    let mut restored = ClusterMembership::default();
    for (key, value) in &stored {
        assert!(restored.restore(key, value), "{key}");
    }

    assert!(!restored.restore("alarm/0000000000000001/1", &bytes::Bytes::new()));
    assert_eq!(restored, members);
    let mut again = ClusterMembership::default();
    for row in restored.to_metadata_writes() {
        let MetadataWrite::MetaPut(key, value) = row else {
            unreachable!("expected only puts")
        };
        again.restore(&key, &value);
    }

    assert_eq!(again, members);
}

#[test]
fn update_changes_only_peer_urls() {
    let mut members = cluster(2, 2);
    let update = |member_id, url: &str| MemberUpdate {
        member_id,
        peer_urls: vec![url.into()],
    };
    let mut try_update = |id, url: &str| members.update(&update(id, url), &mut Vec::new());
    assert_eq!(try_update(9, "http://x:1"), Err(Error::MemberNotFound));
    assert_eq!(try_update(2, &url(1)), Err(Error::PeerUrlExists));

    // A member's own URL does not conflict.
    assert!(try_update(2, &url(2)).is_ok());
    assert!(try_update(2, "http://x:1").is_ok());

    let changed = members.get(MemberId(2)).expect("member exists");
    assert_eq!(changed.peer_urls, ["http://x:1"]);
    assert_eq!(changed.name, "m");
}

#[test]
fn publish_ignores_non_members() {
    let mut members = cluster(1, 2);
    apply(&mut members, [Op::Remove(2)]).expect("allowed");
    let attributes = |member_id| PublishMember {
        member_id,
        name: "ghost".into(),
        ..Default::default()
    };

    let mut writes = Vec::new();
    members.publish(&attributes(2), &mut writes);
    members.publish(&attributes(3), &mut writes);
    assert!(writes.is_empty());
    assert_eq!(members.list().len(), 1);

    // A voter cannot request a promotion.
    let promoted = PublishMember {
        promote: true,
        ..attributes(1)
    };
    members.publish(&promoted, &mut writes);
    assert_eq!(members.pending_promotions().count(), 0);
}

#[test]
fn auto_promotes_only_on_request() {
    let mut members = cluster(3, 3);
    apply(&mut members, [Op::AddLearner(new(4))]).expect("allowed");
    let mut context = leader_context(&[2, 3, 4]);
    let publish = |members: &mut ClusterMembership, promote| {
        let attributes = PublishMember {
            member_id: 4,
            name: "d".into(),
            promote,
            ..Default::default()
        };
        members.publish(&attributes, &mut Vec::new());
    };
    publish(&mut members, false);
    assert_eq!(next_promotion(&members, &context, Index(100)), None);

    publish(&mut members, true);
    let due = next_promotion(&members, &context, Index(100)).expect("caught up");
    assert_eq!(due.ops, change([Op::Promote(4)]).ops);

    // Too far behind, or disconnected.
    context.matched.insert(MemberId(1), Index(5000));
    context.matched.insert(MemberId(4), Index(3999));
    assert_eq!(next_promotion(&members, &context, Index(5000)), None);

    context.matched.insert(MemberId(4), Index(4600));
    assert!(next_promotion(&members, &context, Index(5000)).is_some());
    context.connected.remove(&MemberId(4));
    assert_eq!(next_promotion(&members, &context, Index(5000)), None);
}

#[test]
fn cluster_version_is_minimum_and_never_decreases() {
    for (current, members, expected) in [
        (None, &[Some("3.6.14"), Some("3.6.2")][..], Some("3.6.0")),
        (None, &[Some("3.6.14"), None], Some(MIN_CLUSTER_VERSION)),
        (Some("3.0.0"), &[Some("3.6.14"), None], None),
        (
            Some("3.0.0"),
            &[Some("3.6.14"), Some("3.7.0-rc.1")],
            Some("3.6.0"),
        ),
        (Some("3.6.0"), &[Some("3.6.14"), Some("3.6.1")], None),
        (
            Some("3.6.0"),
            &[Some("3.10.0"), Some("3.7.1")],
            Some("3.7.0"),
        ),
        (Some("3.7.0"), &[Some("3.6.14")], None),
        (None, &[Some("nonsense")], Some(MIN_CLUSTER_VERSION)),
    ] {
        let result = next_cluster_version(current, members.iter().copied());
        assert_eq!(result.as_deref(), expected, "{current:?} {members:?}");
    }
}

#[test]
fn connectivity_resets_after_idle_timeout() {
    let mut contacts = PeerConnectivity::new(1000);
    let id = MemberId(2);
    contacts.record_message(id, 0);
    contacts.record_message(id, 900);
    assert!(contacts.connected_for(1800, 1800).contains(&id));
    assert!(
        contacts.connected_for(1901, 0).is_empty(),
        "idle for too long"
    );

    contacts.record_message(id, 3000);
    assert!(
        contacts.connected_for(3500, 1000).is_empty(),
        "the duration restarts after a gap"
    );

    contacts.record_connected(id, 3600);
    contacts.record_connected(id, 9000);
    assert!(contacts.connected_for(9000, 5400).contains(&id));

    contacts.record_disconnected(id);
    assert!(contacts.connected_for(9000, 0).is_empty());
}

#[test]
fn parses_peer_urls_like_etcd() {
    let good = [
        ("http://localhost:2380", "http://localhost:2380"),
        (" HTTPS://a.example:1 ", "https://a.example:1"),
        ("https://[::1]:2380", "https://[::1]:2380"),
        ("unix://a:1", "unix://a:1"),
        ("http://a:0", "http://a:0"),
    ];
    for (input, stored) in good {
        assert_eq!(
            peer_urls(&[input.into()]),
            Ok(vec![stored.into()]),
            "{input}"
        );
    }

    for bad in [
        "",
        "a:1",
        "localhost",
        "http://",
        "http://a",
        "http://a:",
        "http://a:+1",
        "http://a:65536",
        "http://:1",
        "http://a:1/",
        "http://a:1/members",
        "http://a:1?x",
        "http://u@a:1",
        "http://a b:1",
        "http://[::1:1",
        "http://[x]:1",
        "http://a\n:1",
        "ftp://a:1",
        "http//a:1",
    ] {
        assert_eq!(
            peer_urls(&[bad.into()]),
            Err(Error::MemberBadUrls),
            "{bad:?}"
        );
    }

    assert_eq!(peer_urls(&[]), Err(Error::MemberBadUrls));
    let two = ["http://b:1".to_owned(), "http://a:1".to_owned()];
    assert_eq!(
        peer_urls(&two),
        Ok(vec!["http://a:1".into(), "http://b:1".into()])
    );

    for (url, loopback) in [
        ("http://127.9.9.9:1", true),
        ("http://LOCALHOST.:1", true),
        ("http://[::1]:1", true),
        ("http://10.0.0.1:1", false),
        ("http://a.example:1", false),
    ] {
        let parsed = PeerUrl::parse(url).expect("valid URL");
        assert_eq!(parsed.is_loopback(), loopback, "{url}");
    }
}
