//! `kvorum upgrade`: completes a rolling upgrade.

use clap::{ArgMatches, Command};
use kvorum_proto::kvorumpb::{RaiseFeatureLevelRequest, RaiseFeatureLevelResponse};

use super::endpoint::{call, with_endpoint_flags};
use super::{report, switch, wait_for};
use crate::exit::ProcessExit;

const RAISE: &str = "/kvorumpb.Membership/RaiseFeatureLevel";

/// Returns the command line definition.
pub(super) fn command() -> Command {
    let finalize = switch(
        "finalize",
        "Raise the feature level now instead of 24 hours after the upgrade",
    );
    with_endpoint_flags(
        Command::new("upgrade")
            .about("Finalize an upgrade after all members run the new version")
            .after_help("All members must be connected. Afterward they cannot return to the previous version.")
            .arg(finalize.required(true)),
    )
}

/// Executes the command.
pub(super) fn run(matches: &ArgMatches) -> ProcessExit {
    report(wait_for(finalize(matches)))
}

async fn finalize(matches: &ArgMatches) -> Result<String, String> {
    let raised = call(matches, RAISE, &RaiseFeatureLevelRequest {}).await;
    let RaiseFeatureLevelResponse { previous_level, level, .. } = raised.map_err(|error| {
        format!("failed to raise the feature level: {error}\nAll members must be connected; `kvorum status` lists them.")
    })?;

    Ok(if level > previous_level {
        format!("Raised the feature level from {previous_level} to {level}.\n")
    } else {
        format!("The feature level is already {level}, the highest that all members support.\n")
    })
}
