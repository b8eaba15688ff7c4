//! The disk, the quota and the key index. History gives way to a write, so only what remains without it can reject one.

use kvorum_core::auth::AuthInfo;
use kvorum_core::mvcc::{MvccStore, Usage};
use kvorum_core::{Error, alarm};
use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::kvorumpb::command::Op;
use pb::alarm_request::AlarmAction;

use crate::handle::MemberHandle;
use crate::options::CompactionPolicy;

/// An application waits for a compaction once the free space is less than its own size divided by this. Its share leaves twice
/// as much, so the history has the other half.
const EARLY_WAIT_DIVISOR: u64 = 8;

/// Returns what a write counts against the quota, in bytes.
fn quota_cost(op: &Op) -> u64 {
    let cost = match op {
        Op::Put(request) => alarm::put_cost(request),
        Op::Txn(request) => alarm::txn_cost(request),
        Op::LeaseGrant(_) => alarm::lease_cost(),
        _ => 0,
    };
    cost.unsigned_abs()
}

/// Returns `true` if the store, with its history, is smaller than `limit`.
fn is_below(store: &MvccStore, limit: Usage) -> bool {
    store.size().total().unsigned_abs() < limit.data_bytes
        && (store.index_bytes() as u64) < limit.index_bytes
}

impl MemberHandle {
    /// Waits until the disks of a quorum are known to have space for a write, or rejects it.
    pub(super) async fn wait_for_disk(&self, op: &Op) -> Result<(), Error> {
        let Ok(bytes @ 1..) = usize::try_from(quota_cost(op)) else {
            return Ok(());
        };

        // Unlike the quota, full disks are an outage if no write gets through.
        let count_attempt = |_: &Error| drop(self.shared.writes.start());
        self.admit_to_disk(bytes).await.inspect_err(count_attempt)
    }

    /// Waits until the history leaves a write its part of the quota and of the key index, or rejects it. `held` is the size
    /// of the caller's keys. (etcd: api/v3rpc/quota.go)
    pub(super) async fn make_space(
        &self,
        caller: &AuthInfo,
        op: &Op,
        held: Usage,
    ) -> Result<(), Error> {
        let cost = quota_cost(op);
        let quota_bytes = self.shared.settings.quota_bytes().unsigned_abs();
        let limit = Usage {
            data_bytes: quota_bytes.saturating_sub(cost),
            index_bytes: self.shared.memory.index_bytes_max() as u64,
        };

        // A compaction can take seconds. A large application waits for it first, so that smaller ones need not.
        let margin = held.map(|bytes| bytes / EARLY_WAIT_DIVISOR);
        if cost == 0 || is_below(&self.shared.store.read(), limit - margin) {
            return Ok(());
        }

        // Boxed to keep this rarely taken path out of every write's future.
        Box::pin(self.compact_or_reject(caller, op, limit, margin)).await
    }

    async fn compact_or_reject(
        &self,
        caller: &AuthInfo,
        op: &Op,
        limit: Usage,
        margin: Usage,
    ) -> Result<(), Error> {
        self.authorize_early(caller, op).await?;

        // A full index raises no alarm, as a full disk: writes resume once keys are deleted.
        let spare = limit - self.shared.irreclaimable_usage();
        if spare.index_bytes == 0 {
            return Err(Error::NoSpace);
        }
        if spare.data_bytes == 0 {
            self.raise_nospace().await?;
            return Err(Error::NoSpace);
        }

        // The alarm rejects the write when it is applied, so a compaction would lose the history for nothing.
        if self.space_status().has_alarm {
            return Ok(());
        }

        // An explicit retention gives way only at the limit itself.
        let margin = match self.shared.settings.compaction() {
            CompactionPolicy::BySize => margin.zip(spare, |margin, spare| margin.min(spare / 2)),
            CompactionPolicy::Retain(_) | CompactionPolicy::Never => Usage::default(),
        };

        // No compaction removes the tombstones of the latest revision. If they are what still does not fit, it takes this
        // write to free them.
        let fits = |store: &MvccStore| is_below(store, limit - margin);
        self.shrink_until(fits).await.map(drop)
    }

    /// Returns `true` if the alarm is raised for this member; those of other members do not count.
    pub(crate) fn has_raised_nospace(&self) -> bool {
        let own = self.shared.identity.member_id.0;
        let view = self.shared.replicated.view();
        let mut alarms = view.alarms.iter();
        alarms.any(|alarm| alarm.member_id == own && alarm.alarm() == pb::AlarmType::Nospace)
    }

    async fn raise_nospace(&self) -> Result<(), Error> {
        if self.has_raised_nospace() {
            return Ok(());
        }

        tracing::warn!(
            quota_bytes = self.shared.settings.quota_bytes(),
            "database quota exceeded; writes are rejected until keys are deleted or the history is compacted"
        );

        let request = pb::AlarmRequest {
            action: AlarmAction::Activate as i32,
            member_id: self.shared.identity.member_id.0,
            alarm: pb::AlarmType::Nospace as i32,
        };
        self.maintenance()
            .alarm(&AuthInfo::internal(), request)
            .await
            .map(drop)
    }
}
