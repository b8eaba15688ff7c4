//! Results of applied commands. The API layer adds cluster ID, member ID and term to the response header.

use bytes::Bytes;
use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::kvorumpb;

use crate::types::Revision;

/// Result of a range request. The key-value pairs stay encoded, so that they can be forwarded without decoding.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RangeResult {
    /// Store revision at which the range was read, for the response header.
    pub revision: i64,
    /// Encoded `mvccpb.KeyValue`s.
    pub kvs: Vec<Bytes>,
    /// True if the interval has more keys than `limit` allowed.
    pub more: bool,
    /// Number of keys in the interval, regardless of `limit` and revision filters.
    pub count: i64,
}

/// Result of an applied command. Response headers contain only the revision.
#[derive(Clone, Debug, PartialEq)]
pub enum CommandResult {
    /// Response to a put.
    Put(pb::PutResponse),
    /// Response to a delete.
    DeleteRange(pb::DeleteRangeResponse),
    /// Response to a transaction.
    Txn(pb::TxnResponse),
    /// Response to a put, a delete or a transaction that is too large to be built while the entry is applied.
    Partial(Box<PartialResult>),
    /// Response to a compaction.
    Compaction(pb::CompactionResponse),
    /// Response to a lease grant.
    LeaseGrant(pb::LeaseGrantResponse),
    /// Response to a lease revocation.
    LeaseRevoke(pb::LeaseRevokeResponse),
    /// Response to an alarm request.
    Alarm(pb::AlarmResponse),
    /// Result of a user or role change.
    Auth(AuthResult),
    /// Member list after a membership change.
    Members(Vec<pb::Member>),
    /// The redeemed join token.
    TokenRedeemed(Box<kvorumpb::JoinToken>),
    /// Result of a change to the console tables.
    Console(Result<(), crate::console_error::ConsoleError>),
    /// An internal command succeeded.
    Done,
}

/// Read that a response still lacks.
#[derive(Clone, Debug, PartialEq)]
pub enum DeferredRead {
    /// A range, as it was just before this change.
    Range(pb::RangeRequest, Revision),
    /// The pairs at these revisions, which a put or a delete has replaced.
    Previous(Vec<Revision>),
}

/// Result of an applied write whose response is incomplete.
#[derive(Clone, Debug, PartialEq)]
pub struct PartialResult {
    /// Result of a put, a delete or a transaction, with empty fields in place of the missing reads.
    pub result: CommandResult,
    /// One item for each range, put and delete, in execution order; `None` if that is complete.
    pub reads: Vec<Option<DeferredRead>>,
}

/// Result of a user or role change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AuthResult {
    /// Auth revision after the change.
    pub auth_revision: u64,
    /// Index of the entry that contained the change.
    pub index: u64,
}

/// Result of `HashKV`. (etcd: server/storage/mvcc/hash.go)
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HashKvResult {
    /// CRC-32C over bucket name, keys and values.
    pub hash: u32,
    /// Compact revision, −1 if the store was never compacted.
    pub compact_revision: i64,
    /// Revision up to which the store was hashed.
    pub hash_revision: i64,
    /// Current revision of the store, for the response header.
    pub revision: i64,
}
