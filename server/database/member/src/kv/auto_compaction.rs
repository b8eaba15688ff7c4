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
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

use crate::duty::{self, Duty, Failure, Needs};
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

/// Compacts on the [`Compactor`]'s schedule. Starts over when the policy changes.
#[derive(Default)]
pub struct ScheduledCompaction {
    /// `None` before the first step.
    policy: Option<CompactionPolicy>,
    /// `None` if the policy never compacts.
    compactor: Option<Compactor>,
    has_polled: bool,
}

impl Duty for ScheduledCompaction {
    const NAME: &'static str = "compact the history";
    const INTERVAL: Duration = Duration::MAX;
    const NEEDS: Needs = Needs::Nothing;

    async fn step(&mut self, member: &MemberHandle) -> Result<(), Failure> {
        let policy = member.shared.settings.compaction();
        if self.policy.replace(policy) != Some(policy) {
            self.compactor = Compactor::new(policy);
            self.has_polled = false;
            return Ok(());
        }
        let Some(mut compactor) = self.compactor.take() else {
            return Ok(());
        };

        let situation = situation(member);
        let history = MemberHistory(member.clone());
        let polling = spawn_blocking(move || {
            let due = compactor.poll(&history, &situation);
            (compactor, due)
        });

        // It fails only if the member is stopping.
        let Ok((compactor, Ok(due))) = polling.await else {
            return Err(Failure::Postponed);
        };
        let compactor = self.compactor.insert(compactor);
        self.has_polled = true;

        if let Some(revision) = due {
            compact(member, revision, false).await?;
            compactor.record_compaction(situation.uptime);
        }
        Ok(())
    }

    fn interval(&self) -> Duration {
        match &self.compactor {
            Some(compactor) if self.has_polled => compactor.poll_interval(),
            Some(compactor) => compactor.poll_interval().min(FIRST_POLL_DELAY_MAX),
            None => Self::INTERVAL,
        }
    }

    async fn woken(&mut self, member: &MemberHandle) {
        let settings = &member.shared.settings;
        let mut changes = settings.subscribe();
        while self.policy == Some(settings.compaction()) {
            duty::changed(&mut changes).await;
        }
    }
}

/// Carries out the compactions that the store thread requests when the disk is short of space.
#[derive(Debug)]
pub struct CompactionForDisk {
    requests: watch::Receiver<i64>,
}

impl CompactionForDisk {
    /// Subscribes to the requests of a member.
    #[must_use]
    pub fn new(member: &MemberHandle) -> Self {
        let requests = member.shared.disk_pressure.compact_to.subscribe();
        Self { requests }
    }
}

impl Duty for CompactionForDisk {
    const NAME: &'static str = "compact the history for disk space";
    const INTERVAL: Duration = Duration::MAX;
    const NEEDS: Needs = Needs::Nothing;
    const PAUSES_FIRST: bool = true;

    async fn step(&mut self, member: &MemberHandle) -> Result<(), Failure> {
        if !member.shared.history_gives_way() {
            return Ok(());
        }

        let grown_from = *self.requests.borrow_and_update();
        let shortage = DiskShortage {
            grown_from,
            compacted: member.status().compact_revision,
            put_space_bytes: member.put_space_bytes(),
            is_full: member.shared.disk.is_full(),
            is_needed: !member.has_majority_with_space(),
            is_learner: member.is_learner(),
        };

        // A failure is not retried, because the store thread repeats its request while the shortage lasts.
        match shortage.relief(member.shared.settings.compaction()) {
            Some(DiskRelief::CompactAt(revision)) => _ = compact(member, revision, false).await,
            Some(DiskRelief::GiveWay) => _ = member.begin_giving_way(),
            None => {}
        }
        Ok(())
    }

    async fn woken(&mut self, _member: &MemberHandle) {
        duty::changed(&mut self.requests).await;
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
            index_bytes: handle.shared.memory.limiting_voter().1 as u64,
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
        compact(self, revision, true).await.is_ok()
    }
}

/// Compacts at `revision`, unless the history is already compacted that far.
async fn compact(handle: &MemberHandle, revision: i64, physical: bool) -> Result<(), Error> {
    let policy = handle.shared.settings.compaction();
    tracing::info!(revision, ?policy, "starting auto compaction");
    let request = CompactionRequest { revision, physical };
    match handle.compact(&AuthInfo::internal(), request).await {
        // Another member has compacted first.
        Ok(_) | Err(Error::Compacted) => {
            tracing::info!(revision, "completed auto compaction");
            Ok(())
        }
        Err(error) => {
            tracing::warn!(revision, %error, "failed auto compaction; will retry later");
            Err(error)
        }
    }
}
