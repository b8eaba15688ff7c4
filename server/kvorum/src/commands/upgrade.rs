//! `kvorum upgrade`: finalizes a rolling upgrade.

use anyhow::{Result, anyhow};
use clap::Args;
use kvorum_proto::kvorumpb::{RaiseFeatureLevelRequest, RaiseFeatureLevelResponse};

use super::endpoint::EndpointArgs;
use crate::error_chain::error_chain;

#[derive(Debug, Args)]
#[command(
    after_help = "All members must run the new version and be connected. Afterward, they cannot be downgraded."
)]
pub(crate) struct UpgradeArgs {
    /// Raise the feature level now instead of 24 hours after the upgrade
    #[arg(long = "finalize", required = true)]
    _finalize: bool,
    #[command(flatten)]
    cluster: EndpointArgs,
}

impl UpgradeArgs {
    pub(super) async fn run(self) -> Result<String> {
        let response = self
            .cluster
            .call(async |client| {
                client
                    .membership()
                    .raise_feature_level(RaiseFeatureLevelRequest {})
                    .await
            })
            .await;
        let RaiseFeatureLevelResponse { previous_level, level, .. } = response.map_err(|error| {
            anyhow!(
                "failed to raise the feature level: {}\nAll members must be connected; `kvorum status` lists them.",
                error_chain(&error)
            )
        })?;

        Ok(if level > previous_level {
            format!("Raised the feature level from {previous_level} to {level}.\n")
        } else {
            format!("The feature level is already {level}, the highest that all members support.\n")
        })
    }
}
