//! Automatic compaction: on the [`Compactor`]'s schedule, and whenever the alternative is to reject a write.

use std::time::Duration;

use kvorum_admin_api::QuotaSource;
use kvorum_admin_api::space::disk_budget;
use kvorum_core::Error;
use kvorum_core::auth::AuthInfo;
use kvorum_core::compactor::{
    self, CompactionPolicy, Compactor, DiskRelief, DiskShortage, HISTORY_BUDGET, Situation,
};
use kvorum_core::feature_level::FeatureLevel;
use kvorum_core::mvcc::{MvccStore, Usage};

pub use kvorum_core::compactor::Retention;
use kvorum_proto::etcdserverpb::CompactionRequest;
use kvorum_types::Timestamp;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

use crate::handle::MemberHandle;
use crate::state::store::compactions::Shortening;

/// Longest delay before the first poll, so that a host that runs only briefly compacts too.
const FIRST_POLL_DELAY_MAX: Duration = Duration::from_secs(30);
/// How often a write that waits for space checks the size of the store.
const SPACE_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Delay after a failed compaction at the quota.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Time for which a shortened retention is reported.
const SHORTENING_REPORT: Duration = Duration::from_hours(24);

/// The store of a running member. Its methods block.
struct MemberHistory(MemberHandle);

impl compactor::History for MemberHistory {
    type Error = Error;

    fn read<R>(&self, read: impl FnOnce(&MvccStore) -> R) -> R {
        read(&self.0.shared.store.read())
    }

    fn time_of(&self, revision: i64) -> Result<Option<Timestamp>, Error> {
        // The first poll may read the times of millions of revisions, which must not delay a stop.
        if self.0.shared.is_stopping() {
            return Err(Error::Stopped);
        }
        self.0.store().time_of(revision)
    }
}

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
            () = compact_for_disk(&handle, policy), if handle.shared.history_gives_way() => {}
        }
    }
}

/// Carries out the compactions that the store thread requests when the disk is short of space. Never completes.
async fn compact_for_disk(handle: &MemberHandle, policy: CompactionPolicy) {
    let mut requests = handle.shared.disk_pressure.compact_to.subscribe();
    while requests.changed().await.is_ok() {
        let grown_from = *requests.borrow_and_update();
        let shortage = DiskShortage {
            grown_from,
            compacted: handle.status().compact_revision,
            put_space_bytes: handle.put_space_bytes(),
            is_full: handle.shared.disk.is_full(),
            is_needed: !handle.has_majority_with_space(),
            is_learner: handle.is_learner(),
        };

        match shortage.relief(policy) {
            Some(DiskRelief::CompactAt(revision)) => _ = compact(handle, revision, false).await,
            Some(DiskRelief::GiveWay) => _ = handle.begin_giving_way(),
            None => {}
        }
    }
}

async fn run_policy(handle: &MemberHandle, policy: CompactionPolicy) {
    let Some(mut compactor) = Compactor::new(policy) else {
        return std::future::pending().await;
    };

    let mut pause = compactor.poll_interval().min(FIRST_POLL_DELAY_MAX);
    while !handle.shared.is_stopping() {
        sleep(std::mem::replace(&mut pause, compactor.poll_interval())).await;

        let situation = situation(handle);
        let history = MemberHistory(handle.clone());
        let polling = spawn_blocking(move || {
            let due = compactor.poll(&history, &situation);
            (compactor, due)
        });

        // It fails only if the member is stopping.
        let Ok((polled, Ok(due))) = polling.await else {
            return;
        };
        compactor = polled;

        if let Some(revision) = due
            && compact(handle, revision, false).await
        {
            compactor.record_compaction(situation.uptime);
        }
    }
}

fn situation(handle: &MemberHandle) -> Situation {
    // A quota that was raised for a large store is no reason to keep more history than the disk allows.
    let data_bytes = match handle.quota_source() {
        QuotaSource::Disk(disk) => disk_budget(disk.size_bytes),
        QuotaSource::Default | QuotaSource::Setting => {
            handle.shared.settings.quota_bytes().unsigned_abs()
        }
    };

    // A downgrade promises to lose nothing, so an existing history is not shortened while one is possible.
    let has_budget = handle.feature_level().level >= FeatureLevel::V0_5;

    Situation {
        uptime: Duration::from_millis(handle.uptime_ms()),
        time: handle.time(),
        is_leader: handle.is_leader(),
        is_removing: handle.shared.store.compactions().is_pending(),
        budget: has_budget.then_some(HISTORY_BUDGET),
        capacity: Usage {
            data_bytes,
            index_bytes: handle.shared.options.index_bytes_max as u64,
        },
    }
}

impl MemberHandle {
    /// Returns the logical size in bytes by which the quota is nearly full or not. With the retention `auto`, it excludes
    /// the history.
    #[must_use]
    pub fn lasting_size(&self) -> u64 {
        self.shared.lasting_usage().data_bytes
    }

    /// Returns `true` if this member has recently compacted history that an explicit retention asks for, and neither the
    /// retention nor the quota has changed since.
    #[must_use]
    pub fn is_retention_shortened(&self) -> bool {
        let settings = &self.shared.settings;
        let shortening = self.shared.store.compactions().last_shortening();
        shortening.is_some_and(|last| {
            last.time.elapsed() < SHORTENING_REPORT
                && last.policy == settings.compaction()
                && last.quota_bytes == settings.quota_bytes()
        })
    }

    /// Compacts until the store `fits`, if the history gives way. Returns `false` if it does not fit even then.
    ///
    /// # Errors
    /// Returns `Timeout` after the request timeout. The compaction continues in the background.
    pub(crate) async fn shrink_until(
        &self,
        fits: impl Fn(&MvccStore) -> bool,
    ) -> Result<bool, Error> {
        let deadline = Instant::now() + self.shared.options.request_timeout();
        let fits = || fits(&self.shared.store.read());

        while !fits() && self.shared.history_gives_way() && self.begin_giving_way() {
            if Instant::now() >= deadline {
                return Err(Error::Timeout);
            }
            sleep(SPACE_POLL_INTERVAL).await;
        }

        Ok(fits())
    }

    /// Starts a compaction of the oldest history, unless one is in progress. Returns `false` if there is no history left.
    fn begin_giving_way(&self) -> bool {
        let Some(in_progress) = self.shared.store.compactions().try_begin_for_space() else {
            return true;
        };
        if !self.shared.store.read().has_removable_history() {
            return false;
        }

        // Use a separate task, so that writes can resume as soon as the first records are removed.
        let handle = self.clone();
        tokio::spawn(async move {
            if !handle.give_way().await {
                sleep(RETRY_DELAY).await;
            }
            drop(in_progress);
        });
        true
    }

    /// Compacts the oldest history, whatever its age. Returns `false` if that has failed.
    async fn give_way(&self) -> bool {
        let settings = &self.shared.settings;
        let policy = settings.compaction();

        let history = MemberHistory(self.clone());
        let planning = spawn_blocking(move || compactor::for_space(policy, &history));
        let Ok(revision) = planning.await else {
            return false;
        };

        if policy != CompactionPolicy::BySize {
            tracing::warn!(
                revision,
                "auto-compaction-retention does not fit; compacting newer history to keep accepting writes"
            );
            let compactions = self.shared.store.compactions();
            compactions.record_shortening(Shortening {
                time: std::time::Instant::now(),
                policy,
                quota_bytes: settings.quota_bytes(),
            });
        }
        compact(self, revision, true).await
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
