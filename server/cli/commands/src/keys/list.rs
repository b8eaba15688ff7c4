//! `kvorum keys list`: one folder, as the console shows it.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt as _;

use anyhow::Result;
use clap::Args;
use kvorum_admin_api::display::{escaped, excerpt};
use kvorum_admin_api::queries::KeysQuery;
use kvorum_admin_api::{KeyListing, base64, endpoints, format};

use crate::client::EndpointArgs;
use crate::output::report::{JsonFlag, table};

const PAGE_ENTRIES: i64 = 1000;

#[derive(Debug, Args)]
pub(crate) struct ListArgs {
    /// Folder, such as /shop/ [default: the top level]
    prefix: Option<OsString>,
    #[command(flatten)]
    json: JsonFlag,
    #[command(flatten)]
    cluster: EndpointArgs,
}

impl ListArgs {
    pub(super) fn run(self) -> Result<String> {
        let client = self.cluster.client()?.with_stale_warning();
        let mut query = KeysQuery {
            prefix64: self
                .prefix
                .map(|prefix| base64::encode_url(prefix.as_bytes())),
            delimiter: Some("/".to_owned()),
            limit: Some(PAGE_ENTRIES),
            ..KeysQuery::default()
        };

        let mut listing = client.call(endpoints::ListKeys, &query)?;
        query.revision = Some(listing.revision);
        while let Some(cursor) = listing.next_cursor {
            query.cursor = Some(cursor);
            let page = client.call(endpoints::ListKeys, &query)?;
            listing.folders.extend(page.folders);
            listing.keys.extend(page.keys);
            listing.next_cursor = page.next_cursor;
        }
        self.json.render(&listing, describe)
    }
}

fn describe(listing: &KeyListing) -> String {
    if listing.folders.is_empty() && listing.keys.is_empty() {
        return "No keys.\n".to_owned();
    }

    let folders = listing.folders.iter().map(|folder| {
        [
            escaped(&folder.prefix.bytes()),
            format::plural(folder.count, "key", "keys"),
            String::new(),
            String::new(),
            String::new(),
        ]
    });
    let keys = listing.keys.iter().map(|key| {
        [
            escaped(&key.key.bytes()),
            format::bytes(key.value_bytes),
            key.unix_ms
                .map(|unix_ms| format::moment(unix_ms.cast_signed()))
                .unwrap_or_default(),
            key.author
                .as_ref()
                .map(ToString::to_string)
                .unwrap_or_default(),
            match &key.decoded {
                _ if key.is_masked => "(masked)".to_owned(),
                Some(decoded) => decoded.clone(),
                None => excerpt(&key.preview.bytes()),
            },
        ]
    });
    table(
        ["NAME", "SIZE", "CHANGED", "BY", "VALUE"],
        folders.chain(keys),
    )
}
