//! Tests of the owner of a lease, in a cluster.

use kvorum_proto::authpb::{Permission, permission::Type};
use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::kvorumpb::{RoleGrant, auth_op, command::Op};

use super::super::ReplicaResponse;
use super::auth::{auth, put, renew, time_to_live, user};
use super::cluster::Cluster;
use crate::auth::AuthInfo;
use crate::error::Error;
use crate::feature_level::FeatureLevel;

const LEASE: i64 = 7;
const GRANT: Op = Op::LeaseGrant(pb::LeaseGrantRequest {
    id: LEASE,
    ttl: 100,
});
const REVOKE: Op = Op::LeaseRevoke(pb::LeaseRevokeRequest { id: LEASE });
const DENIED: Result<(), Error> = Err(Error::PermissionDenied);

fn certificate(name: &str) -> AuthInfo {
    AuthInfo::native_user(name, u64::MAX)
}

fn run(cluster: &mut Cluster, caller: &AuthInfo, op: Op) -> Result<(), Error> {
    let id = cluster.propose_as(caller, 1, op);
    match cluster.response(1, id) {
        Some(ReplicaResponse::Applied(result)) => result.map(drop),
        other => panic!("{other:?}"),
    }
}

fn administer(cluster: &mut Cluster, ops: impl IntoIterator<Item = Op>) {
    for op in ops {
        run(cluster, &AuthInfo::internal(), op).expect("is valid");
    }
}

/// Creates a cluster in which `shop` has granted the lease. `peer` may write some of its keys, `reader` may read them, and
/// `other` has keys of its own.
fn cluster(level: FeatureLevel) -> Cluster {
    let mut cluster = Cluster::at_level(&[1, 2, 3], level.0);
    cluster.elect();
    cluster.ticks(5);

    for (name, kind, key, range_end) in [
        ("shop", Type::Readwrite, "s/", "s0"),
        ("peer", Type::Readwrite, "s/locks/", "s/locks0"),
        ("reader", Type::Read, "s/", "s0"),
        ("other", Type::Readwrite, "s0", "t"),
    ] {
        let grant = RoleGrant {
            role: name.into(),
            permission: Some(Permission {
                perm_type: kind.into(),
                key: key.into(),
                range_end: range_end.into(),
            }),
        };
        let role = [
            auth_op::Op::RoleAdd(name.into()),
            auth_op::Op::RoleGrantPermission(grant),
        ];
        administer(&mut cluster, role.map(auth));
        administer(&mut cluster, user(name, name));
    }

    run(&mut cluster, &certificate("shop"), GRANT).expect("the ID is free");
    cluster
}

#[test]
fn only_those_who_share_the_owners_keys_revoke_a_lease() {
    for (caller, expected) in [
        (certificate("shop"), Ok(())),
        (certificate("peer"), Ok(())),
        (AuthInfo::administrator("ada".into()), Ok(())),
        (certificate("reader"), DENIED),
        (certificate("other"), DENIED),
        (certificate("unknown"), DENIED),
    ] {
        let mut cluster = cluster(FeatureLevel::V0_6);
        assert_eq!(
            renew(&mut cluster, 2, LEASE, &caller),
            Ok(100),
            "{caller:?}"
        );
        assert_eq!(run(&mut cluster, &caller, REVOKE), expected, "{caller:?}");
    }
}

#[test]
fn foreign_key_does_not_block_the_owner() {
    let mut cluster = cluster(FeatureLevel::V0_6);
    let [shop, other] = ["shop", "other"].map(certificate);
    assert_eq!(run(&mut cluster, &other, put("s0x", LEASE)), Ok(()));
    assert_eq!(run(&mut cluster, &other, REVOKE), DENIED);

    assert_eq!(run(&mut cluster, &shop, put("s/a", LEASE)), Ok(()));
    assert_eq!(run(&mut cluster, &shop, put("s0y", LEASE)), DENIED);
    assert_eq!(renew(&mut cluster, 2, LEASE, &shop), Ok(100));

    let listed = time_to_live(&mut cluster, 2, LEASE, true, &shop).expect("it is the owner");
    assert_eq!(listed.expect("exists").keys, [b"s/a"[..].into()]);

    // They may write only some of its keys.
    assert_eq!(run(&mut cluster, &certificate("peer"), REVOKE), DENIED);
    assert_eq!(renew(&mut cluster, 2, LEASE, &other).map(drop), DENIED);
    assert_eq!(run(&mut cluster, &shop, REVOKE), Ok(()));
}

#[test]
fn namesake_does_not_inherit_a_lease() {
    let mut cluster = cluster(FeatureLevel::V0_6);
    let shop = certificate("shop");
    run(&mut cluster, &shop, put("s/a", LEASE)).expect("it is the owner");

    administer(&mut cluster, [auth(auth_op::Op::UserDelete("shop".into()))]);
    assert_eq!(run(&mut cluster, &shop, REVOKE), DENIED);

    administer(&mut cluster, user("shop", "other"));
    assert_eq!(run(&mut cluster, &shop, REVOKE), DENIED);
    assert_eq!(renew(&mut cluster, 2, LEASE, &shop).map(drop), DENIED);

    cluster.ticks(5);
    cluster.assert_equal();
}

#[test]
fn lease_from_before_level_4_keeps_etcds_rules() {
    let mut cluster = cluster(FeatureLevel::V0_5);
    assert_eq!(cluster.state_machine(1).lessor().owners().count(), 0);
    assert_eq!(run(&mut cluster, &certificate("reader"), REVOKE), Ok(()));
}
