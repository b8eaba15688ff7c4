//! Payloads of etcd's log entries (`raft_internal.proto`, `membership.proto`), and their translation to commands.

use base64::Engine as _;
use bytes::Bytes;
use kvorum_core::raft_log::{Entry, EntryKind};
use kvorum_core::raft_node::encode_member_change;
use kvorum_etcd_files::bbolt::EtcdMember;
use kvorum_etcd_files::wal::WalEntry;
use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::kvorumpb::{self as kv, auth_op, command::Op, member_op};
use prost::Message as _;

/// Values of `raftpb.ConfChangeType`.
pub(super) const ADD_NODE: i32 = 0;
const REMOVE_NODE: i32 = 1;
const UPDATE_NODE: i32 = 2;
pub(super) const ADD_LEARNER: i32 = 3;

/// Error translating a WAL entry.
#[derive(Debug, thiserror::Error)]
pub(super) enum TranslateError {
    #[error(transparent)]
    Protobuf(#[from] prost::DecodeError),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error(transparent)]
    Base64(#[from] base64::DecodeError),
    #[error("unknown configuration change {0}")]
    UnknownConfChange(i32),
    #[error("the entry contains an unhashed password")]
    UnhashedPassword,
}

/// `InternalRaftRequest`, without the requests that change no data.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct RaftRequest {
    #[prost(message, optional, tag = "100")]
    pub(super) header: Option<RequestHeader>,
    #[prost(
        oneof = "Request",
        tags = "4, 5, 6, 7, 8, 9, 10, 11, 1000, 1011, 1100, 1101, 1103, 1104, 1105, 1200, 1201, 1203, 1204, 1301"
    )]
    pub(super) request: Option<Request>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct RequestHeader {
    #[prost(string, tag = "2")]
    pub(super) username: String,
    #[prost(uint64, tag = "3")]
    pub(super) auth_revision: u64,
}

#[derive(Clone, PartialEq, prost::Oneof)]
pub(super) enum Request {
    #[prost(message, tag = "4")]
    Put(pb::PutRequest),
    #[prost(message, tag = "5")]
    DeleteRange(pb::DeleteRangeRequest),
    #[prost(message, tag = "6")]
    Txn(pb::TxnRequest),
    #[prost(message, tag = "7")]
    Compaction(pb::CompactionRequest),
    #[prost(message, tag = "8")]
    LeaseGrant(pb::LeaseGrantRequest),
    #[prost(message, tag = "9")]
    LeaseRevoke(pb::LeaseRevokeRequest),
    #[prost(message, tag = "10")]
    Alarm(pb::AlarmRequest),
    #[prost(message, tag = "11")]
    LeaseCheckpoint(pb::LeaseCheckpointRequest),
    #[prost(message, tag = "1000")]
    AuthEnable(pb::AuthEnableRequest),
    #[prost(message, tag = "1011")]
    AuthDisable(pb::AuthDisableRequest),
    #[prost(message, tag = "1100")]
    UserAdd(pb::AuthUserAddRequest),
    #[prost(message, tag = "1101")]
    UserDelete(pb::AuthUserDeleteRequest),
    #[prost(message, tag = "1103")]
    UserChangePassword(pb::AuthUserChangePasswordRequest),
    #[prost(message, tag = "1104")]
    UserGrantRole(pb::AuthUserGrantRoleRequest),
    #[prost(message, tag = "1105")]
    UserRevokeRole(pb::AuthUserRevokeRoleRequest),
    #[prost(message, tag = "1200")]
    RoleAdd(pb::AuthRoleAddRequest),
    #[prost(message, tag = "1201")]
    RoleDelete(pb::AuthRoleDeleteRequest),
    #[prost(message, tag = "1203")]
    RoleGrantPermission(pb::AuthRoleGrantPermissionRequest),
    #[prost(message, tag = "1204")]
    RoleRevokePermission(pb::AuthRoleRevokePermissionRequest),
    #[prost(message, tag = "1301")]
    MemberAttributes(SetMemberAttributes),
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct SetMemberAttributes {
    #[prost(uint64, tag = "1")]
    member_id: u64,
    #[prost(message, required, tag = "2")]
    attributes: MemberAttributes,
}

#[derive(Clone, PartialEq, prost::Message)]
struct MemberAttributes {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, repeated, tag = "2")]
    client_urls: Vec<String>,
}

/// v2 store request, which members before version 3.6 use to publish their attributes. Only v2 requests have a method.
#[derive(Clone, PartialEq, prost::Message)]
struct V2Request {
    #[prost(bytes = "bytes", optional, tag = "2")]
    method: Option<Bytes>,
    #[prost(bytes = "bytes", tag = "3")]
    path: Bytes,
    #[prost(bytes = "bytes", tag = "4")]
    value: Bytes,
}

/// Translates an etcd entry into an equivalent kvorum entry with the same index and term.
/// `lease_ttl_min_s` is etcd's minimum lease TTL.
pub(super) fn translate(entry: &WalEntry, lease_ttl_min_s: i64) -> Result<Entry, TranslateError> {
    let (kind, data) = if entry.is_conf_change {
        conf_change(&entry.data)?
    } else {
        batch(request(&entry.data, lease_ttl_min_s)?)
    };
    Ok(Entry {
        term: entry.term,
        index: entry.index,
        kind,
        data,
    })
}

fn batch(command: Option<kv::Command>) -> (EntryKind, Bytes) {
    let commands = command.into_iter().collect();
    (
        EntryKind::Normal,
        kv::EntryBatch {
            commands,
            unix_ms: None,
        }
        .encode_to_vec()
        .into(),
    )
}

fn internal(op: Op) -> kv::Command {
    kv::Command {
        op: Some(op),
        ..kv::Command::default()
    }
}

fn conf_change(data: &[u8]) -> Result<(EntryKind, Bytes), TranslateError> {
    let change = kv::ConfChange::decode(data)?;
    let id = change.node_id;
    let op = if change.change_type == REMOVE_NODE {
        member_op::Op::Remove(id)
    } else {
        let context: serde_json::Value = serde_json::from_slice(&change.context)?;
        let is_promotion = context.get("isPromote").is_some_and(|value| value == true);
        let member: EtcdMember = serde_json::from_value(context)?;
        let new = kv::NewMember {
            id,
            peer_urls: member.peer_urls,
            promote: false,
            arbiter: false,
        };

        match change.change_type {
            ADD_NODE if is_promotion => member_op::Op::Promote(id),
            ADD_NODE => member_op::Op::Add(new),
            ADD_LEARNER => member_op::Op::AddLearner(new),
            UPDATE_NODE => {
                let update = kv::MemberUpdate {
                    member_id: id,
                    peer_urls: new.peer_urls,
                };
                return Ok(batch(Some(internal(Op::MemberUpdate(update)))));
            }
            other => return Err(TranslateError::UnknownConfChange(other)),
        }
    };

    let change = kv::MemberChange {
        ops: vec![kv::MemberOp { op: Some(op) }],
        ..kv::MemberChange::default()
    };
    Ok((EntryKind::ConfChangeV2, encode_member_change(&change)))
}

fn request(data: &[u8], lease_ttl_min_s: i64) -> Result<Option<kv::Command>, TranslateError> {
    let v2 = V2Request::decode(data)?;
    if v2.method.is_some() {
        return Ok(v2_attributes(&v2).map(publish).map(internal));
    }

    let RaftRequest { header, request } = RaftRequest::decode(data)?;
    let Some(request) = request else {
        return Ok(None);
    };

    let op = operation(request, lease_ttl_min_s)?;

    // These are the requests whose permissions etcd checks when it applies them.
    let is_checked = matches!(
        op,
        Op::Put(_) | Op::DeleteRange(_) | Op::Txn(_) | Op::LeaseRevoke(_) | Op::Auth(_)
    );
    let header = header.unwrap_or_default();
    let caller = is_checked.then_some(kv::AuthInfo {
        user: header.username,
        auth_revision: header.auth_revision,
        native_rules: false,
        is_administrator: false,
    });
    Ok(Some(kv::Command {
        caller,
        ..internal(op)
    }))
}

fn operation(request: Request, lease_ttl_min_s: i64) -> Result<Op, TranslateError> {
    use auth_op::Op as Auth;

    let user_role = |user, role| kv::UserRole { user, role };
    let auth = match request {
        Request::Put(r) => return Ok(Op::Put(r)),
        Request::DeleteRange(r) => return Ok(Op::DeleteRange(r)),
        Request::Txn(r) => return Ok(Op::Txn(r)),
        Request::Compaction(r) => return Ok(Op::Compaction(r)),
        Request::LeaseGrant(r) => {
            let ttl = r.ttl.max(lease_ttl_min_s);
            return Ok(Op::LeaseGrant(pb::LeaseGrantRequest { ttl, ..r }));
        }
        Request::LeaseRevoke(r) => return Ok(Op::LeaseRevoke(r)),
        Request::Alarm(r) => return Ok(Op::Alarm(r)),
        Request::LeaseCheckpoint(r) => return Ok(Op::LeaseCheckpoint(r)),
        Request::MemberAttributes(r) => return Ok(publish(r)),

        Request::AuthEnable(_) => Auth::Enable(kv::AuthEnable {}),
        Request::AuthDisable(_) => Auth::Disable(kv::AuthDisable {}),
        Request::UserAdd(r) => Auth::UserAdd(kv::UserAdd {
            name: r.name,
            password_hash: password_hash(&r.password, &r.hashed_password)?,
            no_password: r.options.is_some_and(|options| options.no_password),
        }),
        Request::UserDelete(r) => Auth::UserDelete(r.name),
        Request::UserChangePassword(r) => Auth::UserChangePassword(kv::UserPassword {
            name: r.name,
            password_hash: password_hash(&r.password, &r.hashed_password)?,
        }),
        Request::UserGrantRole(r) => Auth::UserGrantRole(user_role(r.user, r.role)),
        Request::UserRevokeRole(r) => Auth::UserRevokeRole(user_role(r.name, r.role)),
        Request::RoleAdd(r) => Auth::RoleAdd(r.name),
        Request::RoleDelete(r) => Auth::RoleDelete(r.role),
        Request::RoleGrantPermission(r) => Auth::RoleGrantPermission(kv::RoleGrant {
            role: r.name,
            permission: r.perm,
        }),
        Request::RoleRevokePermission(r) => Auth::RoleRevokePermission(kv::RoleInterval {
            role: r.role,
            key: r.key,
            range_end: r.range_end,
        }),
    };
    Ok(Op::Auth(kv::AuthOp { op: Some(auth) }))
}

fn password_hash(password: &str, hash_base64: &str) -> Result<Bytes, TranslateError> {
    // etcd 3.4 logs the plaintext password, and each member hashes it with its own salt.
    if hash_base64.is_empty() && !password.is_empty() {
        return Err(TranslateError::UnhashedPassword);
    }
    let hash = base64::engine::general_purpose::STANDARD.decode(hash_base64);
    Ok(hash?.into())
}

fn publish(request: SetMemberAttributes) -> Op {
    Op::Publish(kv::PublishMember {
        member_id: request.member_id,
        name: request.attributes.name,
        client_urls: request.attributes.client_urls,
        ..kv::PublishMember::default()
    })
}

fn v2_attributes(request: &V2Request) -> Option<SetMemberAttributes> {
    let path = std::str::from_utf8(&request.path).ok()?;
    let id = path
        .strip_prefix("/0/members/")?
        .strip_suffix("/attributes")?;
    let value: serde_json::Value = serde_json::from_slice(&request.value).ok()?;

    Some(SetMemberAttributes {
        member_id: u64::from_str_radix(id, 16).ok()?,
        attributes: MemberAttributes {
            name: value.get("name")?.as_str()?.to_owned(),
            client_urls: serde_json::from_value(value.get("clientURLs")?.clone()).ok()?,
        },
    })
}
