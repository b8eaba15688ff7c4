//! Security advisories of etcd, tested where commands are applied.

use std::sync::Arc;

use kvorum_proto::authpb::permission::Type;
use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::kvorumpb::{self, Command, auth_op, command::Op};
use pb::request_op::Request as Operation;

use super::{AuthInfo, Error, add, grant, grant_role};
use crate::backend::{BackendError, Record, RecordReader};
use crate::membership::ClusterMembership;
use crate::mvcc::MvccStore;
use crate::state_machine::{ApplyContext, ApplyResult, StateMachine, StateMachineOptions};
use crate::types::Revision;

struct Nothing;

impl RecordReader for Nothing {
    fn get(&self, _: Revision) -> Result<Option<Record>, BackendError> {
        Ok(None)
    }

    fn scan(&self, _: Revision, _: Revision, _: usize) -> Result<Vec<Record>, BackendError> {
        Ok(Vec::new())
    }
}

/// State machine with its store.
struct Rig {
    state_machine: StateMachine,
    store: MvccStore,
    index: u64,
}

impl Rig {
    /// Creates a user `u` that may write `w/` and `rw/`, and read `r/` and `rw/`. Lease 1 holds `r/a`, lease 2 `w/a`.
    fn new() -> Self {
        let mut fixture = Self {
            state_machine: StateMachine::new(StateMachineOptions {
                quota_bytes: i64::MAX,
                lease_ttl_min_s: 1,
            }),
            store: MvccStore::new(Arc::new(Nothing), 1 << 30),
            index: 0,
        };

        for op in [
            add("root"),
            grant_role("root", "root"),
            add("u"),
            auth_op::Op::RoleAdd("r".into()),
            grant("r", Type::Write, b"w/", b"w0"),
            grant("r", Type::Read, b"r/", b"r0"),
            grant("r", Type::Readwrite, b"rw/", b"rw0"),
            grant_role("u", "r"),
        ] {
            fixture.own(Op::Auth(kvorumpb::AuthOp { op: Some(op) }));
        }

        for id in [1, 2] {
            fixture.own(Op::LeaseGrant(pb::LeaseGrantRequest { id, ttl: 100 }));
        }
        fixture.own(Op::Put(put("r/a", 1)));
        fixture.own(Op::Put(put("w/a", 2)));

        let enable = auth_op::Op::Enable(kvorumpb::AuthEnable {});
        fixture.own(Op::Auth(kvorumpb::AuthOp { op: Some(enable) }));
        fixture
    }

    fn apply(&mut self, caller: &AuthInfo, op: Op) -> ApplyResult {
        self.index += 1;
        let context = ApplyContext {
            index: self.index,
            term: 1,
            now_ms: 0,
        };

        let command = Command {
            request_id: self.index,
            op: Some(op),
            stamp: None,
            caller: caller.to_wire(),
        };
        let applied = self.state_machine.apply(&mut self.store, context, &command);
        applied.expect("nothing is on a disk")
    }

    fn own(&mut self, op: Op) {
        let applied = self.apply(&AuthInfo::internal(), op);
        applied.result.expect("the cluster's own doing");
    }

    /// Applies a command as `u`, and checks that a rejected one changes nothing.
    fn user(&mut self, op: Op) -> Result<(), Error> {
        let user = AuthInfo::user("u", self.state_machine.auth().revision());
        self.by(&user, op)
    }

    fn by(&mut self, caller: &AuthInfo, op: Op) -> Result<(), Error> {
        let before = (self.store.current(), self.store.digest());
        let applied = self.apply(caller, op);
        if applied.result.is_err() {
            assert_eq!((self.store.current(), self.store.digest()), before);
            assert!(applied.events.is_empty());
        }
        applied.result.map(drop)
    }
}

fn put(key: &str, lease: i64) -> pb::PutRequest {
    pb::PutRequest {
        key: key.to_owned().into(),
        lease,
        ..Default::default()
    }
}

fn range(key: &str) -> Operation {
    Operation::RequestRange(pb::RangeRequest {
        key: key.to_owned().into(),
        ..Default::default()
    })
}

fn delete(key: &str, prev_kv: bool) -> pb::DeleteRangeRequest {
    pb::DeleteRangeRequest {
        key: key.to_owned().into(),
        prev_kv,
        ..Default::default()
    }
}

/// Wraps an operation in `depth` nested transactions, in the success or failure branch.
fn nested(request: Operation, depth: usize, in_failure: bool) -> Op {
    let mut request = request;
    let txn = |request| {
        let operations = vec![pb::RequestOp {
            request: Some(request),
        }];
        if in_failure {
            pb::TxnRequest {
                failure: operations,
                ..Default::default()
            }
        } else {
            pb::TxnRequest {
                success: operations,
                ..Default::default()
            }
        }
    };
    for _ in 0..depth {
        request = Operation::RequestTxn(txn(request));
    }

    Op::Txn(txn(request))
}

const DENIED: Result<(), Error> = Err(Error::PermissionDenied);

#[test]
fn cve_2026_33343_nested_transactions_are_checked() {
    for depth in 0..4 {
        for in_failure in [false, true] {
            let mut fixture = Rig::new();
            let mut deep = |request| fixture.user(nested(request, depth, in_failure));
            assert_eq!(deep(range("secret")), DENIED);
            assert_eq!(deep(range("w/a")), DENIED);
            assert_eq!(deep(range("r/a")), Ok(()));
            assert_eq!(deep(Operation::RequestPut(put("r/b", 0))), DENIED);
            assert_eq!(deep(Operation::RequestPut(put("w/b", 0))), Ok(()));

            let gone = |key| Operation::RequestDeleteRange(delete(key, false));
            assert_eq!(deep(gone("r/a")), DENIED);
            assert_eq!(deep(gone("w/b")), Ok(()));

            let conditional = Operation::RequestTxn(pb::TxnRequest {
                compare: vec![pb::Compare {
                    key: "w/a".into(),
                    ..Default::default()
                }],
                ..Default::default()
            });
            assert_eq!(deep(conditional), DENIED);
        }
    }
}

#[test]
fn cve_2026_44283_old_pairs_are_for_readers_only() {
    for depth in 0..3 {
        let mut fixture = Rig::new();
        let old = |key: &str| pb::PutRequest {
            prev_kv: true,
            ..put(key, 0)
        };
        let mut deep = |request| fixture.user(nested(request, depth, false));
        assert_eq!(deep(Operation::RequestPut(old("w/a"))), DENIED);
        assert_eq!(deep(Operation::RequestPut(old("rw/a"))), Ok(()));

        let gone = |key| Operation::RequestDeleteRange(delete(key, true));
        assert_eq!(deep(gone("w/a")), DENIED);
        assert_eq!(deep(gone("rw/a")), Ok(()));
        assert_eq!(fixture.user(Op::Put(old("w/a"))), DENIED);
        assert_eq!(fixture.user(Op::DeleteRange(delete("w/a", true))), DENIED);
    }
}

#[test]
fn cve_2026_44283_attaching_a_key_requires_write_permission_for_the_lease() {
    for depth in 0..3 {
        let mut fixture = Rig::new();
        let tied = |lease| Operation::RequestPut(put("w/b", lease));
        let mut deep = |request| fixture.user(nested(request, depth, false));
        assert_eq!(deep(tied(1)), DENIED);
        assert_eq!(deep(tied(2)), Ok(()));
        assert_eq!(fixture.user(Op::Put(put("w/b", 1))), DENIED);
        // A missing lease has no keys.
        let unknown = fixture.user(Op::Put(put("w/b", 7)));
        assert_eq!(unknown, Err(Error::LeaseNotFound));
    }
}

#[test]
fn ghsa_xg4h_6gfc_h4m8_a_watch_without_an_end_takes_the_right_to_all_that_follows() {
    let fixture = Rig::new();
    let auth = fixture.state_machine.auth();
    let user = AuthInfo::user("u", auth.revision());
    let watch = |key: &'static [u8], range_end: &'static [u8]| {
        let create = pb::WatchCreateRequest {
            key: bytes::Bytes::from_static(key),
            range_end: bytes::Bytes::from_static(range_end),
            ..Default::default()
        };
        auth.authorize(&user, &crate::auth::required_permissions::watch(&create))
    };
    assert_eq!(watch(b"r/a", b""), Ok(()));
    assert_eq!(watch(b"r/", b"r0"), Ok(()));
    assert_eq!(watch(b"r/a", b"\0"), DENIED);
    assert_eq!(watch(b"r/", b"r1"), DENIED);
    assert_eq!(watch(b"", b"\0"), DENIED);
    assert_eq!(watch(b"", b""), DENIED);
    assert_eq!(watch(b"", b"r0"), DENIED);
}

#[test]
fn cve_2026_33413_cluster_operations_require_root() {
    let member = kvorumpb::MemberUpdate::default();
    let publish = kvorumpb::PublishMember::default();
    let version = kvorumpb::SetClusterVersion::default();
    let expire = kvorumpb::LeaseExpire { id: 2, term: 1 };
    let activate = pb::AlarmRequest {
        action: pb::alarm_request::AlarmAction::Activate as i32,
        alarm: pb::AlarmType::Nospace as i32,
        ..Default::default()
    };

    let auth = |op| Op::Auth(kvorumpb::AuthOp { op: Some(op) });
    for op in [
        Op::Compaction(pb::CompactionRequest::default()),
        Op::Alarm(activate),
        Op::MemberUpdate(member),
        Op::Publish(publish),
        Op::ClusterVersion(version),
        Op::LeaseExpire(expire),
        Op::LeaseCheckpoint(pb::LeaseCheckpointRequest::default()),
        auth(auth_op::Op::Disable(kvorumpb::AuthDisable {})),
        auth(grant_role("u", "root")),
        auth(grant("r", Type::Readwrite, b"\0", b"\0")),
        auth(add("v")),
    ] {
        let mut fixture = Rig::new();
        assert_eq!(fixture.user(op.clone()), DENIED, "{op:?}");
        let nobody = fixture.by(&AuthInfo::anonymous(), op.clone());
        assert_eq!(nobody, Err(Error::UserEmpty), "{op:?}");
        let stranger = AuthInfo::user("x", fixture.state_machine.auth().revision());
        let stranger = fixture.by(&stranger, op.clone());
        assert_eq!(stranger, Err(Error::UserNotFound), "{op:?}");
    }

    let mut fixture = Rig::new();
    let look = Op::Alarm(pb::AlarmRequest::default());
    assert_eq!(fixture.user(look.clone()), Ok(()));
    assert_eq!(
        fixture.by(&AuthInfo::anonymous(), look),
        Err(Error::UserEmpty)
    );
}

#[test]
fn cve_2026_33413_revoking_a_lease_requires_write_permission_for_its_keys() {
    let mut fixture = Rig::new();
    let grant = Op::LeaseGrant(pb::LeaseGrantRequest { id: 3, ttl: 100 });
    let revoke = |id| Op::LeaseRevoke(pb::LeaseRevokeRequest { id });
    for op in [grant.clone(), revoke(1), revoke(3)] {
        let nobody = fixture.by(&AuthInfo::anonymous(), op);
        assert_eq!(nobody, Err(Error::UserEmpty));
    }

    assert_eq!(fixture.user(grant), Ok(()));
    assert_eq!(fixture.user(revoke(3)), Ok(()));
    assert_eq!(fixture.user(revoke(1)), DENIED);
    assert_eq!(fixture.user(revoke(2)), Ok(()));
}

#[test]
fn cve_2026_33413_members_are_changed_by_root_only_also_when_it_is_applied() {
    let mut fixture = Rig::new();
    let add = kvorumpb::NewMember {
        id: 9,
        peer_urls: vec!["https://h9:2380".into()],
        promote: false,
    };

    let change = |caller: AuthInfo| kvorumpb::MemberChange {
        request_id: 1,
        ops: vec![kvorumpb::MemberOp {
            op: Some(kvorumpb::member_op::Op::Add(add.clone())),
        }],
        caller: caller.to_wire(),
    };

    let now = fixture.state_machine.auth().revision();
    for (caller, wanted) in [
        (AuthInfo::anonymous(), Error::UserEmpty),
        (AuthInfo::user("u", now), Error::PermissionDenied),
    ] {
        let changed = fixture
            .state_machine
            .change_members(&mut fixture.store, &change(caller));
        assert_eq!(changed, Err(wanted));
        assert_eq!(
            *fixture.state_machine.members(),
            ClusterMembership::default()
        );
    }

    let root = change(AuthInfo::user("root", now));
    let changed = fixture
        .state_machine
        .change_members(&mut fixture.store, &root);
    assert!(changed.is_ok(), "{changed:?}");
}

#[test]
fn a_command_authorized_before_a_permission_change_is_rejected() {
    let mut fixture = Rig::new();
    let before = AuthInfo::user("u", fixture.state_machine.auth().revision());
    let unrelated = Op::Auth(kvorumpb::AuthOp {
        op: Some(add("somebody")),
    });
    fixture.own(unrelated);
    let old = fixture.by(&before, Op::Put(put("w/a", 0)));
    assert_eq!(old, Err(Error::AuthOldRevision));
    assert_eq!(fixture.user(Op::Put(put("w/a", 0))), Ok(()));
}

#[test]
fn an_anonymous_command_is_rejected_once_authentication_is_enabled() {
    let mut fixture = Rig::new();
    let put = Op::Put(put("w/a", 0));
    let nobody = fixture.by(&AuthInfo::anonymous(), put);
    assert_eq!(nobody, Err(Error::UserEmpty));
}
