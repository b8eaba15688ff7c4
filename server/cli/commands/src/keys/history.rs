//! `kvorum keys history`: prints who changed a key, and when.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt as _;

use anyhow::{Result, bail};
use clap::Args;
use kvorum_admin_api::display::{escaped, excerpt};
use kvorum_admin_api::queries::KeyQuery;
use kvorum_admin_api::{ChangeKind, KeyHistory, KeyVersion, base64, endpoints, format};

use crate::client::EndpointArgs;
use crate::output::report::{JsonFlag, table};

/// Size of the largest value that is shown in full, in bytes. A larger one shows what has changed.
const VALUE_BYTES_MAX: u64 = 60;

#[derive(Debug, Args)]
pub(crate) struct HistoryArgs {
    /// The key, which may have been deleted
    // The ID `key` belongs to the flag `--key`.
    #[arg(id = "name", value_name = "KEY")]
    key: OsString,
    /// Show the changes before this revision
    #[arg(long, value_name = "REVISION")]
    before: Option<i64>,
    #[command(flatten)]
    json: JsonFlag,
    #[command(flatten)]
    cluster: EndpointArgs,
}

impl HistoryArgs {
    pub(super) fn run(self) -> Result<String> {
        let query = KeyQuery {
            key64: Some(base64::encode_url(self.key.as_bytes())),
            before: self.before,
            ..KeyQuery::default()
        };
        let history = self
            .cluster
            .client()?
            .with_stale_warning()
            .call(endpoints::GetKeyHistory, &query)?;

        if history.versions.is_empty() && self.before.is_none() && !self.json.is_set {
            bail!(
                "key {:?} has no history: it never existed, or was deleted before the last compaction",
                self.key
            );
        }
        self.json.render(&history, describe)
    }
}

fn describe(history: &KeyHistory) -> String {
    let rows = history.versions.iter().map(row);
    let text = table(["REVISION", "TIME", "USER", "CHANGE", "VALUE"], rows);

    let starts_with_creation = history.versions.last().is_some_and(
        |oldest| matches!(&oldest.change, ChangeKind::Put { summary } if summary.version == 1),
    );
    if let Some(oldest) = history.versions.last().filter(|_| history.is_truncated) {
        text + &format!("\nTo see older changes, add --before {}\n", oldest.revision)
    } else if starts_with_creation {
        text
    } else {
        text + "\nOlder changes have been compacted.\n"
    }
}

fn row(version: &KeyVersion) -> [String; 5] {
    let (change, value) = match &version.change {
        ChangeKind::Delete => ("deleted", String::new()),
        ChangeKind::Put { summary } => {
            let change = if summary.version == 1 {
                "created"
            } else {
                "updated"
            };
            let value = match (&summary.decoded, &version.difference) {
                _ if summary.is_masked => "(masked)".to_owned(),
                (Some(decoded), _) => decoded.clone(),
                _ if (1..=VALUE_BYTES_MAX).contains(&summary.value_bytes) => {
                    escaped(&summary.preview.bytes())
                }
                (None, Some(difference)) => difference.clone(),
                (None, None) => excerpt(&summary.preview.bytes()),
            };
            (change, value)
        }
    };

    let time = version
        .unix_ms
        .map(|unix_ms| format::moment(unix_ms.cast_signed()));
    [
        version.revision.to_string(),
        time.unwrap_or_else(|| "unknown".to_owned()),
        version.author.to_string(),
        change.to_owned(),
        value,
    ]
}
