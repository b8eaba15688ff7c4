//! Permissions that each request requires: for every key it reads or writes, in nested transactions as well, and for
//! its other effects.
//!
//! The match over the operations of a transaction has no wildcard arm, so that an operation added to the protocol does
//! not compile until its permissions are defined.

use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::kvorumpb::command::Op;
use pb::alarm_request::AlarmAction;
use pb::request_op::Request;

use crate::mutants::{self, Mutant};
use crate::mvcc::interval::Interval;
use crate::types::LeaseId;

/// Permission that a request requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequiredPermission<'a> {
    /// Read access to all keys of an interval.
    Read(Interval<'a>),
    /// Write access to all keys of an interval.
    Write(Interval<'a>),
    /// Read access to all keys attached to a lease.
    LeaseRead(LeaseId),
    /// The ownership of a lease, or write access to all of its keys. From feature level 5 on, the same as `LeaseRevoke`.
    LeaseWrite(LeaseId),
    /// Like `LeaseWrite`. If another user owns the lease, also write access to some key that this owner may write. From
    /// feature level 5 on, a lease without keys requires that for all such keys.
    LeaseRevoke(LeaseId),
    /// The ownership of a lease.
    LeaseOwner(LeaseId),
    /// Read access to all keys attached to any lease.
    AllLeasesRead,
    /// The root role or, under kvorum's rules, read and write access to all keys.
    Compaction,
    /// Any authenticated user.
    Authenticated,
    /// The root role.
    RootRole,
    /// This user, or the root role.
    SelfOrRoot(&'a str),
    /// This role, or the root role.
    RoleHolderOrRoot(&'a str),
}

impl<'a> RequiredPermission<'a> {
    /// Read access to the interval of `key` and `range_end`.
    #[must_use]
    pub fn read(key: &'a [u8], range_end: &'a [u8]) -> Self {
        Self::Read(Interval::new(key, range_end))
    }

    /// Write access to the interval of `key` and `range_end`.
    #[must_use]
    pub fn write(key: &'a [u8], range_end: &'a [u8]) -> Self {
        Self::Write(Interval::new(key, range_end))
    }
}

/// Returns the permissions required by a range request.
#[must_use]
pub fn range(r: &pb::RangeRequest) -> Vec<RequiredPermission<'_>> {
    vec![RequiredPermission::read(&r.key, &r.range_end)]
}

/// Returns the permissions required to list all keys from `from` up to `end`, or to the last key without `end`. An
/// empty `from` means the first key.
#[must_use]
pub fn prefix_listing<'a>(from: &'a [u8], end: Option<&'a [u8]>) -> Vec<RequiredPermission<'a>> {
    let from = if from.is_empty() { &[0] } else { from };
    vec![RequiredPermission::Read(match end {
        Some(end) => Interval::Range(from, end),
        None => Interval::FromKey(from),
    })]
}

/// Returns the permissions required by a watch. An empty key means the first key; `range_end` has the meaning it has
/// in a range request.
#[must_use]
pub fn watch(r: &pb::WatchCreateRequest) -> Vec<RequiredPermission<'_>> {
    let key = match r.key.as_ref() {
        [] => &[0],
        key => key,
    };
    vec![RequiredPermission::read(key, &r.range_end)]
}

/// Returns the permissions required by a transaction: those of all compares and of both branches.
#[must_use]
pub fn txn(r: &pb::TxnRequest) -> Vec<RequiredPermission<'_>> {
    // Even an empty transaction returns the revision.
    let mut required = vec![RequiredPermission::Authenticated];
    add_txn(r, &mut required);
    required
}

fn add_txn<'a>(r: &'a pb::TxnRequest, required: &mut Vec<RequiredPermission<'a>>) {
    let compares = r.compare.iter();
    required.extend(compares.map(|c| RequiredPermission::read(&c.key, &c.range_end)));
    for op in r.success.iter().chain(&r.failure) {
        match &op.request {
            Some(Request::RequestRange(r)) => {
                required.push(RequiredPermission::read(&r.key, &r.range_end))
            }
            Some(Request::RequestPut(r)) => add_put(r, required),
            Some(Request::RequestDeleteRange(r)) => add_delete(r, required),
            Some(Request::RequestTxn(_)) if mutants::on(Mutant::NestedTxnUnchecked) => {}
            Some(Request::RequestTxn(r)) => add_txn(r, required),
            None => {}
        }
    }
}

fn add_put<'a>(r: &'a pb::PutRequest, required: &mut Vec<RequiredPermission<'a>>) {
    required.push(RequiredPermission::write(&r.key, &[]));
    // Otherwise a client could attach a key to any lease, and so prevent the renewals of those who share it.
    if r.lease != 0 && !mutants::on(Mutant::LeaseAttachUnchecked) {
        required.push(RequiredPermission::LeaseWrite(LeaseId(r.lease)));
    }
    if r.prev_kv && !mutants::on(Mutant::PrevKvUnchecked) {
        required.push(RequiredPermission::read(&r.key, &[]));
    }
}

fn add_delete<'a>(r: &'a pb::DeleteRangeRequest, required: &mut Vec<RequiredPermission<'a>>) {
    required.push(RequiredPermission::write(&r.key, &r.range_end));
    if r.prev_kv && !mutants::on(Mutant::PrevKvUnchecked) {
        required.push(RequiredPermission::read(&r.key, &r.range_end));
    }
}

/// Returns the permission required by an alarm request. Any authenticated user may list alarms.
#[must_use]
pub fn alarm(r: &pb::AlarmRequest) -> RequiredPermission<'static> {
    match AlarmAction::try_from(r.action) {
        Ok(AlarmAction::Get) => RequiredPermission::Authenticated,
        _ => RequiredPermission::RootRole,
    }
}

/// Returns the permissions required by a command in the log. Commands that clients cannot send require the root role,
/// in case one does arrive from a client.
#[must_use]
pub fn command(op: &Op) -> Vec<RequiredPermission<'_>> {
    let mut required = Vec::new();
    match op {
        Op::Put(r) => add_put(r, &mut required),
        Op::DeleteRange(r) => add_delete(r, &mut required),
        Op::Txn(r) => return txn(r),
        Op::LeaseGrant(_) => required.push(RequiredPermission::Authenticated),
        Op::LeaseRevoke(r) => {
            required.extend([
                RequiredPermission::Authenticated,
                RequiredPermission::LeaseRevoke(LeaseId(r.id)),
            ]);
        }
        Op::Alarm(r) => required.push(alarm(r)),
        Op::Compaction(_) => required.push(RequiredPermission::Compaction),
        Op::Auth(_)
        | Op::MemberUpdate(_)
        | Op::LeaseExpire(_)
        | Op::LeaseCheckpoint(_)
        | Op::Publish(_)
        | Op::ClusterVersion(_)
        | Op::Ca(_)
        | Op::DigestCheck(_)
        | Op::FeatureLevel(_)
        | Op::Test(_)
        | Op::Console(_) => required.push(RequiredPermission::RootRole),
    }

    required
}
