//! API for cluster settings.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use kvorum_admin_api::format;
use kvorum_admin_api::settings::{
    ClusterSetting, LocalSetting, MemberConfig, SettingChanges, SettingFailure,
};
use kvorum_core::auth::{AuthInfo, RequiredPermission};
use kvorum_proto::kvorumpb::SettingsUpdate;
use kvorum_proto::kvorumpb::cluster_setting::Value;
use kvorum_proto::kvorumpb::console_op::Op;
use kvorum_settings::{
    self as catalog, AUTO_COMPACTION_MODE, AUTO_COMPACTION_RETENTION, QUOTA_BACKEND_BYTES,
    SettingDefinition, SettingTopic, cluster_settings,
};
use tokio::sync::watch;

use crate::handle::MemberHandle;
use crate::settings::error::SettingsError;
use crate::settings::update::PreparedUpdate;
use crate::state::settings::SettingsState;
use crate::state::settings::values::InvalidValue;
use crate::state::settings::view::SettingsView;

/// Time limit for all checks of one update on one member.
pub const CHECK_TIMEOUT: Duration = Duration::from_secs(15);

const UNREADABLE_SECRET: &str = "failed to decrypt the secret: if this lasts, set it again";

/// Requester of a change.
#[derive(Clone, Debug)]
pub struct ChangeAuthor {
    /// Identity for the permission check.
    pub auth_info: AuthInfo,
    /// Name in the audit log.
    pub name: String,
    /// Network address or other origin, for the audit log.
    pub source: String,
}

/// API for cluster settings. Cheap to clone. Reads are local and need no quorum.
#[derive(Clone, Debug)]
pub struct SettingsHandle {
    handle: MemberHandle,
}

impl MemberHandle {
    /// Returns the API for cluster settings.
    #[must_use]
    pub fn settings(&self) -> SettingsHandle {
        SettingsHandle {
            handle: self.clone(),
        }
    }
}

impl SettingsHandle {
    fn state(&self) -> &SettingsState {
        &self.handle.shared.settings
    }

    /// Returns a consistent view of the effective settings, for reading several of them.
    #[must_use]
    pub fn view(&self) -> SettingsView {
        let mut view = self.state().view();
        let keys = self.handle.shared.keys.source().cloned();
        view.keys = keys.map(|keys| (keys, self.handle.shared.replicated.ca()));
        view
    }

    /// Like [`view`](Self::view), for a request that reads secrets. A new member first waits for their key.
    pub async fn view_with_secrets(&self) -> SettingsView {
        self.wait_for_key_of(&self.view()).await;
        self.view()
    }

    async fn wait_for_key_of(&self, view: &SettingsView) {
        if self.handle.awaits_cluster_key() && view.unreadable().next().is_some() {
            self.handle.wait_for_cluster_key().await;
        }
    }

    /// Returns the local value of a setting, or else the replicated one. Secrets are unsealed.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<String> {
        self.view().get(name)
    }

    /// Returns a receiver that is notified when a setting changes.
    #[must_use]
    pub fn subscribe(&self) -> watch::Receiver<()> {
        self.state().subscribe()
    }

    /// Makes the subscribers read the settings again, because a new cluster key may open more of them.
    pub fn notify(&self) {
        self.state().notify();
    }

    /// Replaces the local overrides after the member's configuration was reloaded.
    pub fn set_local(&self, local: BTreeMap<String, LocalSetting>) {
        self.state().set_local(local);
    }

    /// Returns `true` if the cluster has a cluster key.
    #[must_use]
    pub fn can_store_secrets(&self) -> bool {
        self.handle.shared.keys.source().is_some()
    }

    /// Returns all cluster settings with their replicated values, except those of secrets.
    #[must_use]
    pub fn list(&self) -> Vec<ClusterSetting> {
        let table = self.view().table;
        let describe = |definition: &SettingDefinition| {
            let stored = table.get(definition.name);
            ClusterSetting {
                name: definition.name.to_owned(),
                value: match stored.and_then(|stored| stored.value.as_ref()) {
                    Some(Value::Text(text)) => Some(text.clone()),
                    Some(Value::Sealed(_)) | None => None,
                },
                default: definition.default.map(str::to_owned),
                is_set: stored.is_some(),
                is_secret: definition.is_secret,
                changed_by: stored.map(|stored| stored.changed_by.clone()),
                changed_unix_ms: stored.map(|stored| stored.changed_unix_ms),
            }
        };
        cluster_settings().map(describe).collect()
    }

    /// Returns the settings that this member overrides or failed to apply, without secrets.
    #[must_use]
    pub fn member_config(&self) -> MemberConfig {
        let mut local = BTreeMap::clone(&self.view().local);
        for (name, setting) in &mut local {
            if catalog::cluster_setting(name).is_none_or(|definition| definition.is_secret) {
                setting.value.clear();
            }
        }

        MemberConfig {
            local,
            failures: self.failures(),
        }
    }

    /// Records that this member failed to apply a setting, or with `None` that it succeeded. The error must not contain
    /// a secret.
    pub fn report_failure(&self, name: &str, error: Option<String>) {
        self.state().report_failure(name, error);
    }

    /// Returns the settings that this member failed to apply.
    #[must_use]
    pub fn failures(&self) -> Vec<SettingFailure> {
        let mut failures = self.state().failures();

        // The certificate manager reports a key that does not arrive.
        if !self.handle.awaits_cluster_key() {
            for name in self.view().unreadable() {
                failures.insert(name.clone(), UNREADABLE_SECRET.to_owned());
            }
        }

        let failures = failures.into_iter();
        failures
            .map(|(name, error)| SettingFailure { name, error })
            .collect()
    }

    /// Registers a check that runs on this member before a setting of `topic` changes. It receives the settings as they
    /// would be afterward. Its error rejects the update, and must not contain a secret.
    pub fn add_check<F>(
        &self,
        topic: SettingTopic,
        check: impl Fn(SettingsView) -> F + Send + Sync + 'static,
    ) where
        F: Future<Output = Result<(), String>> + Send + 'static,
    {
        self.state()
            .add_check(topic, Arc::new(move |view| check(view).boxed()));
    }

    /// Validates the syntax of changes and seals their secrets.
    ///
    /// # Errors
    /// Returns an error if a name or value is invalid, or the cluster cannot store the values.
    pub async fn prepare(&self, changes: &SettingChanges) -> Result<PreparedUpdate, SettingsError> {
        let is_secret = |name: &String| {
            catalog::cluster_setting(name).is_some_and(|definition| definition.is_secret)
        };
        if changes.0.keys().any(is_secret) {
            self.handle.wait_for_cluster_key().await;
        }
        let update = PreparedUpdate::new(changes, self.view().cluster_key().as_ref())?;

        // Without overrides, because the mode and the retention must also fit together on members that join later.
        let mut view = update.preview(self.view());
        view.local = Arc::default();
        if update.affects(SettingTopic::Storage) {
            self.state()
                .compaction_of(&view)
                .map_err(invalid(AUTO_COMPACTION_RETENTION))?;
        }

        // A retention of 24 hours must not silently become 24 revisions.
        let mut current = self.view();
        current.local = Arc::default();
        let keeps_retention = current.get(AUTO_COMPACTION_RETENTION).is_some()
            && !changes.0.contains_key(AUTO_COMPACTION_RETENTION);
        if keeps_retention
            && view.get_or_default(AUTO_COMPACTION_MODE)
                != current.get_or_default(AUTO_COMPACTION_MODE)
        {
            return Err(SettingsError::Invalid {
                name: AUTO_COMPACTION_MODE,
                reason: format!(
                    "the mode is the unit of {AUTO_COMPACTION_RETENTION}; change both together"
                ),
            });
        }

        Ok(update)
    }

    /// Returns the settings of this member as they would be after an update.
    pub async fn preview(&self, update: &PreparedUpdate) -> SettingsView {
        self.wait_for_key_of(&update.preview(self.view())).await;
        update.preview(self.view())
    }

    /// Checks whether this member can apply an update.
    ///
    /// # Errors
    /// Returns an error if this member cannot decrypt a secret of the update, cannot use the new quota, or if a check
    /// from `add_check` rejects the update or exceeds [`CHECK_TIMEOUT`].
    pub async fn check(&self, update: &PreparedUpdate) -> Result<(), SettingsError> {
        let is_affected = |name: &String| {
            catalog::cluster_setting(name)
                .is_some_and(|definition| update.affects(definition.topic))
        };
        if update.preview(self.view()).unreadable().any(is_affected) {
            self.handle.wait_for_cluster_key().await;
        }

        let view = update.preview(self.view());
        let is_updated = |name: &&String| {
            update
                .0
                .settings
                .iter()
                .any(|setting| setting.name == **name)
        };
        if let Some(name) = view.unreadable().find(is_updated) {
            return Err(SettingsError::CheckFailed(format!(
                "{name}: {UNREADABLE_SECRET}"
            )));
        }
        self.check_quota(&view)
            .map_err(invalid(QUOTA_BACKEND_BYTES))?;

        let mut checks = self.state().checks();
        checks.retain(|(topic, _)| update.affects(*topic));
        let checked = tokio::time::timeout(CHECK_TIMEOUT, async move {
            for (_, check) in checks {
                check(view.clone()).await?;
            }
            Ok(())
        });
        let timed_out = |_| {
            Err(format!(
                "the check did not finish within {} s",
                CHECK_TIMEOUT.as_secs()
            ))
        };
        checked
            .await
            .unwrap_or_else(timed_out)
            .map_err(SettingsError::CheckFailed)
    }

    /// Rejects a reduction of the quota that would stop writes immediately.
    fn check_quota(&self, view: &SettingsView) -> Result<(), InvalidValue> {
        let quota = self.state().quota_of(view)?;
        let size = self.handle.status().db_size;
        if quota < self.state().quota_bytes() && quota <= size {
            let size = format::bytes(size.unsigned_abs());
            return Err(format!("the store already uses {size}; delete keys and compact first, or choose a larger quota").into());
        }

        Ok(())
    }

    /// Replicates an update atomically and records it in the audit log.
    ///
    /// # Errors
    /// Returns an error if the author lacks the root role or the cluster is unavailable.
    pub async fn commit(
        &self,
        by: &ChangeAuthor,
        update: PreparedUpdate,
    ) -> Result<(), SettingsError> {
        let revision = self.handle.auth().store().revision();
        let caller = by.auth_info.clone().at_revision(revision);
        self.handle
            .authorize(&caller, &[RequiredPermission::RootRole])?;

        let op = Op::Settings(SettingsUpdate {
            by: by.name.clone(),
            source: by.source.clone(),
            ..update.0
        });
        Ok(self.handle.console_change_as(&caller, op).await?)
    }

    /// Prepares an update, checks it on this member only, and commits it.
    ///
    /// # Errors
    /// Returns the errors of `prepare`, `check` and `commit`.
    pub async fn update(
        &self,
        by: &ChangeAuthor,
        changes: &SettingChanges,
    ) -> Result<(), SettingsError> {
        let update = self.prepare(changes).await?;
        self.check(&update).await?;
        self.commit(by, update).await
    }
}

fn invalid(name: &'static str) -> impl Fn(InvalidValue) -> SettingsError {
    move |error| SettingsError::Invalid {
        name,
        reason: error.to_string(),
    }
}
