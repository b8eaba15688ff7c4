//! `kvorum keys delete-prefix`: deletes more keys than fit into one request.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt as _;

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use kvorum_admin_api::display::escaped;
use kvorum_admin_api::queries::KeysQuery;
use kvorum_admin_api::{BulkChangeRequest, ByteString, base64, endpoints, format};

use super::plan::follow;
use crate::client::EndpointArgs;
use crate::output::confirm::YesFlag;
use crate::output::report::JsonFlag;

#[derive(Debug, Args)]
pub(crate) struct DeletePrefixArgs {
    /// Start of the keys to delete, such as /shop/
    prefix: OsString,
    #[command(flatten)]
    yes: YesFlag,
    #[command(flatten)]
    json: JsonFlag,
    #[command(flatten)]
    cluster: EndpointArgs,
}

impl DeletePrefixArgs {
    pub(super) fn run(self) -> Result<String> {
        let prefix = self.prefix.as_bytes();
        ensure!(
            !prefix.is_empty(),
            "the prefix is empty, which would delete all keys"
        );

        let client = self.cluster.client()?;
        let query = KeysQuery {
            prefix64: Some(base64::encode_url(prefix)),
            limit: Some(1),
            ..KeysQuery::default()
        };
        let listing = client.call(endpoints::ListKeys, &query)?;
        let keys = format::plural(listing.count, "key", "keys");
        self.yes.ask(&format!(
            "Delete {keys} with the prefix {}?",
            escaped(prefix)
        ))?;

        let request = BulkChangeRequest {
            prefix: ByteString::new(prefix),
            revision: listing.revision,
        };
        let started = client
            .call(endpoints::DeletePrefix, &request)?
            .context("the member reports no operation")?;
        let change = follow(&client, started, listing.count)?;

        let deleted = format::plural(change.deleted, "key", "keys");
        ensure!(
            change.skipped == 0,
            "deleted {deleted}, but kept {} that changed meanwhile\nStop the client that writes them, and repeat this command.",
            format::count(change.skipped)
        );
        self.json
            .render(&change, |_| format!("Deleted {deleted}.\n"))
    }
}
