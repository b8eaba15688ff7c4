//! `kvorum keys changes`: prints who changed what under a prefix.

use std::ffi::OsString;
use std::fmt::Write as _;
use std::os::unix::ffi::OsStrExt as _;

use anyhow::Result;
use clap::{Args, value_parser};
use kvorum_admin_api::changes::{ChangeEntry, ChangeList, RevisionRange};
use kvorum_admin_api::display::{escaped, name_keys};
use kvorum_admin_api::queries::ChangesQuery;
use kvorum_admin_api::{base64, endpoints, format};
use kvorum_types::Timestamp;

use crate::client::EndpointArgs;
use crate::output::report::{JsonFlag, table};
use crate::output::time::parse_past;

/// Number of constantly changing keys that are named.
const BUSY_KEYS_NAMED: usize = 5;

#[derive(Debug, Args)]
pub(crate) struct ChangesArgs {
    /// Prefix of the keys [default: all keys]
    prefix: Option<OsString>,
    /// Show only the changes of this user
    #[arg(long, value_name = "USER")]
    author: Option<String>,
    /// Show only the changes after this time. A duration such as 10m means that long ago
    #[arg(long, value_name = "TIME", value_parser = parse_past)]
    since: Option<Timestamp>,
    /// Maximum number of entries
    #[arg(long, value_name = "N", default_value_t = 20, value_parser = value_parser!(u16).range(1..))]
    limit: u16,
    #[command(flatten)]
    json: JsonFlag,
    #[command(flatten)]
    cluster: EndpointArgs,
}

impl ChangesArgs {
    pub(super) fn run(self) -> Result<String> {
        let client = self.cluster.client()?.with_stale_warning();
        let prefix = self.prefix.as_deref().unwrap_or_default().as_bytes();
        let mut query = ChangesQuery {
            prefix64: Some(base64::encode_url(prefix)),
            author: self.author.clone(),
            ..ChangesQuery::default()
        };

        // One more entry shows that there are older ones.
        let limit = usize::from(self.limit);
        let mut list = client.call(endpoints::ListChanges, &query)?;
        while list.next.is_some()
            && list.entries.len() <= limit
            && list
                .entries
                .last()
                .is_none_or(|oldest| self.is_recent(oldest))
        {
            query.before = list.next;
            let page = client.call(endpoints::ListChanges, &query)?;
            list.append(page);
        }

        list.entries.retain(|entry| self.is_recent(entry));
        let first_omitted = list.entries.get(limit);
        list.next = first_omitted.map(|entry| entry.last_revision + 1);
        list.entries.truncate(limit);

        let text = describe(&list, prefix)?;
        self.json.render(&list, |_| text)
    }

    fn is_recent(&self, entry: &ChangeEntry) -> bool {
        let time = entry.last_unix_ms.map(Timestamp::from_unsigned_ms);
        time >= self.since
    }
}

fn describe(list: &ChangeList, prefix: &[u8]) -> Result<String> {
    let rows = list.entries.iter().map(|entry| row(entry, prefix));
    let mut text = table(["REVISIONS", "TIME", "USER", "CHANGE", "KEYS"], rows);

    let mut notes = String::new();
    if list.constant_count > 0 {
        let named = list.constant_keys.iter().take(BUSY_KEYS_NAMED);
        let names = name_keys(named.map(|busy| busy.key.bytes()), list.constant_count);
        writeln!(
            notes,
            "Keys that change constantly are not listed in full; see `{}` for {names}.",
            crate::advice::command("keys history")
        )?;
    }
    if list.next.is_some() {
        writeln!(notes, "Older entries are not shown; raise --limit.")?;
    }

    if !notes.is_empty() {
        write!(text, "\n{notes}")?;
    }
    Ok(text)
}

fn revisions(entry: &ChangeEntry) -> String {
    if entry.is_partial {
        format!("<{}-{}", entry.first_revision, entry.last_revision)
    } else {
        RevisionRange::format_list(&entry.revisions())
    }
}

fn row(entry: &ChangeEntry, prefix: &[u8]) -> [String; 5] {
    let time = entry
        .first_unix_ms
        .map(|unix_ms| format::moment(unix_ms.cast_signed()));

    let all = [
        ("~", entry.changed),
        ("+", entry.added),
        ("-", entry.deleted),
    ];
    let counts: Vec<_> = all
        .iter()
        .filter(|(_, keys)| *keys > 0)
        .map(|(sign, keys)| format!("{sign}{keys}"))
        .collect();
    [
        revisions(entry),
        time.unwrap_or_else(|| "unknown".to_owned()),
        entry.describe_author(),
        counts.join(" "),
        entry.describe_keys(prefix, escaped),
    ]
}
