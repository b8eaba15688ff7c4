//! `kvorum keys revision-at`: prints the revision that the store had at a time.

use anyhow::Result;
use clap::Args;
use kvorum_admin_api::RevisionTime;
use kvorum_backup::parse_time;

use crate::commands::client::EndpointArgs;
use crate::commands::output::report::JsonFlag;

#[derive(Debug, Args)]
pub(crate) struct RevisionAtArgs {
    /// Time such as "2026-12-01 14:05", local unless it ends in Z or an offset
    #[arg(value_name = "TIME", value_parser = parse_time)]
    unix_ms: i64,
    #[command(flatten)]
    json: JsonFlag,
    #[command(flatten)]
    cluster: EndpointArgs,
}

impl RevisionAtArgs {
    pub(super) fn run(self) -> Result<String> {
        let unix_s = (self.unix_ms / 1000).clamp(0, u32::MAX.into());
        let path = format!("/admin/v1/keys/revision?unix_s={unix_s}");
        let found: RevisionTime = self.cluster.client()?.get(&path)?;
        self.json
            .render(&found, |found| format!("{}\n", found.revision))
    }
}
