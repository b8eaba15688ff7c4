//! Automatic compaction, by retention setting or by store size.
//!
//! Without a setting, history is kept while it is cheap. Once the store exceeds half of its quota, or the key index half
//! of its memory, the older half of the history is compacted every five minutes. The last five minutes are kept unless
//! the quota, the memory or the disk runs out, where the alternative is to reject writes.

use std::time::Duration;

use kvorum_admin_api::QuotaSource;
use kvorum_admin_api::space::disk_budget;
use kvorum_core::Error;
use kvorum_core::auth::AuthInfo;
use kvorum_core::compactor::Compactor;
use kvorum_core::mvcc::MvccStore;

pub use kvorum_core::compactor::Retention;
use kvorum_proto::etcdserverpb::CompactionRequest;
use tokio::time::{Instant, sleep};

use crate::handle::MemberHandle;
use crate::options::CompactionPolicy;

/// History that compaction by size keeps while the store is below its quota.
const RECENT: Retention = Retention::Period(5 * 60 * 1000);
/// How often a write that waits for space checks the size of the store.
const SPACE_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Delay after a failed compaction at the quota.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Runs the automatic compaction until the member stops. Starts over when the policy changes.
pub async fn run(handle: MemberHandle) {
    let settings = &handle.shared.settings;
    let mut changes = settings.subscribe();
    while !handle.shared.is_stopping() {
        let policy = settings.compaction();
        tokio::select! {
            biased;
            _ = changes.wait_for(|()| settings.compaction() != policy) => {}
            () = run_policy(&handle, policy) => {}
            () = compact_for_disk(&handle), if policy == CompactionPolicy::BySize => {}
        }
    }
}

/// Carries out the compactions that the store thread requests when the disk is short of space. Never completes.
async fn compact_for_disk(handle: &MemberHandle) {
    let mut requests = handle.shared.disk_pressure.compact_to.subscribe();
    while requests.changed().await.is_ok() {
        let revision = *requests.borrow_and_update();

        // The history is the whole cluster's. It is not given up for a disk that is full already, and that no write needs.
        let is_dispensable = handle.is_learner()
            || (handle.shared.disk.is_full() && handle.has_majority_with_space());
        if !is_dispensable && revision > handle.status().compact_revision.max(1) {
            compact(handle, revision, false).await;
        }
    }
}

async fn run_policy(handle: &MemberHandle, policy: CompactionPolicy) {
    let clock = &handle.shared.clock;
    let retention = match policy {
        CompactionPolicy::Never => return std::future::pending().await,
        CompactionPolicy::Retain(retention) => retention,
        CompactionPolicy::BySize => RECENT,
    };

    let mut compactor = Compactor::new(retention, clock.now_ms(), handle.status().revision);
    while !handle.shared.is_stopping() {
        let pause_ms = compactor.next_poll_ms().saturating_sub(clock.now_ms());
        sleep(Duration::from_millis(pause_ms)).await;

        let status = handle.status();
        let (is_needed, revision_max) = match policy {
            // Any member compacts, as its quota or its memory may be smaller than the leader's.
            CompactionPolicy::BySize => {
                // A quota that was raised for a large store is no reason to keep more history than the disk allows.
                let size_max = match handle.quota_source() {
                    QuotaSource::Disk(disk) => disk_budget(disk.size_bytes).cast_signed(),
                    QuotaSource::Default | QuotaSource::Setting => status.quota,
                };
                let is_needed = status.db_size > size_max / 2
                    || handle.shared.store.read().index_bytes()
                        > handle.shared.options.index_bytes_max / 2;
                (is_needed, halfway(status.compact_revision, status.revision))
            }
            _ => (status.leader == handle.identity().member_id.0, i64::MAX),
        };

        let due = compactor.poll(clock.now_ms(), status.revision, is_needed);
        if let Some(at) = due.map(|at| at.min(revision_max))
            && (at <= status.compact_revision || compact(handle, at, false).await)
        {
            compactor.record_compaction(clock.now_ms(), at);
        }
    }
}

/// Returns the revision at which the older half of the history is compacted; `current` if only one revision is left.
fn halfway(compacted: i64, current: i64) -> i64 {
    current - (current - compacted.max(0)) / 2
}

impl MemberHandle {
    /// Compacts until the store `fits`, if the policy allows it. Returns `false` if it does not fit even without
    /// history.
    ///
    /// # Errors
    /// Returns `Timeout` after the request timeout. The compaction continues in the background.
    pub(crate) async fn shrink_until(
        &self,
        fits: impl Fn(&MvccStore) -> bool,
    ) -> Result<bool, Error> {
        let deadline = Instant::now() + self.shared.options.request_timeout();
        let fits = || fits(&self.shared.store.read());
        let may_compact = self.shared.settings.compaction() == CompactionPolicy::BySize;

        while !fits() && may_compact && self.halve_history() {
            if Instant::now() >= deadline {
                return Err(Error::Timeout);
            }
            sleep(SPACE_POLL_INTERVAL).await;
        }

        Ok(fits())
    }

    /// Starts a compaction of the older half of the history, unless one is in progress. Returns `false` if there is no
    /// history left.
    fn halve_history(&self) -> bool {
        let Some(in_progress) = self.shared.store.compactions().try_begin_for_space() else {
            return true;
        };

        let status = self.status();
        if status.compact_revision >= status.revision {
            return false;
        }

        // Use a separate task, so that writes can resume as soon as the first records are removed.
        let handle = self.clone();
        tokio::spawn(async move {
            if !compact(
                &handle,
                halfway(status.compact_revision, status.revision),
                true,
            )
            .await
            {
                sleep(RETRY_DELAY).await;
            }
            drop(in_progress);
        });
        true
    }
}

/// Compacts at `revision`. Returns `true` if the history is now compacted to that revision.
async fn compact(handle: &MemberHandle, revision: i64, physical: bool) -> bool {
    let policy = handle.shared.settings.compaction();
    tracing::info!(revision, ?policy, "starting auto compaction");
    let request = CompactionRequest { revision, physical };
    match handle.compact(&AuthInfo::internal(), request).await {
        // Another member has compacted first.
        Ok(_) | Err(Error::Compacted) => {
            tracing::info!(revision, "completed auto compaction");
            true
        }
        Err(error) => {
            tracing::warn!(revision, %error, "failed auto compaction; will retry later");
            false
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn halving_converges_on_current_revision() {
        for current in [1, 2, 3, 1000, i64::MAX] {
            let mut compacted = -1;
            let mut steps = 0;
            while compacted < current {
                let next = halfway(compacted, current);
                assert!(compacted < next && next <= current);
                compacted = next;
                steps += 1;
            }
            assert!(steps <= 64);
        }
    }
}
