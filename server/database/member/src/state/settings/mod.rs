//! Settings state that all threads of a member share.

pub mod values;
pub(crate) mod view;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use futures_util::future::BoxFuture;
use kvorum_admin_api::settings::LocalSetting;
use kvorum_admin_api::{QuotaDisk, QuotaSource};
use kvorum_core::console::SettingsTable;
use kvorum_host::rw_lock::RwLock;
use kvorum_settings::{
    AUTO_COMPACTION_MODE, AUTO_COMPACTION_RETENTION, QUOTA_BACKEND_BYTES, SettingTopic,
};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::options::{CompactionPolicy, MemberOptions};
use crate::state::settings::values::InvalidValue;
use crate::state::settings::view::SettingsView;

/// Checks whether this member can apply proposed settings. The error is shown to the administrator.
pub(crate) type Check =
    Arc<dyn Fn(SettingsView) -> BoxFuture<'static, Result<(), String>> + Send + Sync>;

pub(crate) struct SettingsState {
    /// Replicated and local values, without the cluster key.
    view: RwLock<SettingsView>,
    changed: watch::Sender<()>,
    /// Errors by setting name.
    failures: Mutex<BTreeMap<String, String>>,
    checks: Mutex<Vec<(SettingTopic, Check)>>,
    /// Values from the member's options, for settings that are unset or overridden.
    own_quota_bytes: i64,
    own_compaction: CompactionPolicy,
    /// Whether this member's configuration has set `own_quota_bytes`.
    has_own_quota: bool,
    /// Lower default quota in bytes, and the disk that causes it.
    disk_quota: Mutex<Option<(i64, QuotaDisk)>>,
    /// Held while the effective quota is derived, which two threads do.
    quota_update: Mutex<()>,
    quota_bytes: AtomicI64,
    compaction: Mutex<CompactionPolicy>,
}

impl SettingsState {
    pub(crate) fn new(options: &MemberOptions) -> Self {
        Self {
            view: RwLock::new(SettingsView {
                table: Arc::default(),
                local: Arc::new(options.local_settings.clone()),
                keys: None,
            }),
            changed: watch::Sender::new(()),
            failures: Mutex::default(),
            checks: Mutex::default(),
            own_quota_bytes: options.quota_bytes(),
            own_compaction: options.compaction,
            has_own_quota: options.local_settings.contains_key(QUOTA_BACKEND_BYTES),
            disk_quota: Mutex::default(),
            quota_update: Mutex::default(),
            quota_bytes: AtomicI64::new(options.quota_bytes()),
            compaction: Mutex::new(options.compaction),
        }
    }

    /// Returns the replicated and the local values, without the cluster key.
    pub(crate) fn view(&self) -> SettingsView {
        self.view.read().clone()
    }

    /// Returns the errors by setting name.
    pub(crate) fn failures(&self) -> BTreeMap<String, String> {
        self.failures.lock().clone()
    }

    pub(crate) fn add_check(&self, topic: SettingTopic, check: Check) {
        self.checks.lock().push((topic, check));
    }

    pub(crate) fn checks(&self) -> Vec<(SettingTopic, Check)> {
        self.checks.lock().clone()
    }

    /// Returns the effective quota, in bytes.
    pub(crate) fn quota_bytes(&self) -> i64 {
        self.quota_bytes.load(Ordering::Relaxed)
    }

    /// Returns `true` if an administrator has chosen the quota, for this member or for the cluster.
    pub(crate) fn is_quota_set(&self) -> bool {
        self.has_own_quota || self.view().inherited(QUOTA_BACKEND_BYTES).is_some()
    }

    /// Returns what determines the effective quota.
    pub(crate) fn quota_source(&self) -> QuotaSource {
        if self.is_quota_set() {
            return QuotaSource::Setting;
        }

        let disk_quota = *self.disk_quota.lock();
        disk_quota.map_or(QuotaSource::Default, |(_, disk)| QuotaSource::Disk(disk))
    }

    /// Lowers the quota that applies unless one is set to `bytes`, because of `disk`. `None` restores the default.
    pub(crate) fn set_default_quota(&self, bytes: u64, disk: Option<QuotaDisk>) {
        let disk_quota = disk.map(|disk| (bytes.cast_signed(), disk));
        if std::mem::replace(&mut *self.disk_quota.lock(), disk_quota) != disk_quota {
            tracing::info!(
                quota_bytes = bytes,
                "adapted the default quota to the smallest disk"
            );
            self.update_quota();
        }
    }

    fn update_quota(&self) {
        let _updating = self.quota_update.lock();
        let quota = self
            .quota_of(&self.view())
            .map(|bytes| self.quota_bytes.store(bytes, Ordering::Relaxed));
        self.report_failure(
            QUOTA_BACKEND_BYTES,
            quota.err().map(|error| error.to_string()),
        );
    }

    /// Returns the quota as etcd reports it: negative if there is none.
    pub(crate) fn reported_quota_bytes(&self) -> i64 {
        match self.quota_bytes() {
            i64::MAX => -1,
            bytes => bytes,
        }
    }

    /// Returns the effective compaction policy.
    pub(crate) fn compaction(&self) -> CompactionPolicy {
        *self.compaction.lock()
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    /// Makes the subscribers read the settings again.
    pub(crate) fn notify(&self) {
        self.changed.send_replace(());
    }

    /// Makes the replicated table effective, if it has changed.
    pub(crate) fn publish(&self, table: &Arc<SettingsTable>) {
        if Arc::ptr_eq(&self.view.read().table, table) {
            return;
        }

        self.view.write().table = table.clone();
        let view = self.view.read().clone();

        self.update_quota();

        let policy = self
            .compaction_of(&view)
            .map(|policy| *self.compaction.lock() = policy);
        self.report_failure(
            AUTO_COMPACTION_RETENTION,
            policy.err().map(|error| error.to_string()),
        );

        self.changed.send_replace(());
    }

    pub(crate) fn set_local(&self, local: BTreeMap<String, LocalSetting>) {
        if *self.view.read().local != local {
            self.view.write().local = Arc::new(local);
            self.changed.send_replace(());
        }
    }

    pub(crate) fn report_failure(&self, name: &str, error: Option<String>) {
        let mut failures = self.failures.lock();
        let Some(error) = error else {
            failures.remove(name);
            return;
        };

        if failures.get(name) != Some(&error) {
            tracing::warn!(setting = name, error, "failed to apply a setting");
            failures.insert(name.to_owned(), error);
        }
    }

    /// Returns the quota that these settings give this member, in bytes.
    pub(crate) fn quota_of(&self, view: &SettingsView) -> Result<i64, InvalidValue> {
        let Some(text) = view.inherited(QUOTA_BACKEND_BYTES) else {
            let disk_quota = self.disk_quota.lock().filter(|_| !self.has_own_quota);
            return Ok(disk_quota.map_or(self.own_quota_bytes, |(bytes, _)| bytes));
        };
        Ok(i64::try_from(values::bytes(&text)?).unwrap_or(i64::MAX))
    }

    /// Returns the compaction policy that these settings give this member.
    pub(crate) fn compaction_of(
        &self,
        view: &SettingsView,
    ) -> Result<CompactionPolicy, InvalidValue> {
        let Some(retention) = view.inherited(AUTO_COMPACTION_RETENTION) else {
            return Ok(self.own_compaction);
        };
        let is_periodic = view.get(AUTO_COMPACTION_MODE).as_deref() != Some("revision");
        values::compaction_policy(&retention, is_periodic)
    }
}

impl fmt::Debug for SettingsState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SettingsState").finish_non_exhaustive()
    }
}
