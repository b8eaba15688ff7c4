//! `kvorum member verify`: checks the files of a stopped member for corruption.

use std::path::PathBuf;

use clap::Args;
use kvorum_backup::verify;
use kvorum_daemon::data_dir::owner::read_as_owner;
use kvorum_daemon::error_chain::error_chain;
use kvorum_daemon::exit::ProcessExit;
use serde_json::json;

use crate::output::report::JsonFlag;
use crate::{member_dir_parser, print};

const AFTER_HELP: &str = "\
Exit code: 0 if the files are intact, 7 if corruption is found (one line per finding), 3 if the
directory cannot be read.";

#[derive(Debug, Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct VerifyArgs {
    /// Data directory of the member
    #[arg(long, value_name = "DIR", value_parser = member_dir_parser())]
    data_dir: PathBuf,
    #[command(flatten)]
    json: JsonFlag,
}

impl VerifyArgs {
    pub(super) fn run(self) -> ProcessExit {
        match read_as_owner(&self.data_dir, || Ok(verify(&self.data_dir)?)) {
            Ok(report) => {
                let findings: Vec<_> = report.findings.iter().map(ToString::to_string).collect();
                print(&if self.json.is_set {
                    format!(
                        "{:#}\n",
                        json!({ "is_intact": report.is_clean(), "findings": findings })
                    )
                } else {
                    report.to_string()
                });

                if report.is_clean() {
                    ProcessExit::Success
                } else {
                    ProcessExit::CommandFailed
                }
            }
            Err(error) => {
                eprintln!("kvorum: {}", error_chain(&error));
                ProcessExit::DataDirError
            }
        }
    }
}
