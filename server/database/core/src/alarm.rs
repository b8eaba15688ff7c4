//! Alarms, and the size estimates for the quota that raises `NOSPACE`. (etcd: server/etcdserver/api/v3alarm,
//! server/storage/quota.go)

use std::collections::BTreeSet;

use bytes::Bytes;
use kvorum_proto::etcdserverpb as pb;
use pb::alarm_request::AlarmAction;
use pb::request_op::Request as Op;

use crate::backend::MetadataWrite;

/// Prefix of the meta keys of raised alarms.
pub const META_PREFIX: &str = "alarm/";

/// Replicated set of raised alarms, by member and type.
#[derive(Clone, Debug, Default)]
pub struct AlarmStore {
    raised: BTreeSet<(u64, i32)>,
}

impl AlarmStore {
    /// Returns `true` if any member has raised the alarm.
    #[must_use]
    pub fn is_raised(&self, alarm: pb::AlarmType) -> bool {
        self.raised.iter().any(|(_, a)| *a == alarm as i32)
    }

    /// Returns the raised alarms of one type, or of all types if `alarm` is 0 (`NONE`).
    #[must_use]
    pub fn list(&self, alarm: i32) -> Vec<pb::AlarmMember> {
        let matching = self
            .raised
            .iter()
            .filter(|(_, a)| alarm == 0 || *a == alarm);
        matching
            .map(|(member, a)| pb::AlarmMember {
                member_id: *member,
                alarm: *a,
            })
            .collect()
    }

    /// Applies an alarm request. Appends the metadata writes to persist to `writes`.
    pub fn apply(
        &mut self,
        r: &pb::AlarmRequest,
        writes: &mut Vec<MetadataWrite>,
    ) -> pb::AlarmResponse {
        let entry = (r.member_id, r.alarm);
        let key = format!("{META_PREFIX}{:016x}/{}", r.member_id, r.alarm);
        let changed = vec![pb::AlarmMember {
            member_id: r.member_id,
            alarm: r.alarm,
        }];
        let alarms = match AlarmAction::try_from(r.action) {
            Ok(AlarmAction::Get) => self.list(r.alarm),
            Ok(AlarmAction::Activate) if r.alarm != 0 => {
                if self.raised.insert(entry) {
                    writes.push(MetadataWrite::MetaPut(key, Bytes::new()));
                }
                changed
            }
            Ok(AlarmAction::Deactivate) if self.raised.remove(&entry) => {
                writes.push(MetadataWrite::MetaDelete(key));
                changed
            }
            _ => Vec::new(),
        };

        pb::AlarmResponse {
            header: None,
            alarms,
        }
    }

    /// Loads one metadata row. Returns `false` if the key is not an alarm key.
    pub fn restore(&mut self, meta_key: &str) -> bool {
        let parsed = meta_key.strip_prefix(META_PREFIX).and_then(|rest| {
            let (member, alarm) = rest.split_once('/')?;
            Some((u64::from_str_radix(member, 16).ok()?, alarm.parse().ok()?))
        });
        let is_alarm = parsed.is_some();
        self.raised.extend(parsed);
        is_alarm
    }
}

const PUT_BYTES: usize = 256;
const LEASE_BYTES: i64 = 64;

fn signed(bytes: usize) -> i64 {
    i64::try_from(bytes).unwrap_or(i64::MAX / 2)
}

/// Estimates how much a put adds to the store, in bytes.
#[must_use]
pub fn put_cost(r: &pb::PutRequest) -> i64 {
    signed(PUT_BYTES + r.key.len() + r.value.len())
}

/// Estimates how much a lease adds to the store, in bytes.
#[must_use]
pub fn lease_cost() -> i64 {
    LEASE_BYTES
}

/// Estimates how much the larger branch of a transaction adds to the store, in bytes; 0 if it puts nothing.
#[must_use]
pub fn txn_cost(r: &pb::TxnRequest) -> i64 {
    let branch =
        |ops: &[pb::RequestOp]| -> i64 { ops.iter().map(op_cost).fold(0, i64::saturating_add) };
    branch(&r.success).max(branch(&r.failure))
}

fn op_cost(op: &pb::RequestOp) -> i64 {
    match &op.request {
        Some(Op::RequestPut(r)) => put_cost(r),
        Some(Op::RequestTxn(r)) => txn_cost(r),
        _ => 0,
    }
}
