//! `kvorum keys history`: prints who changed a key, and when.

use anyhow::{Result, bail};
use clap::Args;
use kvorum_admin_api::queries::KeyQuery;
use kvorum_admin_api::{ChangeKind, KeyHistory, KeyVersion, endpoints, format};

use crate::client::EndpointArgs;
use crate::output::report::{JsonFlag, table};

/// Number of characters of a value that are shown.
const VALUE_CHARS_MAX: usize = 60;

#[derive(Debug, Args)]
pub(crate) struct HistoryArgs {
    /// The key, which may have been deleted
    // The ID `key` belongs to the flag `--key`.
    #[arg(id = "name", value_name = "KEY")]
    key: String,
    #[command(flatten)]
    json: JsonFlag,
    #[command(flatten)]
    cluster: EndpointArgs,
}

impl HistoryArgs {
    pub(super) fn run(self) -> Result<String> {
        let query = KeyQuery {
            key: Some(self.key.clone()),
            ..KeyQuery::default()
        };
        let history = self
            .cluster
            .client()?
            .call(endpoints::GetKeyHistory, &query)?;

        if history.versions.is_empty() && !self.json.is_set {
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
    if history.is_truncated {
        text + "\nOlder changes are not shown.\n"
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
            let text = summary
                .decoded
                .clone()
                .or_else(|| String::from_utf8(summary.preview.bytes()).ok());
            let value = match text {
                _ if summary.is_masked => "(masked)".to_owned(),
                Some(text) if text.chars().count() <= VALUE_CHARS_MAX => text,
                Some(text) => text.chars().take(VALUE_CHARS_MAX).chain(['…']).collect(),
                None => format!("({})", format::bytes(summary.value_bytes)),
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
