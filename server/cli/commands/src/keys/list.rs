//! `kvorum keys list`: one folder, as the console shows it.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt as _;
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use anyhow::Result;
use clap::Args;
use kvorum_admin_api::display::{escaped, excerpt};
use kvorum_admin_api::queries::{KeysQuery, PrefixQuery};
use kvorum_admin_api::{CommonPrefix, KeyListing, StorageUsage, base64, endpoints, format};
use serde_json::json;

use crate::client::{AdminClient, EndpointArgs};
use crate::output::report::{JsonFlag, table};

const PAGE_ENTRIES: i64 = 1000;
/// The member reads every record under the prefix to measure the folders.
const MEASURE_TIMEOUT: Duration = Duration::from_secs(3);

const AFTER_HELP: &str = "\
The size of a key is that of its value. Administrators also see the bytes of the 100 largest
folders: what their keys take of the quota, with the history that is retained.";

#[derive(Debug, Args)]
#[command(after_help = AFTER_HELP)]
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

        let usage = (!listing.folders.is_empty())
            .then(|| measure(client, query.prefix64))
            .flatten();
        let bytes_of = |folder: &CommonPrefix| folder_bytes(usage.as_ref()?, folder);

        let mut report = serde_json::to_value(&listing)?;
        for (position, folder) in listing.folders.iter().enumerate() {
            report["folders"][position]["bytes"] = json!(bytes_of(folder));
        }
        self.json.render(&report, |_| describe(&listing, bytes_of))
    }
}

/// Returns `None` for a user who may not read all keys, and if it takes too long. The listing is useful without it.
fn measure(client: AdminClient, prefix64: Option<String>) -> Option<StorageUsage> {
    let query = PrefixQuery {
        prefix: None,
        prefix64,
    };
    let (sender, receiver) = mpsc::channel();
    let request = move || {
        sender
            .send(client.call(endpoints::GetStorageUsage, &query).ok())
            .is_ok()
    };
    thread::Builder::new().spawn(request).ok()?;

    receiver.recv_timeout(MEASURE_TIMEOUT).unwrap_or_else(|_| {
        eprintln!(
            "note: measuring the folders takes too long; for their bytes, list a smaller folder"
        );
        None
    })
}

/// Returns `None` for a folder that is not among the largest.
fn folder_bytes(usage: &StorageUsage, folder: &CommonPrefix) -> Option<u64> {
    let prefix = folder.prefix.bytes();
    let mut parts = usage.folders.iter();

    // The response skips the levels that have only one folder.
    if parts
        .clone()
        .all(|part| part.prefix.bytes().starts_with(&prefix))
    {
        return Some(usage.bytes);
    }
    parts
        .find(|part| part.prefix == folder.prefix)
        .map(|part| part.bytes)
}

fn describe(listing: &KeyListing, bytes_of: impl Fn(&CommonPrefix) -> Option<u64>) -> String {
    if listing.folders.is_empty() && listing.keys.is_empty() {
        return "No keys.\n".to_owned();
    }

    let folders = listing.folders.iter().map(|folder| {
        let keys = format::plural(folder.count, "key", "keys");
        [
            escaped(&folder.prefix.bytes()),
            match bytes_of(folder) {
                Some(bytes) => format!("{keys}, {}", format::bytes(bytes)),
                None => keys,
            },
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
