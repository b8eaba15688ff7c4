//! A request for each RPC that shows its access rule, and the expected rule.

use kvorum_proto::{Method, authpb, etcdserverpb as pb, kvorumpb, v3electionpb, v3lockpb};
use prost::{Message, bytes::Bytes};

/// The lease that has the key `k`.
pub(crate) const LEASE: i64 = 77;

/// Expected access rule. Deliberately a second copy, as the server's own table is under test.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ExpectedAccess {
    /// All clients.
    All,
    /// All clients but those with an invalid token.
    AnonymousOrKnown,
    /// Authenticated users.
    Known,
    /// Users with permission for the keys from `k` on, and `root`.
    User,
    /// Root.
    Root,
    /// An administrator of trust, who has a certificate of his own; beside him root.
    Administrator,
}

/// A request.
pub(crate) struct RequestCase {
    pub(crate) may: ExpectedAccess,
    pub(crate) message: Bytes,
}

fn shown(may: ExpectedAccess, message: &impl Message) -> Vec<RequestCase> {
    let message = message.encode_to_vec().into();
    vec![RequestCase { may, message }]
}

fn empty(may: ExpectedAccess) -> Vec<RequestCase> {
    let message = Bytes::new();
    vec![RequestCase { may, message }]
}

/// Requests of a method. `who` keeps the places of several callers in queues apart.
///
/// # Panics
/// If the method is not known here: then nobody has thought about who may call it.
pub(crate) fn requests(method: &Method, who: &str) -> Vec<RequestCase> {
    match method.service {
        "etcdserverpb.KV" => kv(method.name),
        "etcdserverpb.Watch" => watch(),
        "etcdserverpb.Lease" => lease(method.name),
        "etcdserverpb.Cluster" => cluster(method.name),
        "etcdserverpb.Maintenance" => maintenance(method.name),
        "etcdserverpb.Auth" => auth(method.name),
        "v3lockpb.Lock" => lock(method.name, who),
        "v3electionpb.Election" => election(method.name, who),
        "grpc.health.v1.Health" => empty(ExpectedAccess::All),
        "kvorumpb.Membership" => shown(
            ExpectedAccess::Root,
            &kvorumpb::ReplaceMemberRequest::default(),
        ),
        "kvorumpb.Trust" => empty(ExpectedAccess::Administrator),
        _ => panic!("{}: who may call it?", method.path()),
    }
}

fn k() -> Bytes {
    Bytes::from_static(b"k")
}

fn kv(name: &str) -> Vec<RequestCase> {
    let range = pb::RangeRequest {
        key: k(),
        ..Default::default()
    };
    let put = pb::PutRequest {
        key: k(),
        ..Default::default()
    };

    match name {
        "Range" | "RangeStream" => shown(ExpectedAccess::User, &range),
        "Put" => shown(ExpectedAccess::User, &put),
        "DeleteRange" => {
            let key = Bytes::from_static(b"kx");
            let delete = pb::DeleteRangeRequest {
                key,
                ..Default::default()
            };
            shown(ExpectedAccess::User, &delete)
        }
        "Txn" => {
            let op = pb::RequestOp {
                request: Some(pb::request_op::Request::RequestPut(put)),
            };
            let txn = pb::TxnRequest {
                success: vec![op],
                ..Default::default()
            };
            shown(ExpectedAccess::User, &txn)
        }
        "Compact" => empty(ExpectedAccess::Root),
        _ => panic!("KV.{name}: who may call it?"),
    }
}

fn watch() -> Vec<RequestCase> {
    let create = pb::WatchCreateRequest {
        key: k(),
        ..Default::default()
    };
    let union = pb::watch_request::RequestUnion::CreateRequest(create);
    let request = pb::WatchRequest {
        request_union: Some(union),
    };
    shown(ExpectedAccess::User, &request)
}

fn lease(name: &str) -> Vec<RequestCase> {
    let id = LEASE;
    match name {
        "LeaseGrant" => shown(
            ExpectedAccess::Known,
            &pb::LeaseGrantRequest { ttl: 60, id: 0 },
        ),
        "LeaseRevoke" => shown(ExpectedAccess::User, &pb::LeaseRevokeRequest { id }),
        "LeaseKeepAlive" => shown(ExpectedAccess::User, &pb::LeaseKeepAliveRequest { id }),
        "LeaseTimeToLive" => {
            let with = |keys| pb::LeaseTimeToLiveRequest { id, keys };
            let mut both = shown(ExpectedAccess::User, &with(true));
            both.extend(shown(ExpectedAccess::Known, &with(false)));
            both
        }
        "LeaseLeases" => empty(ExpectedAccess::User),
        _ => panic!("Lease.{name}: who may call it?"),
    }
}

fn cluster(name: &str) -> Vec<RequestCase> {
    match name {
        "MemberList" => empty(ExpectedAccess::Known),
        // None of these names a member, or one that could be.
        "MemberAdd" => shown(
            ExpectedAccess::Root,
            &pb::MemberAddRequest {
                peer_ur_ls: vec!["none".to_owned()],
                is_learner: true,
            },
        ),
        "MemberRemove" => shown(ExpectedAccess::Root, &pb::MemberRemoveRequest { id: 1 }),
        "MemberUpdate" => {
            let peer_ur_ls = vec!["http://127.0.0.1:1".to_owned()];
            shown(
                ExpectedAccess::Root,
                &pb::MemberUpdateRequest { id: 1, peer_ur_ls },
            )
        }
        "MemberPromote" => shown(ExpectedAccess::Root, &pb::MemberPromoteRequest { id: 1 }),
        _ => panic!("Cluster.{name}: who may call it?"),
    }
}

fn maintenance(name: &str) -> Vec<RequestCase> {
    match name {
        "Status" => empty(ExpectedAccess::Known),
        "Alarm" => {
            let with = |action: pb::alarm_request::AlarmAction| pb::AlarmRequest {
                action: action.into(),
                alarm: pb::AlarmType::Nospace.into(),
                ..Default::default()
            };
            let mut both = shown(
                ExpectedAccess::Known,
                &with(pb::alarm_request::AlarmAction::Get),
            );
            let lower = with(pb::alarm_request::AlarmAction::Deactivate);
            both.extend(shown(ExpectedAccess::Root, &lower));
            both
        }
        "Defragment" | "Hash" | "HashKV" | "Snapshot" | "MoveLeader" | "Downgrade" => {
            empty(ExpectedAccess::Root)
        }
        _ => panic!("Maintenance.{name}: who may call it?"),
    }
}

fn auth(name: &str) -> Vec<RequestCase> {
    let text = |text: &str| text.to_owned();
    match name {
        "Authenticate" => shown(
            ExpectedAccess::All,
            &pb::AuthenticateRequest {
                name: text("user"),
                password: text("user"),
            },
        ),
        "UserGet" => {
            let of = |name| pb::AuthUserGetRequest { name };
            let mut both = shown(ExpectedAccess::User, &of(text("user")));
            both.extend(shown(ExpectedAccess::Root, &of(text("ghost"))));
            both
        }
        "RoleGet" => {
            let of = |role| pb::AuthRoleGetRequest { role };
            let mut both = shown(ExpectedAccess::User, &of(text("user")));
            both.extend(shown(ExpectedAccess::Root, &of(text("ghost"))));
            both
        }
        "RoleGrantPermission" => {
            let perm = Some(authpb::Permission::default());
            let name = text("ghost");
            shown(
                ExpectedAccess::Root,
                &pb::AuthRoleGrantPermissionRequest { name, perm },
            )
        }
        "UserAdd" => {
            let name = text("newcomer");
            let add = pb::AuthUserAddRequest {
                name,
                ..Default::default()
            };
            shown(ExpectedAccess::Root, &add)
        }
        "AuthStatus" => empty(ExpectedAccess::AnonymousOrKnown),
        "AuthEnable"
        | "AuthDisable"
        | "UserList"
        | "UserDelete"
        | "UserChangePassword"
        | "UserGrantRole"
        | "UserRevokeRole"
        | "RoleAdd"
        | "RoleList"
        | "RoleDelete"
        | "RoleRevokePermission" => empty(ExpectedAccess::Root),
        _ => panic!("Auth.{name}: who may call it?"),
    }
}

fn lock(name: &str, who: &str) -> Vec<RequestCase> {
    let lock = v3lockpb::LockRequest {
        name: format!("k-lock-{who}").into(),
        lease: 0,
    };
    match name {
        "Lock" => shown(ExpectedAccess::User, &lock),
        "Unlock" => shown(
            ExpectedAccess::User,
            &v3lockpb::UnlockRequest { key: lock.name },
        ),
        _ => panic!("Lock.{name}: who may call it?"),
    }
}

fn election(name: &str, who: &str) -> Vec<RequestCase> {
    let of = Bytes::from(format!("k-vote-{who}"));
    let leader = Some(v3electionpb::LeaderKey {
        name: of.clone(),
        key: k(),
        rev: 1,
        lease: 0,
    });

    match name {
        "Campaign" => {
            let request = v3electionpb::CampaignRequest {
                name: of,
                ..Default::default()
            };
            shown(ExpectedAccess::User, &request)
        }
        "Leader" | "Observe" => shown(
            ExpectedAccess::User,
            &v3electionpb::LeaderRequest { name: of },
        ),
        "Proclaim" => {
            let value = Bytes::new();
            shown(
                ExpectedAccess::User,
                &v3electionpb::ProclaimRequest { leader, value },
            )
        }
        "Resign" => shown(
            ExpectedAccess::User,
            &v3electionpb::ResignRequest { leader },
        ),
        _ => panic!("Election.{name}: who may call it?"),
    }
}
