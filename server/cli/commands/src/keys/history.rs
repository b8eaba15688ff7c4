//! `kvorum keys history`: prints who changed a key and when, or one of its versions.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt as _;

use anyhow::{Context as _, Result, bail, ensure};
use clap::{Args, value_parser};
use kvorum_admin_api::display::{escaped, excerpt};
use kvorum_admin_api::past::PastEnd;
use kvorum_admin_api::queries::{KeyQuery, ValueQuery};
use kvorum_admin_api::{ChangeKind, KeyDetail, KeyHistory, KeyVersion, base64, endpoints, format};

use super::past::{self, Search};
use crate::client::{AdminClient, EndpointArgs};
use crate::output::escape::escape_lines;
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
    /// Maximum number of changes
    #[arg(long, value_name = "N", default_value_t = 500, value_parser = value_parser!(u16).range(1..=500))]
    limit: u16,
    /// Print the value that the key had at this revision. JSON and Kubernetes objects are printed as YAML
    #[arg(long, value_name = "REVISION", value_parser = value_parser!(i64).range(1..), conflicts_with_all = ["before", "limit"])]
    revision: Option<i64>,
    /// Print the value even if it is masked. This is recorded in the audit log
    #[arg(long, requires = "revision")]
    reveal: bool,
    #[command(flatten)]
    json: JsonFlag,
    #[command(flatten)]
    cluster: EndpointArgs,
}

impl HistoryArgs {
    pub(super) fn run(self) -> Result<String> {
        let client = self.cluster.client()?.with_stale_warning();
        if let Some(revision) = self.revision {
            return self.show_version(&client, revision);
        }

        let (history, is_stopped) = self.search(&client)?;
        let is_searched = !is_stopped && self.before.is_none();
        if history.versions.is_empty() && is_searched && !self.json.is_set {
            let reason = match history.past.end {
                Some(PastEnd::Complete) if history.past.gaps.is_empty() => "it never existed",
                Some(PastEnd::Complete | PastEnd::BackupsStart) => {
                    "it never existed, or not while the backups were saved"
                }
                _ => "it never existed, or was deleted before the last compaction",
            };
            let text = format!("key {:?} has no history: {reason}\n", self.key);
            bail!("{}", (text + &past::describe(&history.past)).trim_end());
        }
        self.json
            .render(&history, |history| describe(history, is_stopped))
    }

    /// Returns the changes, and `true` if the user has stopped the search for them.
    fn search(&self, client: &AdminClient) -> Result<(KeyHistory, bool)> {
        let limit = usize::from(self.limit);
        let mut query = KeyQuery {
            key64: Some(base64::encode_url(self.key.as_bytes())),
            before: self.before,
            limit: Some(self.limit.into()),
            ..KeyQuery::default()
        };

        let mut history = client.call(endpoints::GetKeyHistory, &query)?;
        let mut search = Search::new();
        // Few keys have had an earlier life, and ruling it out takes a search of all backups.
        while history.next.is_some()
            && !history.is_truncated
            && history.versions.len() < limit
            && !history.versions.last().is_some_and(is_creation)
        {
            if !search.should_continue(&history.past) {
                return Ok((history, true));
            }

            // The page may repeat the last change.
            let missing = (limit - history.versions.len() + 1).min(limit);
            (query.before, query.limit) = (history.next, Some(missing as i64));
            history.append(client.call(endpoints::GetKeyHistory, &query)?);
        }
        history.versions.truncate(limit);
        Ok((history, false))
    }

    fn show_version(&self, client: &AdminClient, revision: i64) -> Result<String> {
        let query = ValueQuery {
            key: None,
            key64: Some(base64::encode_url(self.key.as_bytes())),
            revision: Some(revision),
            reveal: self.reveal,
        };
        let version = client
            .call(endpoints::GetKey, &query)?
            .with_context(|| format!("key {:?} does not exist at revision {revision}", self.key))?;

        ensure!(
            !version.summary.is_masked || self.json.is_set,
            "the value is masked\nTo print it, add --reveal, which is recorded in the audit log."
        );
        self.json.render(&version, describe_version)
    }
}

fn is_creation(version: &KeyVersion) -> bool {
    matches!(&version.change, ChangeKind::Put { summary } if summary.version == 1)
}

fn describe_version(version: &KeyDetail) -> String {
    let value = version.value.bytes();
    let mut text = match (&version.yaml, std::str::from_utf8(&value)) {
        (Some(yaml), _) => escape_lines(yaml),
        (None, Ok(text)) => escape_lines(text),
        (None, Err(_)) => escaped(&value),
    };
    if !text.ends_with('\n') {
        text.push('\n');
    }

    if version.is_value_truncated && version.yaml.is_none() {
        let size = format::bytes(version.summary.value_bytes);
        text += &format!("\nThis is only the start of the value, which has {size}.\n");
    }
    text
}

fn describe(history: &KeyHistory, is_stopped: bool) -> String {
    let rows = history.versions.iter().map(row);
    let text = table(["REVISION", "TIME", "USER", "CHANGE", "VALUE"], rows);

    // Why the search has ended matters little once it has found the creation of the key.
    let oldest = history.versions.last();
    let mut past = history.past.clone();
    if oldest.is_some_and(is_creation) && past.end != Some(PastEnd::Failed) {
        past.end = None;
    }

    let mut notes = past::describe(&past);
    match (history.next, oldest) {
        (Some(next), _) if is_stopped => notes += &past::describe_stop(&past, next),
        (Some(_), Some(oldest)) if is_creation(oldest) && !history.is_truncated => {
            let revision = oldest.revision;
            notes += &format!(
                "To search the backups for an earlier key of this name, add --before {revision}\n"
            );
        }
        (next, Some(oldest)) if next.is_some() || history.is_truncated => {
            notes += &format!("To see older changes, add --before {}\n", oldest.revision);
        }
        _ => {}
    }

    if notes.is_empty() {
        text
    } else {
        format!("{text}\n{notes}")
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
