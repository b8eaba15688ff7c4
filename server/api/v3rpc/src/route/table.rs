//! Table of RPCs. A method of `kvorum_proto::METHODS` without an entry here is not served.

use kvorum_proto::Method;

use super::{Rpc, Stream, Unary};
use crate::access::rule::AccessRule::{
    self, Administrator, AdministratorExceptGet, Authenticated, AuthenticatedWithLeaseKeys,
    Compaction, KeyPermissions, OptionalToken, Public, RoleHolderOrRoot, SelfOrRoot,
};

const KV: &str = "etcdserverpb.KV";
const WATCH: &str = "etcdserverpb.Watch";
const LEASE: &str = "etcdserverpb.Lease";
const CLUSTER: &str = "etcdserverpb.Cluster";
const MAINTENANCE: &str = "etcdserverpb.Maintenance";
const AUTH: &str = "etcdserverpb.Auth";
pub(super) const LOCK: &str = "v3lockpb.Lock";
pub(super) const ELECTION: &str = "v3electionpb.Election";
pub(super) const HEALTH: &str = "grpc.health.v1.Health";

pub(super) const APPLICATION_SERVICES: [&str; 5] = [KV, WATCH, LEASE, LOCK, ELECTION];

/// A method of one of the tonic services.
const SERVICE: Rpc = Rpc::Unary(Unary::Service);
/// JSON path of methods that the gateway does not expose.
const NONE: &str = "";

/// Handler and access rule of one RPC.
pub(super) struct Entry {
    pub(super) service: &'static str,
    pub(super) name: &'static str,
    /// Path in the JSON gateway, or [`NONE`].
    pub(super) json_path: &'static str,
    pub(super) rpc: Rpc,
    pub(super) rule: AccessRule,
}

impl Entry {
    pub(super) fn is_for(&self, method: &Method) -> bool {
        self.service == method.service && self.name == method.name
    }
}

const fn entry(
    service: &'static str,
    name: &'static str,
    json_path: &'static str,
    rpc: Rpc,
    rule: AccessRule,
) -> Entry {
    Entry {
        service,
        name,
        json_path,
        rpc,
        rule,
    }
}

#[rustfmt::skip]
pub(super) const RPCS: &[Entry] = &[
    entry(KV, "Range", "/v3/kv/range", Rpc::Unary(Unary::Range), KeyPermissions),
    entry(KV, "RangeStream", NONE, Rpc::Stream(Stream::Range), KeyPermissions),
    entry(KV, "Put", "/v3/kv/put", Rpc::Unary(Unary::Put), KeyPermissions),
    entry(KV, "DeleteRange", "/v3/kv/deleterange", Rpc::Unary(Unary::DeleteRange), KeyPermissions),
    entry(KV, "Txn", "/v3/kv/txn", Rpc::Unary(Unary::Txn), KeyPermissions),
    entry(KV, "Compact", "/v3/kv/compaction", Rpc::Unary(Unary::Compact), Compaction),
    entry(WATCH, "Watch", "/v3/watch", Rpc::Stream(Stream::Watch), KeyPermissions),
    entry(LEASE, "LeaseGrant", "/v3/lease/grant", SERVICE, Authenticated),
    entry(LEASE, "LeaseRevoke", "/v3/lease/revoke", SERVICE, AuthenticatedWithLeaseKeys),
    // Any client may open the stream; permissions are checked for each renewal.
    entry(LEASE, "LeaseKeepAlive", "/v3/lease/keepalive", Rpc::Stream(Stream::LeaseKeepAlive), KeyPermissions),
    entry(LEASE, "LeaseTimeToLive", "/v3/lease/timetolive", SERVICE, AuthenticatedWithLeaseKeys),
    entry(LEASE, "LeaseLeases", "/v3/lease/leases", SERVICE, AuthenticatedWithLeaseKeys),
    entry(CLUSTER, "MemberAdd", "/v3/cluster/member/add", SERVICE, Administrator),
    entry(CLUSTER, "MemberRemove", "/v3/cluster/member/remove", SERVICE, Administrator),
    entry(CLUSTER, "MemberUpdate", "/v3/cluster/member/update", SERVICE, Administrator),
    entry(CLUSTER, "MemberList", "/v3/cluster/member/list", SERVICE, Authenticated),
    entry(CLUSTER, "MemberPromote", "/v3/cluster/member/promote", SERVICE, Administrator),
    entry(MAINTENANCE, "Alarm", "/v3/maintenance/alarm", SERVICE, AdministratorExceptGet),
    entry(MAINTENANCE, "Status", "/v3/maintenance/status", Rpc::Unary(Unary::Status), Authenticated),
    entry(MAINTENANCE, "Defragment", "/v3/maintenance/defragment", SERVICE, Administrator),
    entry(MAINTENANCE, "Hash", "/v3/maintenance/hash", SERVICE, Administrator),
    entry(MAINTENANCE, "HashKV", "/v3/maintenance/hashkv", SERVICE, Administrator),
    entry(MAINTENANCE, "Snapshot", "/v3/maintenance/snapshot", Rpc::Stream(Stream::Snapshot), Administrator),
    entry(MAINTENANCE, "MoveLeader", "/v3/maintenance/transfer-leadership", SERVICE, Administrator),
    entry(MAINTENANCE, "Downgrade", "/v3/maintenance/downgrade", SERVICE, Administrator),
    entry(AUTH, "AuthEnable", "/v3/auth/enable", SERVICE, Administrator),
    entry(AUTH, "AuthDisable", "/v3/auth/disable", SERVICE, Administrator),
    entry(AUTH, "AuthStatus", "/v3/auth/status", SERVICE, OptionalToken),
    entry(AUTH, "Authenticate", "/v3/auth/authenticate", SERVICE, Public),
    entry(AUTH, "UserAdd", "/v3/auth/user/add", SERVICE, Administrator),
    entry(AUTH, "UserGet", "/v3/auth/user/get", SERVICE, SelfOrRoot),
    entry(AUTH, "UserList", "/v3/auth/user/list", SERVICE, Administrator),
    entry(AUTH, "UserDelete", "/v3/auth/user/delete", SERVICE, Administrator),
    entry(AUTH, "UserChangePassword", "/v3/auth/user/changepw", SERVICE, Administrator),
    entry(AUTH, "UserGrantRole", "/v3/auth/user/grant", SERVICE, Administrator),
    entry(AUTH, "UserRevokeRole", "/v3/auth/user/revoke", SERVICE, Administrator),
    entry(AUTH, "RoleAdd", "/v3/auth/role/add", SERVICE, Administrator),
    entry(AUTH, "RoleGet", "/v3/auth/role/get", SERVICE, RoleHolderOrRoot),
    entry(AUTH, "RoleList", "/v3/auth/role/list", SERVICE, Administrator),
    entry(AUTH, "RoleDelete", "/v3/auth/role/delete", SERVICE, Administrator),
    entry(AUTH, "RoleGrantPermission", "/v3/auth/role/grant", SERVICE, Administrator),
    entry(AUTH, "RoleRevokePermission", "/v3/auth/role/revoke", SERVICE, Administrator),
    entry(LOCK, "Lock", "/v3/lock/lock", Rpc::Unary(Unary::Blocking), KeyPermissions),
    entry(LOCK, "Unlock", "/v3/lock/unlock", SERVICE, KeyPermissions),
    entry(ELECTION, "Campaign", "/v3/election/campaign", Rpc::Unary(Unary::Blocking), KeyPermissions),
    entry(ELECTION, "Proclaim", "/v3/election/proclaim", SERVICE, KeyPermissions),
    entry(ELECTION, "Leader", "/v3/election/leader", SERVICE, KeyPermissions),
    entry(ELECTION, "Observe", "/v3/election/observe", Rpc::Stream(Stream::Observe), KeyPermissions),
    entry(ELECTION, "Resign", "/v3/election/resign", SERVICE, KeyPermissions),
    entry(HEALTH, "Check", NONE, SERVICE, Public),
    entry(HEALTH, "List", NONE, SERVICE, Public),
    entry(HEALTH, "Watch", NONE, Rpc::Stream(Stream::HealthWatch), Public),
];
