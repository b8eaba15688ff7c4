//! Runs a rolling upgrade through the admin API, and prints its progress.

use std::fmt::Write as _;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};
use kvorum_admin_api::endpoints;
use kvorum_admin_api::upgrade::{
    RestartMemberRequest, RollingUpgrade, UpgradeClient, UpgradeError, UpgradeOutcome, UpgradePlan,
};
use kvorum_daemon::error_chain::error_chain;
use kvorum_settings::BACKUP_TARGET;

use crate::backup::back_up;
use crate::client::{AdminClient, ClientError};
use crate::output::report::JsonFlag;
use crate::print_advice;

const POLL_INTERVAL: Duration = Duration::from_millis(250);

const NEXT_STEPS: &str = "No further member was restarted. Check `kvorum status` and the member's log \
    (`journalctl -u kvorum`).\nTo resume, fix the cause and run `kvorum upgrade` again.\nTo downgrade, reinstall the \
    previous package on every host, run `sudo systemctl restart kvorum` where the member is down, and run `kvorum \
    upgrade` again.";

/// Restarts all members that do not run their installed binary. Takes no backup if backups are not configured.
pub(super) async fn run(client: &AdminClient, mut upgrade: RollingUpgrade) -> Result<String> {
    let status = client.get(endpoints::GetStatus)?;
    upgrade.back_up &= status.backups.is_some() || has_backup_target(client);

    let blocking = BlockingClient {
        client,
        start: Instant::now(),
    };
    let (outcome, plan) = upgrade.run(&blocking).await.map_err(|error| match error {
        UpgradeError::Blocked(reason) => anyhow!("cannot start the upgrade: {reason}"),
        UpgradeError::Backup(reason) => anyhow!(
            "the backup failed, so no member was restarted (--skip-backup skips it): {reason}"
        ),
        UpgradeError::Stopped { member, reason } => {
            anyhow!("upgrade stopped at {member}: {reason}\n{NEXT_STEPS}")
        }
    })?;

    let mut text = summary(outcome, &plan);
    if let Some(notice) = status.overview.feature_level.notice() {
        let _ = writeln!(text, "{notice}");
    }
    Ok(text)
}

/// Returns `true` if backups are configured. No member reports them just after a leader change.
fn has_backup_target(client: &AdminClient) -> bool {
    let overview = client.get(endpoints::GetBackupOverview);
    overview.is_ok_and(|overview| overview.setting(BACKUP_TARGET).is_some())
}

/// Client whose requests block, because nothing else runs in this process.
struct BlockingClient<'a> {
    client: &'a AdminClient,
    start: Instant,
}

impl UpgradeClient for BlockingClient<'_> {
    async fn plan(&self) -> Result<UpgradePlan, String> {
        self.client
            .get(endpoints::GetUpgradePlan)
            .map_err(|error| error.to_string())
    }

    async fn restart(&self, request: RestartMemberRequest) -> Result<(), String> {
        match self.client.call(endpoints::RestartMember, &request) {
            Ok(_) | Err(ClientError::NoResponse(_)) => Ok(()),
            Err(error) => Err(error_chain(&error.into())),
        }
    }

    async fn back_up(&self) -> Result<String, String> {
        back_up(self.client, JsonFlag { is_set: false }).map_err(|error| error_chain(&error))
    }

    async fn next_poll(&self) {
        tokio::time::sleep(POLL_INTERVAL).await;
    }

    fn elapsed(&self) -> Duration {
        self.start.elapsed()
    }

    fn report(&self, message: &str) {
        print_advice(&format!("{}\n", message.trim_end()));
    }
}

fn summary(outcome: UpgradeOutcome, plan: &UpgradePlan) -> String {
    let headline = match outcome {
        UpgradeOutcome::MixedVersions => {
            "Members run different versions: install the same package on every host, then run `kvorum upgrade` again."
        }
        UpgradeOutcome::NothingToUpgrade => {
            "Nothing to upgrade: install the new package on the hosts first."
        }
        UpgradeOutcome::Complete => {
            "Upgrade complete. You can downgrade until the feature level rises; see `kvorum status`."
        }
        UpgradeOutcome::Paused => return "Upgrade paused.\n".to_owned(),
    };

    let mut members: Vec<_> = plan.members.iter().collect();
    members.sort_by(|a, b| a.name.cmp(&b.name));

    let mut text = format!("{headline}\n");
    for member in members {
        let version = member.version.as_deref().unwrap_or("unknown");
        let _ = writeln!(
            text,
            "  {} runs its installed binary, version {version}",
            member.name
        );
    }
    text
}
