//! Model of permissions: it checks every key of a small universe separately and processes a request with a work list.
//! Nothing is merged, sorted or shared with the code under test.
//!
//! The universe contains every key at which an interval of the tests starts or ends, and the key right after each.
//! Between two neighbors no interval starts or ends, so a result for all these keys holds for all possible keys.

use std::collections::{BTreeMap, BTreeSet};

use kvorum_proto::authpb::permission::Type;
use kvorum_proto::etcdserverpb as pb;
use pb::request_op::Request as Operation;

/// Bounds of the intervals.
pub(super) const ENDS: [&[u8]; 10] = [
    b"\0", b"a", b"a\0", b"aa", b"ab", b"b", b"b\0", b"ba", b"c", b"\xff",
];

/// Bit set over the keys of the universe.
type Keys = u64;

/// Kind of client, by its permissions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum CallerKind {
    /// An unauthenticated client.
    Anonymous,
    /// A user name that does not exist.
    UnknownUser,
    /// The user, authenticated at an outdated auth revision.
    Stale,
    /// The user, authenticated at the current auth revision.
    User,
}

#[derive(Clone, Debug)]
pub(super) enum Request {
    Range(pb::RangeRequest),
    Put(pb::PutRequest),
    Delete(pb::DeleteRangeRequest),
    Txn(pb::TxnRequest),
    Watch(pb::WatchCreateRequest),
    LeaseGrant,
    LeaseRevoke(i64),
    LeaseKeepAlive(i64),
    LeaseKeys(i64),
    LeaseTimeToLive,
    Leases,
    /// Compaction, and management of members, users, roles and maintenance.
    RootOnly,
    /// Listing alarms or members, and status.
    AnyUser,
}

/// Who has granted a lease, unless it has no owner or that user was deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Owner {
    /// The user.
    User,
    /// Another user, who has the permissions in `Model::neighbor`.
    Neighbor,
    Root,
}

/// State of the model.
#[derive(Clone, Debug, Default)]
pub(super) struct Model {
    universe: Vec<Vec<u8>>,
    /// The user's permissions as type, key and range end.
    permissions: Vec<(Type, Vec<u8>, Vec<u8>)>,
    pub(super) is_root: bool,
    /// Keys by lease.
    pub(super) leases: BTreeMap<i64, BTreeSet<Vec<u8>>>,
    pub(super) owners: BTreeMap<i64, Owner>,
    /// The keys that another user may write.
    neighbor: Keys,
    readable: Keys,
    writable: Keys,
}

impl Model {
    pub(super) fn new() -> Self {
        let mut universe: BTreeSet<Vec<u8>> = BTreeSet::new();
        for end in ENDS {
            universe.insert(end.to_vec());
            universe.insert([end, b"\0"].concat());
        }

        // Greater than every range end.
        universe.insert(b"\xff\xff\xff".to_vec());
        Self {
            universe: universe.into_iter().collect(),
            ..Self::default()
        }
    }

    pub(super) fn permit(&mut self, kind: Type, key: &[u8], end: &[u8]) {
        self.permissions.push((kind, key.to_vec(), end.to_vec()));
    }

    pub(super) fn permit_neighbor(&mut self, kind: Type, key: &[u8], end: &[u8]) {
        if kind != Type::Read {
            self.neighbor |= self.keys_in(key, end);
        }
    }

    /// Computes the readable and writable keys. Call it after the last `permit`.
    pub(super) fn finalize(&mut self) {
        for (kind, key, end) in &self.permissions {
            let keys = self.keys_in(key, end);
            if *kind != Type::Write {
                self.readable |= keys;
            }
            if *kind != Type::Read {
                self.writable |= keys;
            }
        }
    }

    fn in_interval(candidate: &[u8], key: &[u8], end: &[u8]) -> bool {
        if end.is_empty() {
            candidate == key
        } else if end == b"\0" {
            candidate >= key
        } else {
            candidate >= key && candidate < end
        }
    }

    /// Returns the keys of the universe within an interval.
    fn keys_in(&self, key: &[u8], end: &[u8]) -> Keys {
        let mut keys = 0;
        for (index, candidate) in self.universe.iter().enumerate() {
            if Self::in_interval(candidate, key, end) {
                keys |= 1 << index;
            }
        }
        keys
    }

    /// Returns the keys of an interval, or the first key if the interval is empty.
    fn requested_keys(&self, key: &[u8], end: &[u8]) -> Keys {
        match self.keys_in(key, end) {
            0 => self.keys_in(key, b""),
            keys => keys,
        }
    }

    fn can_read(&self, key: &[u8], end: &[u8]) -> bool {
        self.requested_keys(key, end) & !self.readable == 0
    }

    fn can_write(&self, key: &[u8], end: &[u8]) -> bool {
        self.requested_keys(key, end) & !self.writable == 0
    }

    fn allows_put(&self, r: &pb::PutRequest) -> bool {
        self.can_write(&r.key, b"")
            && (!r.prev_kv || self.can_read(&r.key, b""))
            && self.can_use_lease(r.lease)
    }

    fn can_use_lease(&self, lease: i64) -> bool {
        self.owners.get(&lease) == Some(&Owner::User)
            || self.all_lease_keys(lease, |key| self.can_write(key, b""))
    }

    fn can_revoke_lease(&self, lease: i64) -> bool {
        let shares_keys = match self.owners.get(&lease) {
            None | Some(Owner::User) => true,
            Some(Owner::Neighbor) => self.writable & self.neighbor != 0,
            Some(Owner::Root) => self.writable != 0,
        };
        shares_keys && self.can_use_lease(lease)
    }

    fn allows_delete(&self, r: &pb::DeleteRangeRequest) -> bool {
        self.can_write(&r.key, &r.range_end) && (!r.prev_kv || self.can_read(&r.key, &r.range_end))
    }

    fn allows_txn(&self, r: &pb::TxnRequest) -> bool {
        let mut pending = vec![r];
        while let Some(txn) = pending.pop() {
            if !txn
                .compare
                .iter()
                .all(|c| self.can_read(&c.key, &c.range_end))
            {
                return false;
            }
            for branch in [&txn.failure, &txn.success] {
                for operation in branch {
                    let allowed = match &operation.request {
                        Some(Operation::RequestRange(r)) => self.can_read(&r.key, &r.range_end),
                        Some(Operation::RequestPut(r)) => self.allows_put(r),
                        Some(Operation::RequestDeleteRange(r)) => self.allows_delete(r),
                        Some(Operation::RequestTxn(inner)) => {
                            pending.push(inner);
                            true
                        }
                        None => true,
                    };
                    if !allowed {
                        return false;
                    }
                }
            }
        }

        true
    }

    fn all_lease_keys(&self, lease: i64, all: impl Fn(&[u8]) -> bool) -> bool {
        let keys = self.leases.get(&lease).into_iter().flatten();
        keys.into_iter().all(|key| all(key))
    }

    /// Returns `true` if the request involves keys: directly, through a lease, or those of a lease's owner.
    fn has_keys(&self, request: &Request) -> bool {
        match request {
            Request::Range(_) | Request::Put(_) | Request::Delete(_) | Request::Watch(_) => true,
            Request::Txn(r) => has_operations(r),
            Request::LeaseRevoke(id) if self.owners.contains_key(id) => true,
            Request::LeaseRevoke(id) | Request::LeaseKeepAlive(id) | Request::LeaseKeys(id) => {
                self.leases.get(id).is_some_and(|keys| !keys.is_empty())
            }
            Request::Leases => self.leases.values().any(|keys| !keys.is_empty()),
            Request::LeaseGrant
            | Request::LeaseTimeToLive
            | Request::RootOnly
            | Request::AnyUser => false,
        }
    }

    /// Returns `true` if the request must be authorized.
    pub(super) fn allows(&self, caller: &CallerKind, request: &Request) -> bool {
        match caller {
            CallerKind::Anonymous => return false,
            CallerKind::UnknownUser
                if matches!(request, Request::RootOnly) || self.has_keys(request) =>
            {
                return false;
            }
            // Lease requests are allowed for a user who is currently root, even with an outdated revision.
            CallerKind::Stale
                if self.has_keys(request) && !(self.is_root && is_lease_request(request)) =>
            {
                return false;
            }
            CallerKind::UnknownUser => return true,
            CallerKind::Stale | CallerKind::User if self.is_root => return true,
            CallerKind::Stale | CallerKind::User => {}
        }
        match request {
            Request::Range(r) => self.can_read(&r.key, &r.range_end),
            Request::Put(r) => self.allows_put(r),
            Request::Delete(r) => self.allows_delete(r),
            Request::Txn(r) => self.allows_txn(r),
            Request::Watch(r) if r.key.is_empty() => self.can_read(b"\0", &r.range_end),
            Request::Watch(r) => self.can_read(&r.key, &r.range_end),
            Request::LeaseRevoke(id) => self.can_revoke_lease(*id),
            Request::LeaseKeepAlive(id) => self.can_use_lease(*id),
            Request::LeaseKeys(id) => self.all_lease_keys(*id, |key| self.can_read(key, b"")),
            Request::Leases => {
                let mut all = self.leases.values().flatten();
                all.all(|key| self.can_read(key, b""))
            }
            Request::RootOnly => false,
            Request::LeaseGrant | Request::LeaseTimeToLive | Request::AnyUser => true,
        }
    }
}

fn is_lease_request(request: &Request) -> bool {
    matches!(
        request,
        Request::LeaseRevoke(_)
            | Request::LeaseKeepAlive(_)
            | Request::LeaseKeys(_)
            | Request::Leases
    )
}

fn has_operations(r: &pb::TxnRequest) -> bool {
    let deeper = |operation: &pb::RequestOp| match &operation.request {
        Some(Operation::RequestTxn(inner)) => has_operations(inner),
        Some(_) => true,
        None => false,
    };
    !r.compare.is_empty() || r.success.iter().chain(&r.failure).any(deeper)
}
