//! Runs a rolling upgrade in this tab, and holds its progress.

use std::time::Duration;

use kvorum_admin_api::backups::BackupState;
use kvorum_admin_api::endpoints;
use kvorum_admin_api::upgrade::{
    RestartMemberRequest, RollingUpgrade, UpgradeClient, UpgradeError, UpgradeOutcome, UpgradePlan,
};
use leptos::prelude::*;
use leptos::task::spawn_local;

use crate::api;

/// State of the upgrade that this page has started.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) enum Phase {
    #[default]
    NotStarted,
    Running,
    /// Running until the current member is healthy.
    Pausing,
    Ended(Result<UpgradeOutcome, UpgradeError>),
}

/// Progress of an upgrade. The signals belong to the page, so leaving it pauses the upgrade.
#[derive(Clone, Copy, Default)]
pub(super) struct Progress {
    pub(super) phase: RwSignal<Phase>,
    pub(super) messages: RwSignal<Vec<String>>,
}

impl Progress {
    /// Starts or resumes the upgrade.
    pub(super) fn start(self, upgrade: RollingUpgrade) {
        self.messages.set(Vec::new());
        self.phase.set(Phase::Running);

        spawn_local(async move {
            let result = upgrade.run(&self).await.map(|(outcome, _)| outcome);
            let _ = self.phase.try_set(Phase::Ended(result));
        });
    }

    pub(super) fn is_running(self) -> bool {
        self.phase
            .with(|phase| matches!(phase, Phase::Running | Phase::Pausing))
    }
}

impl UpgradeClient for Progress {
    async fn plan(&self) -> Result<UpgradePlan, String> {
        api::get(endpoints::GetUpgradePlan)
            .await
            .map_err(|error| error.message)
    }

    async fn restart(&self, request: RestartMemberRequest) -> Result<(), String> {
        match api::call(endpoints::RestartMember, &request).await {
            Err(error) if error.code.is_some() => Err(error.message),
            _ => Ok(()),
        }
    }

    async fn back_up(&self) -> Result<String, String> {
        let before = backup_state().await?;
        let requested = api::backups::request_snapshot().await;
        requested.map_err(|error| error.message)?;

        loop {
            let state = backup_state().await?;
            if !state.is_saving {
                return state.describe_new_snapshot(&before);
            }
            self.next_poll().await;
        }
    }

    async fn next_poll(&self) {
        api::backups::next_poll().await;
    }

    fn elapsed(&self) -> Duration {
        // Monotonic, so that a clock correction does not cause a timeout.
        let performance = window().performance();
        Duration::from_millis(performance.map_or_else(api::now_ms, |clock| clock.now() as u64))
    }

    fn report(&self, message: &str) {
        let _ = self
            .messages
            .try_update(|messages| messages.push(message.to_owned()));
    }

    fn should_continue(&self) -> bool {
        self.phase.try_get_untracked() == Some(Phase::Running)
    }
}

async fn backup_state() -> Result<BackupState, String> {
    let overview = api::get(endpoints::GetBackupOverview).await;
    let state = overview.map_err(|error| error.message)?.state;
    state.ok_or_else(|| "no reachable member is taking backups".to_owned())
}
