//! `kvorum upgrade`: runs or finalizes a rolling upgrade.

mod rolling;

use std::time::Duration;

use anyhow::{Context as _, Result};
use clap::{Args, Subcommand};
use kvorum_admin::BuildInfo;
use kvorum_admin_api::upgrade::{FinalizedUpgrade, RollingUpgrade};
use kvorum_admin_api::{Empty, endpoints};

use crate::block_on;
use crate::client::{AdminClient, EndpointArgs};
use crate::output::confirm::YesFlag;

#[derive(Debug, Args)]
#[command(
    args_conflicts_with_subcommands = true,
    after_help = "Install the new package on every host first; nothing is downloaded. Then run this once. \
It restarts one member at a time, the leader last. Run it again to resume."
)]
pub(crate) struct UpgradeArgs {
    #[command(subcommand)]
    command: Option<UpgradeCommand>,
    /// Accept that a cluster of one or two voters is unavailable during each restart
    #[arg(long)]
    allow_downtime: bool,
    /// Do not take a backup first
    #[arg(long)]
    skip_backup: bool,
    /// Time for each member to restart and catch up
    #[arg(long, value_name = "SECONDS", default_value_t = RollingUpgrade::DEFAULT_TIMEOUT.as_secs())]
    timeout: u64,
    /// Print the version and feature levels of this binary as JSON. A running member checks its successor with this
    #[arg(long, hide = true)]
    describe_binary: bool,
    #[command(flatten)]
    cluster: EndpointArgs,
}

#[derive(Debug, Subcommand)]
enum UpgradeCommand {
    /// Raise the feature level now instead of 24 hours after the upgrade. Afterward, members cannot be downgraded
    Finalize {
        #[command(flatten)]
        yes: YesFlag,
        #[command(flatten)]
        cluster: EndpointArgs,
    },
}

impl UpgradeArgs {
    pub(crate) fn run(self) -> Result<String> {
        if self.describe_binary {
            return Ok(serde_json::to_string(&BuildInfo::this_build())? + "\n");
        }

        if let Some(UpgradeCommand::Finalize { yes, cluster }) = &self.command {
            let client = cluster.client()?;
            yes.ask("Raise the feature level, after which the members cannot be downgraded?")?;
            return finalize(&client);
        }

        let upgrade = RollingUpgrade {
            allow_downtime: self.allow_downtime,
            back_up: !self.skip_backup,
            timeout: Duration::from_secs(self.timeout),
        };
        block_on(rolling::run(&self.cluster.client()?, upgrade))
    }
}

fn finalize(client: &AdminClient) -> Result<String> {
    let response = client.call(endpoints::FinalizeUpgrade, &Empty {});
    let FinalizedUpgrade {
        previous_level,
        level,
    } = response.context("failed to raise the feature level")?;

    Ok(if level > previous_level {
        format!("Raised the feature level from {previous_level} to {level}.\n")
    } else {
        format!(
            "The feature level is already {level}, the highest that all members support and max-feature-level allows.\n"
        )
    })
}
