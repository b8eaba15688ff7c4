//! The loop of a rolling upgrade. It keeps no state, so it can be resumed and survives the local member's restart.

use std::fmt::Write as _;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow, bail};
use kvorum_console::admin_socket::{self, AdminSocketError};
use kvorum_console::{BinaryState, RestartMemberRequest, UpgradeMember, UpgradePlan};
use kvorum_console_api::{Empty, MemberRole};

use crate::commands::backup::back_up;
use crate::commands::print;
use crate::error_chain::error_chain;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Time for a restart by an interrupted run, or for an election, to finish before the upgrade is rejected.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(3);

const NEXT_STEPS: &str = "No further member was restarted. Check `kvorum status` and the member's log \
    (`journalctl -u kvorum`).\nTo resume, fix the cause and run `kvorum upgrade` again.\nTo roll back, reinstall the \
    previous package on every host, run `sudo systemctl restart kvorum` where the member is down, and run `kvorum \
    upgrade` again.";

/// Options of a rolling upgrade.
pub(super) struct RollingUpgrade {
    pub(super) data_dir: PathBuf,
    pub(super) allow_downtime: bool,
    pub(super) skip_backup: bool,
    /// Time for each member to restart and catch up.
    pub(super) timeout: Duration,
}

impl RollingUpgrade {
    /// Restarts all members that do not run their installed binary, printing the progress.
    pub(super) fn run(&self) -> Result<String> {
        // Fails immediately if there is no local member.
        let has_backups = admin_socket::status(&self.data_dir)?.backups.is_some();
        let mut plan = self
            .wait_for(SETTLE_TIMEOUT, |plan| plan.blocker(self.allow_downtime))
            .context("cannot start the upgrade")?;
        if plan.next_member().is_none() {
            return Ok(summary(
                "Nothing to upgrade: install the new package on the hosts first.",
                &plan,
            ));
        }

        if has_backups && !self.skip_backup {
            print("Taking a backup...\n");
            let saved = back_up(&self.data_dir);
            print(&saved.context(
                "the backup failed, so no member was restarted (--skip-backup skips it)",
            )?);
            plan = self.wait_for(SETTLE_TIMEOUT, |plan| plan.blocker(self.allow_downtime))?;
        }

        while let Some(member) = plan.next_member().cloned() {
            plan = self.upgrade(&plan, &member).map_err(|error| {
                anyhow!(
                    "upgrade stopped at {}: {}\n{NEXT_STEPS}",
                    member.name,
                    error_chain(&error)
                )
            })?;
        }
        Ok(summary(
            "Upgrade complete. You can roll back until the feature level rises; see `kvorum status`.",
            &plan,
        ))
    }

    /// Restarts one member, and returns the plan once all members are healthy again.
    fn upgrade(&self, plan: &UpgradePlan, member: &UpgradeMember) -> Result<UpgradePlan> {
        if let Some(blocker) = plan.blocker(self.allow_downtime) {
            bail!(blocker);
        }

        let name = &member.name;
        let start = Instant::now();
        if let BinaryState::Replaced { version } = &member.binary {
            let action = if member.role == MemberRole::Leader && plan.members.len() > 1 {
                "transferring leadership, then restarting"
            } else {
                "restarting"
            };
            print(&format!("{name}: {action} into version {version}...\n"));
            if let Err(error) = self.request_restart(member) {
                // A leader change reorders the plan, which is not a failure.
                let plan =
                    self.wait_for(SETTLE_TIMEOUT, |plan| plan.blocker(self.allow_downtime))?;
                if plan.next_member().is_some_and(|next| next.id == member.id) {
                    return Err(error);
                }
                print(&format!(
                    "{name}: skipped, because the restart order has changed\n"
                ));
                return Ok(plan);
            }
        } else {
            print(&format!(
                "{name}: the running version cannot restart itself. On its host ({}), install the new package and \
                 run:\n    sudo systemctl restart kvorum\nWaiting up to {} s...\n",
                member.peer_urls.join(", "),
                self.timeout.as_secs()
            ));
        }

        let plan = self.wait_for(self.timeout, |plan| unfinished(plan, &member.id))?;
        print(&format!(
            "{name}: healthy and caught up after {:.1} s\n",
            start.elapsed().as_secs_f64()
        ));
        Ok(plan)
    }

    fn request_restart(&self, member: &UpgradeMember) -> Result<()> {
        let request = RestartMemberRequest {
            member_id: member.id.clone(),
            allow_downtime: self.allow_downtime,
        };
        match admin_socket::post::<Empty>(&self.data_dir, "/admin/v1/upgrade/restart", &request) {
            // The local member may stop before its response is complete. The plan shows whether it restarted.
            Ok(_) | Err(AdminSocketError::NoResponse(_)) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Polls the plan until `obstacle` finds nothing. After `timeout`, fails with the last obstacle.
    fn wait_for(
        &self,
        timeout: Duration,
        obstacle: impl Fn(&UpgradePlan) -> Option<String>,
    ) -> Result<UpgradePlan> {
        let start = Instant::now();
        loop {
            let reason = match self.plan() {
                Ok(plan) => match obstacle(&plan) {
                    Some(reason) => reason,
                    None => return Ok(plan),
                },
                Err(error) => error.to_string(),
            };
            if start.elapsed() >= timeout {
                bail!(reason);
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    fn plan(&self) -> Result<UpgradePlan, AdminSocketError> {
        match admin_socket::get(&self.data_dir, "/admin/v1/upgrade") {
            // Older versions lack the route or the whole admin API, but report their status.
            Err(AdminSocketError::Rejected(_) | AdminSocketError::NoResponse(_)) => {
                let status = admin_socket::status(&self.data_dir)?;
                Ok(UpgradePlan::for_older_member(&status.overview))
            }
            plan => plan,
        }
    }
}

/// Explains why the restart of the member `id` is not complete; `None` if it is.
fn unfinished(plan: &UpgradePlan, id: &str) -> Option<String> {
    plan.members.iter().find_map(|member| {
        let name = &member.name;
        if !member.is_healthy {
            Some(format!(
                "timed out waiting for {name} to respond and catch up"
            ))
        } else if member.id == id && member.binary != BinaryState::Current {
            Some(format!(
                "timed out waiting for {name} to run the installed binary"
            ))
        } else {
            None
        }
    })
}

fn summary(headline: &str, plan: &UpgradePlan) -> String {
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
