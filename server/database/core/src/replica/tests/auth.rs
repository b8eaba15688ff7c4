//! Tests of authorization in a cluster. All members reach the same decisions. Lease requests are not in the log, so the
//! member that serves them checks them.

use kvorum_proto::authpb::{Permission, permission::Type};
use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::kvorumpb::{self, auth_op, command::Op};

use super::super::{ReplicaRequest, ReplicaResponse};
use super::cluster::Cluster;
use crate::auth::AuthInfo;
use crate::error::Error;
use crate::lease::LeaseTimeToLive;
use crate::types::LeaseId;

pub(super) fn auth(op: auth_op::Op) -> Op {
    Op::Auth(kvorumpb::AuthOp { op: Some(op) })
}

pub(super) fn user(name: &str, role: &str) -> [Op; 2] {
    let add = kvorumpb::UserAdd {
        name: name.into(),
        ..Default::default()
    };
    let grant = kvorumpb::UserRole {
        user: name.into(),
        role: role.into(),
    };

    [
        auth(auth_op::Op::UserAdd(add)),
        auth(auth_op::Op::UserGrantRole(grant)),
    ]
}

fn grant(kind: Type, prefix: &str, end: &str) -> Op {
    auth(auth_op::Op::RoleGrantPermission(kvorumpb::RoleGrant {
        role: "r".into(),
        permission: Some(Permission {
            perm_type: kind as i32,
            key: prefix.to_owned().into(),
            range_end: end.to_owned().into(),
        }),
    }))
}

pub(super) fn put(key: &str, lease: i64) -> Op {
    Op::Put(pb::PutRequest::new(key, "").with_lease(lease))
}

/// Creates three members with root and `u`, who may write `w/` and read `r/`. Lease 1 holds `w/a`, lease 2 `r/a`,
/// lease 3 both, lease 4 nothing.
fn cluster() -> (Cluster, u64) {
    let mut cluster = Cluster::new(&[1, 2, 3]);
    let leader = cluster.elect();
    let mut ops = vec![auth(auth_op::Op::RoleAdd("r".into()))];
    ops.extend(user("root", "root"));
    ops.extend(user("u", "r"));
    ops.push(grant(Type::Write, "w/", "w0"));
    ops.push(grant(Type::Read, "r/", "r0"));
    for id in 1..=4 {
        ops.push(Op::LeaseGrant(pb::LeaseGrantRequest { id, ttl: 100 }));
    }

    ops.extend([put("w/a", 1), put("r/a", 2), put("w/b", 3), put("r/b", 3)]);
    ops.push(auth(auth_op::Op::Enable(kvorumpb::AuthEnable {})));
    for op in ops {
        let id = cluster.propose_as(&AuthInfo::internal(), leader, op);
        let response = cluster.response(leader, id);
        assert!(
            matches!(response, Some(ReplicaResponse::Applied(Ok(_)))),
            "{response:?}"
        );
    }

    (cluster, leader)
}

fn auth_info(cluster: &Cluster, member: u64, name: &str) -> AuthInfo {
    AuthInfo::user(name, cluster.state_machine(member).auth().revision())
}

#[test]
fn etcd_14571_members_agree_on_permissions() {
    let (mut cluster, leader) = cluster();
    let follower = cluster.other_than(leader);
    let disable = auth(auth_op::Op::Disable(kvorumpb::AuthDisable {}));
    let enable = auth(auth_op::Op::Enable(kvorumpb::AuthEnable {}));
    let root = auth_info(&cluster, leader, "root");
    let before = auth_info(&cluster, follower, "u");

    // A write that was accepted under old permissions is checked again when it is applied.
    for (caller, op, expected) in [
        (&before, put("w/1", 0), Ok(())),
        (&root, disable.clone(), Ok(())),
        (&before, put("secret", 0), Ok(())),
        (&AuthInfo::anonymous(), put("w/2", 0), Ok(())),
        (&root, enable.clone(), Ok(())),
        (&before, put("w/3", 0), Err(Error::AuthOldRevision)),
        (&AuthInfo::anonymous(), put("w/4", 0), Err(Error::UserEmpty)),
    ] {
        let id = cluster.propose_as(caller, follower, op.clone());
        let response = cluster.response(follower, id);
        let Some(ReplicaResponse::Applied(result)) = response else {
            panic!("{op:?}: {response:?}");
        };
        assert_eq!(result.map(drop), expected, "{op:?}");
    }

    cluster.ticks(20);
    cluster.assert_equal();
    let tables = cluster.state_machine(leader).auth();
    assert!(tables.is_enabled());

    for member in [1, 2, 3] {
        assert_eq!(cluster.state_machine(member).auth(), tables);
    }
}

/// Renews a lease. Returns its TTL or the error.
pub(super) fn renew(
    cluster: &mut Cluster,
    member: u64,
    lease: i64,
    caller: &AuthInfo,
) -> Result<i64, Error> {
    let request = |id| ReplicaRequest::KeepAlive(id, LeaseId(lease), caller.clone());
    let id = cluster.submit(member, request);
    match cluster.response(member, id) {
        Some(ReplicaResponse::Renewed(ttl_s)) => Ok(ttl_s),
        Some(ReplicaResponse::Rejected(error)) => Err(error),
        other => panic!("{other:?}"),
    }
}

pub(super) fn time_to_live(
    cluster: &mut Cluster,
    member: u64,
    lease: i64,
    keys: bool,
    caller: &AuthInfo,
) -> Result<Option<LeaseTimeToLive>, Error> {
    let request = |id| ReplicaRequest::LeaseTimeToLive(id, LeaseId(lease), keys, caller.clone());
    let id = cluster.submit(member, request);
    match cluster.response(member, id) {
        Some(ReplicaResponse::LeaseTimeToLive(ttl)) => Ok(ttl),
        Some(ReplicaResponse::Rejected(error)) => Err(error),
        other => panic!("{other:?}"),
    }
}

fn count_leases(cluster: &mut Cluster, member: u64, caller: &AuthInfo) -> Result<usize, Error> {
    let id = cluster.submit(member, |id| ReplicaRequest::Leases(id, caller.clone()));
    match cluster.response(member, id) {
        Some(ReplicaResponse::Leases(leases)) => Ok(leases.len()),
        Some(ReplicaResponse::Rejected(error)) => Err(error),
        other => panic!("{other:?}"),
    }
}

#[test]
fn cve_2026_33413_lease_renew_requires_write_permission() {
    let (mut cluster, leader) = cluster();
    for member in [leader, cluster.other_than(leader)] {
        let u = auth_info(&cluster, member, "u");
        let root = auth_info(&cluster, member, "root");
        let denied = Err(Error::PermissionDenied);
        for (lease, caller, expected) in [
            (1, &u, Ok(100)),
            (2, &u, denied),
            (3, &u, denied),
            (4, &u, Ok(100)),
            (5, &u, Ok(0)),
            (2, &root, Ok(100)),
            (2, &AuthInfo::internal(), Ok(100)),
            (1, &AuthInfo::anonymous(), Err(Error::UserEmpty)),
            (4, &AuthInfo::anonymous(), Err(Error::UserEmpty)),
            (5, &AuthInfo::anonymous(), Err(Error::UserEmpty)),
            (1, &AuthInfo::user("u", 1), Err(Error::AuthOldRevision)),
        ] {
            let result = renew(&mut cluster, member, lease, caller);
            assert_eq!(result, expected, "lease {lease} by {caller:?}");
        }
    }
}

#[test]
fn cve_2023_32082_lease_keys_require_read_permission() {
    let (mut cluster, leader) = cluster();
    for member in [leader, cluster.other_than(leader)] {
        let u = auth_info(&cluster, member, "u");
        let root = auth_info(&cluster, member, "root");
        let anonymous = AuthInfo::anonymous();
        let mut keys = |(lease, with_keys), caller| {
            let ttl = time_to_live(&mut cluster, member, lease, with_keys, caller)?;
            Ok(ttl.map(|ttl| ttl.keys.len()))
        };
        assert_eq!(keys((1, true), &u), Err(Error::PermissionDenied));
        assert_eq!(keys((3, true), &u), Err(Error::PermissionDenied));
        assert_eq!(keys((2, true), &u), Ok(Some(1)));
        assert_eq!(keys((4, true), &u), Ok(Some(0)));
        assert_eq!(keys((5, true), &u), Ok(None));
        assert_eq!(keys((1, false), &u), Ok(Some(0)));
        assert_eq!(keys((3, true), &root), Ok(Some(2)));

        for query in [(1, false), (1, true), (4, true), (5, true)] {
            assert_eq!(keys(query, &anonymous), Err(Error::UserEmpty));
        }
        let denied = count_leases(&mut cluster, member, &u);
        assert_eq!(denied, Err(Error::PermissionDenied));
        assert_eq!(count_leases(&mut cluster, member, &root), Ok(4));

        let none = count_leases(&mut cluster, member, &anonymous);
        assert_eq!(none, Err(Error::UserEmpty));
    }
}
