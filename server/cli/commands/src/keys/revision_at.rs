//! `kvorum keys revision-at`: prints the revision that the store had at a time.

use anyhow::Result;
use clap::Args;
use kvorum_admin_api::endpoints;
use kvorum_admin_api::queries::RevisionQuery;
use kvorum_types::Timestamp;

use crate::client::EndpointArgs;
use crate::output::report::JsonFlag;
use crate::output::time::parse_past;

#[derive(Debug, Args)]
pub(crate) struct RevisionAtArgs {
    /// Time such as 10m for ten minutes ago, or "2026-12-01 14:05", local unless it ends in Z or an offset
    #[arg(value_name = "TIME", value_parser = parse_past)]
    time: Timestamp,
    #[command(flatten)]
    json: JsonFlag,
    #[command(flatten)]
    cluster: EndpointArgs,
}

impl RevisionAtArgs {
    pub(super) fn run(self) -> Result<String> {
        let query = RevisionQuery::at_time(self.time.unix_ms());
        let found = self
            .cluster
            .client()?
            .with_stale_warning()
            .call(endpoints::FindRevision, &query)?;
        self.json
            .render(&found, |found| format!("{}\n", found.revision))
    }
}
