//! `kvorum config check`: validates a configuration file before it is deployed.

use std::path::PathBuf;

use anyhow::Result;
use clap::Args;
use kvorum_admin_api::format;
use kvorum_daemon::config::check_file;
use kvorum_daemon::exit::ProcessExit;
use serde_json::json;

use crate::output::escape::escape_for_terminal;
use crate::output::report::JsonFlag;
use crate::print;

const AFTER_HELP: &str = "\
Reads only this file, so it can run in a pipeline: no secret, certificate, system user, variable or
data directory is needed. Those are checked when a member starts.

Exit code: 0 if the file is valid, even with warnings, and 2 otherwise.";

#[derive(Debug, Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct CheckArgs {
    /// Configuration file
    file: PathBuf,
    #[command(flatten)]
    json: JsonFlag,
}

impl CheckArgs {
    pub(super) fn run(self) -> Result<ProcessExit> {
        let (errors, warnings) = check_file(&self.file);
        let is_valid = errors.is_empty();
        let report = json!({ "is_valid": is_valid, "errors": errors, "warnings": warnings });

        print(&self.json.render(&report, |_| {
            let verdict = match errors.len() {
                0 => "is valid".to_owned(),
                count => format!("has {}", format::plural(count as u64, "error", "errors")),
            };
            let lines = (errors.iter().map(|error| format!("error: {error}")))
                .chain(warnings.iter().map(|warning| format!("warning: {warning}")))
                .chain([format!("{} {verdict}.", self.file.display())]);
            lines
                .map(|line| escape_for_terminal(&line) + "\n")
                .collect()
        })?);

        Ok(if is_valid {
            ProcessExit::Success
        } else {
            ProcessExit::InvalidConfig
        })
    }
}
