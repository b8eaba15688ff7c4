//! The expected access rule of each RPC, with requests that exercise it.

use kvorum_proto::{Method, authpb, etcdserverpb as pb, v3electionpb, v3lockpb};
use prost::{Message, bytes::Bytes};

/// The lease attached to the key `k`.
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
    /// `root` and, with the cluster CA, users with access to all keys.
    Compaction,
    Root,
}

/// An encoded request and the rule that applies to it.
pub(crate) struct RequestCase {
    pub(crate) access: ExpectedAccess,
    pub(crate) message: Bytes,
}

fn case(access: ExpectedAccess, message: &impl Message) -> Vec<RequestCase> {
    let message = message.encode_to_vec().into();
    vec![RequestCase { access, message }]
}

fn empty(access: ExpectedAccess) -> Vec<RequestCase> {
    let message = Bytes::new();
    vec![RequestCase { access, message }]
}

/// Returns the test requests for a method. `caller` gives each caller its own lock and election.
///
/// # Panics
/// If the method is not listed, so that a new RPC cannot be added without an access rule.
pub(crate) fn requests(method: &Method, caller: &str) -> Vec<RequestCase> {
    match method.service {
        "etcdserverpb.KV" => kv(method.name),
        "etcdserverpb.Watch" => watch(),
        "etcdserverpb.Lease" => lease(method.name),
        "etcdserverpb.Cluster" => cluster(method.name),
        "etcdserverpb.Maintenance" => maintenance(method.name),
        "etcdserverpb.Auth" => auth(method.name),
        "v3lockpb.Lock" => lock(method.name, caller),
        "v3electionpb.Election" => election(method.name, caller),
        "grpc.health.v1.Health" => empty(ExpectedAccess::All),
        _ => panic!("{}: no expected access rule", method.path()),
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
        "Range" | "RangeStream" => case(ExpectedAccess::User, &range),
        "Put" => case(ExpectedAccess::User, &put),
        "DeleteRange" => {
            let key = Bytes::from_static(b"kx");
            let delete = pb::DeleteRangeRequest {
                key,
                ..Default::default()
            };
            case(ExpectedAccess::User, &delete)
        }
        "Txn" => {
            let op = pb::RequestOp {
                request: Some(pb::request_op::Request::RequestPut(put)),
            };
            let txn = pb::TxnRequest {
                success: vec![op],
                ..Default::default()
            };
            case(ExpectedAccess::User, &txn)
        }
        "Compact" => empty(ExpectedAccess::Compaction),
        _ => panic!("KV.{name}: no expected access rule"),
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
    case(ExpectedAccess::User, &request)
}

fn lease(name: &str) -> Vec<RequestCase> {
    let id = LEASE;
    match name {
        "LeaseGrant" => case(
            ExpectedAccess::Known,
            &pb::LeaseGrantRequest { ttl: 60, id: 0 },
        ),
        "LeaseRevoke" => case(ExpectedAccess::User, &pb::LeaseRevokeRequest { id }),
        "LeaseKeepAlive" => case(ExpectedAccess::User, &pb::LeaseKeepAliveRequest { id }),
        "LeaseTimeToLive" => {
            let with = |keys| pb::LeaseTimeToLiveRequest { id, keys };
            let mut both = case(ExpectedAccess::User, &with(true));
            both.extend(case(ExpectedAccess::Known, &with(false)));
            both
        }
        "LeaseLeases" => empty(ExpectedAccess::User),
        _ => panic!("Lease.{name}: no expected access rule"),
    }
}

fn cluster(name: &str) -> Vec<RequestCase> {
    match name {
        "MemberList" => empty(ExpectedAccess::Known),
        // None of these requests refers to an existing or valid member.
        "MemberAdd" => case(
            ExpectedAccess::Root,
            &pb::MemberAddRequest {
                peer_urls: vec!["none".to_owned()],
                is_learner: true,
            },
        ),
        "MemberRemove" => case(ExpectedAccess::Root, &pb::MemberRemoveRequest { id: 1 }),
        "MemberUpdate" => {
            let peer_urls = vec!["http://127.0.0.1:1".to_owned()];
            case(
                ExpectedAccess::Root,
                &pb::MemberUpdateRequest { id: 1, peer_urls },
            )
        }
        "MemberPromote" => case(ExpectedAccess::Root, &pb::MemberPromoteRequest { id: 1 }),
        _ => panic!("Cluster.{name}: no expected access rule"),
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
            let mut both = case(
                ExpectedAccess::Known,
                &with(pb::alarm_request::AlarmAction::Get),
            );
            let disarm = with(pb::alarm_request::AlarmAction::Deactivate);
            both.extend(case(ExpectedAccess::Root, &disarm));
            both
        }
        "Defragment" | "Hash" | "HashKV" | "Snapshot" | "MoveLeader" | "Downgrade" => {
            empty(ExpectedAccess::Root)
        }
        _ => panic!("Maintenance.{name}: no expected access rule"),
    }
}

fn auth(name: &str) -> Vec<RequestCase> {
    let text = |text: &str| text.to_owned();
    match name {
        "Authenticate" => case(
            ExpectedAccess::All,
            &pb::AuthenticateRequest {
                name: text("user"),
                password: text("user"),
            },
        ),
        "UserGet" => {
            let get = |name| pb::AuthUserGetRequest { name };
            let mut both = case(ExpectedAccess::User, &get(text("user")));
            both.extend(case(ExpectedAccess::Root, &get(text("ghost"))));
            both
        }
        "RoleGet" => {
            let get = |role| pb::AuthRoleGetRequest { role };
            let mut both = case(ExpectedAccess::User, &get(text("user")));
            both.extend(case(ExpectedAccess::Root, &get(text("ghost"))));
            both
        }
        "RoleGrantPermission" => {
            let perm = Some(authpb::Permission::default());
            let name = text("ghost");
            case(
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
            case(ExpectedAccess::Root, &add)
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
        _ => panic!("Auth.{name}: no expected access rule"),
    }
}

fn lock(name: &str, caller: &str) -> Vec<RequestCase> {
    let lock = v3lockpb::LockRequest {
        name: format!("k-lock-{caller}").into(),
        lease: 0,
    };
    match name {
        "Lock" => case(ExpectedAccess::User, &lock),
        "Unlock" => case(
            ExpectedAccess::User,
            &v3lockpb::UnlockRequest { key: lock.name },
        ),
        _ => panic!("Lock.{name}: no expected access rule"),
    }
}

fn election(name: &str, caller: &str) -> Vec<RequestCase> {
    let election = Bytes::from(format!("k-vote-{caller}"));
    let leader = Some(v3electionpb::LeaderKey {
        name: election.clone(),
        key: k(),
        rev: 1,
        lease: 0,
    });

    match name {
        "Campaign" => {
            let request = v3electionpb::CampaignRequest {
                name: election,
                ..Default::default()
            };
            case(ExpectedAccess::User, &request)
        }
        "Leader" | "Observe" => case(
            ExpectedAccess::User,
            &v3electionpb::LeaderRequest { name: election },
        ),
        "Proclaim" => {
            let value = Bytes::new();
            case(
                ExpectedAccess::User,
                &v3electionpb::ProclaimRequest { leader, value },
            )
        }
        "Resign" => case(
            ExpectedAccess::User,
            &v3electionpb::ResignRequest { leader },
        ),
        _ => panic!("Election.{name}: no expected access rule"),
    }
}
