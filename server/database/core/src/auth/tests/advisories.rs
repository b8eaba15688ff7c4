//! Regression tests for etcd's security advisories, at the level of applied commands.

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

struct EmptyReader;

impl RecordReader for EmptyReader {
    fn get(&self, _: Revision) -> Result<Option<Record>, BackendError> {
        Ok(None)
    }

    fn scan(&self, _: Revision, _: Revision, _: usize) -> Result<Vec<Record>, BackendError> {
        Ok(Vec::new())
    }
}

/// State machine with its store.
struct Fixture {
    state_machine: StateMachine,
    store: MvccStore,
    index: u64,
}

impl Fixture {
    /// Creates a user `u` that may write `w/` and `rw/`, and read `r/` and `rw/`. Lease 1 holds `r/a`, lease 2 `w/a`.
    fn new() -> Self {
        let mut fixture = Self {
            state_machine: StateMachine::new(StateMachineOptions {
                quota_bytes: i64::MAX,
                lease_ttl_min_s: 1,
            }),
            store: MvccStore::new(Arc::new(EmptyReader), 1 << 30),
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
            fixture.apply_internal(Op::Auth(kvorumpb::AuthOp { op: Some(op) }));
        }

        for id in [1, 2] {
            fixture.apply_internal(Op::LeaseGrant(pb::LeaseGrantRequest { id, ttl: 100 }));
        }
        fixture.apply_internal(Op::Put(pb::PutRequest::new("r/a", "").with_lease(1)));
        fixture.apply_internal(Op::Put(pb::PutRequest::new("w/a", "").with_lease(2)));

        let enable = auth_op::Op::Enable(kvorumpb::AuthEnable {});
        fixture.apply_internal(Op::Auth(kvorumpb::AuthOp { op: Some(enable) }));
        fixture
    }

    fn apply(&mut self, caller: &AuthInfo, op: Op) -> ApplyResult {
        self.index += 1;
        let context = ApplyContext {
            index: self.index,
            term: 1,
            now_ms: 0,
            unix_ms: None,
            response_bytes_max: Some(usize::MAX),
        };

        let command = Command {
            request_id: self.index,
            op: Some(op),
            proposal_id: None,
            access_epoch: 0,
            requester: None,
            caller: caller.to_wire(),
        };
        let applied = self.state_machine.apply(&mut self.store, context, &command);
        applied.expect("no storage errors")
    }

    fn apply_internal(&mut self, op: Op) {
        let applied = self.apply(&AuthInfo::internal(), op);
        applied.result.expect("internal command succeeds");
    }

    /// Applies a command as `u`, and checks that a rejected one changes nothing.
    fn apply_as_user(&mut self, op: Op) -> Result<(), Error> {
        let user = AuthInfo::user("u", self.state_machine.auth().revision());
        self.apply_as(&user, op)
    }

    fn apply_as(&mut self, caller: &AuthInfo, op: Op) -> Result<(), Error> {
        let before = (self.store.current(), self.store.digest());
        let applied = self.apply(caller, op);
        if applied.result.is_err() {
            assert_eq!((self.store.current(), self.store.digest()), before);
            assert!(applied.events.is_empty());
        }
        applied.result.map(drop)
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
            let mut fixture = Fixture::new();
            let mut apply_nested =
                |request| fixture.apply_as_user(nested(request, depth, in_failure));
            assert_eq!(apply_nested(range("secret")), DENIED);
            assert_eq!(apply_nested(range("w/a")), DENIED);
            assert_eq!(apply_nested(range("r/a")), Ok(()));
            assert_eq!(
                apply_nested(Operation::RequestPut(pb::PutRequest::new("r/b", ""))),
                DENIED
            );
            assert_eq!(
                apply_nested(Operation::RequestPut(pb::PutRequest::new("w/b", ""))),
                Ok(())
            );

            let delete_op = |key| Operation::RequestDeleteRange(delete(key, false));
            assert_eq!(apply_nested(delete_op("r/a")), DENIED);
            assert_eq!(apply_nested(delete_op("w/b")), Ok(()));

            let conditional = Operation::RequestTxn(pb::TxnRequest {
                compare: vec![pb::Compare {
                    key: "w/a".into(),
                    ..Default::default()
                }],
                ..Default::default()
            });
            assert_eq!(apply_nested(conditional), DENIED);
        }
    }
}

#[test]
fn cve_2026_44283_prev_kv_requires_read_permission() {
    for depth in 0..3 {
        let mut fixture = Fixture::new();
        let old = |key: &str| pb::PutRequest {
            prev_kv: true,
            ..pb::PutRequest::new(key, "")
        };
        let mut apply_nested = |request| fixture.apply_as_user(nested(request, depth, false));
        assert_eq!(apply_nested(Operation::RequestPut(old("w/a"))), DENIED);
        assert_eq!(apply_nested(Operation::RequestPut(old("rw/a"))), Ok(()));

        let delete_op = |key| Operation::RequestDeleteRange(delete(key, true));
        assert_eq!(apply_nested(delete_op("w/a")), DENIED);
        assert_eq!(apply_nested(delete_op("rw/a")), Ok(()));
        assert_eq!(fixture.apply_as_user(Op::Put(old("w/a"))), DENIED);
        assert_eq!(
            fixture.apply_as_user(Op::DeleteRange(delete("w/a", true))),
            DENIED
        );
    }
}

#[test]
fn cve_2026_44283_lease_attach_requires_write_permission() {
    for depth in 0..3 {
        let mut fixture = Fixture::new();
        let put_with_lease =
            |lease| Operation::RequestPut(pb::PutRequest::new("w/b", "").with_lease(lease));
        let mut apply_nested = |request| fixture.apply_as_user(nested(request, depth, false));
        assert_eq!(apply_nested(put_with_lease(1)), DENIED);
        assert_eq!(apply_nested(put_with_lease(2)), Ok(()));
        assert_eq!(
            fixture.apply_as_user(Op::Put(pb::PutRequest::new("w/b", "").with_lease(1))),
            DENIED
        );
        // A missing lease has no keys.
        let unknown = fixture.apply_as_user(Op::Put(pb::PutRequest::new("w/b", "").with_lease(7)));
        assert_eq!(unknown, Err(Error::LeaseNotFound));
    }
}

#[test]
fn ghsa_xg4h_6gfc_h4m8_unbounded_watch_requires_unbounded_permission() {
    let fixture = Fixture::new();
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
        let mut fixture = Fixture::new();
        assert_eq!(fixture.apply_as_user(op.clone()), DENIED, "{op:?}");
        let anonymous = fixture.apply_as(&AuthInfo::anonymous(), op.clone());
        assert_eq!(anonymous, Err(Error::UserEmpty), "{op:?}");
        let unknown_user = AuthInfo::user("x", fixture.state_machine.auth().revision());
        let unknown_user = fixture.apply_as(&unknown_user, op.clone());
        assert_eq!(unknown_user, Err(Error::UserNotFound), "{op:?}");
    }

    let mut fixture = Fixture::new();
    let list_alarms = Op::Alarm(pb::AlarmRequest::default());
    assert_eq!(fixture.apply_as_user(list_alarms.clone()), Ok(()));
    assert_eq!(
        fixture.apply_as(&AuthInfo::anonymous(), list_alarms),
        Err(Error::UserEmpty)
    );
}

#[test]
fn cve_2026_33413_lease_revoke_requires_write_permission() {
    let mut fixture = Fixture::new();
    let grant = Op::LeaseGrant(pb::LeaseGrantRequest { id: 3, ttl: 100 });
    let revoke = |id| Op::LeaseRevoke(pb::LeaseRevokeRequest { id });
    for op in [grant.clone(), revoke(1), revoke(3)] {
        let anonymous = fixture.apply_as(&AuthInfo::anonymous(), op);
        assert_eq!(anonymous, Err(Error::UserEmpty));
    }

    assert_eq!(fixture.apply_as_user(grant), Ok(()));
    assert_eq!(fixture.apply_as_user(revoke(3)), Ok(()));
    assert_eq!(fixture.apply_as_user(revoke(1)), DENIED);
    assert_eq!(fixture.apply_as_user(revoke(2)), Ok(()));
}

#[test]
fn cve_2026_33413_member_change_requires_root_on_apply() {
    let mut fixture = Fixture::new();
    let add = kvorumpb::NewMember {
        id: 9,
        peer_urls: vec!["https://h9:2380".into()],
        promote: false,
        arbiter: false,
    };

    let change = |caller: AuthInfo| kvorumpb::MemberChange {
        is_automatic: false,
        admission: None,
        requester: None,
        request_id: 1,
        ops: vec![kvorumpb::MemberOp {
            op: Some(kvorumpb::member_op::Op::Add(add.clone())),
        }],
        caller: caller.to_wire(),
    };

    let now = fixture.state_machine.auth().revision();
    for (caller, expected) in [
        (AuthInfo::anonymous(), Error::UserEmpty),
        (AuthInfo::user("u", now), Error::PermissionDenied),
    ] {
        let changed = fixture
            .state_machine
            .change_members(&mut fixture.store, &change(caller));
        assert_eq!(changed, Err(expected));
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
fn rejects_command_with_old_auth_revision() {
    let mut fixture = Fixture::new();
    let before = AuthInfo::user("u", fixture.state_machine.auth().revision());
    let unrelated = Op::Auth(kvorumpb::AuthOp {
        op: Some(add("other")),
    });
    fixture.apply_internal(unrelated);
    let old = fixture.apply_as(&before, Op::Put(pb::PutRequest::new("w/a", "")));
    assert_eq!(old, Err(Error::AuthOldRevision));
    assert_eq!(
        fixture.apply_as_user(Op::Put(pb::PutRequest::new("w/a", ""))),
        Ok(())
    );
}

#[test]
fn rejects_anonymous_command_when_auth_enabled() {
    let mut fixture = Fixture::new();
    let put = Op::Put(pb::PutRequest::new("w/a", ""));
    let anonymous = fixture.apply_as(&AuthInfo::anonymous(), put);
    assert_eq!(anonymous, Err(Error::UserEmpty));
}
