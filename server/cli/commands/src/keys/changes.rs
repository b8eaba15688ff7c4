//! `kvorum keys changes`: prints who changed what under a prefix.

use std::ffi::OsString;
use std::fmt::Write as _;
use std::os::unix::ffi::OsStrExt as _;

use anyhow::Result;
use clap::{Args, value_parser};
use kvorum_admin_api::changes::{ChangeDetail, ChangeEntry, ChangeList};
use kvorum_admin_api::display::escaped;
use kvorum_admin_api::queries::{ChangeQuery, ChangesQuery};
use kvorum_admin_api::{base64, endpoints, format};
use kvorum_types::Timestamp;

use crate::client::{AdminClient, EndpointArgs};
use crate::output::escape::{escape_for_terminal, shell_key};
use crate::output::report::{JsonFlag, table};
use crate::output::time::parse_past;

#[derive(Debug, Args)]
pub(crate) struct ChangesArgs {
    /// Prefix of the keys [default: all keys]
    prefix: Option<OsString>,
    /// Show only the changes of this user
    #[arg(long, value_name = "USER")]
    author: Option<String>,
    /// Show only the changes since this long ago, such as 10m, or since this time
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
        let client = self.cluster.client()?;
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

        let is_undoable = |newest: &&ChangeEntry| !newest.is_partial && !self.json.is_set;
        let newest = list
            .entries
            .first()
            .filter(is_undoable)
            .map(|newest| entry(&client, prefix, newest.last_revision));

        let text = describe(&list, prefix, newest.transpose()?)?;
        self.json.render(&list, |_| text)
    }

    fn is_recent(&self, entry: &ChangeEntry) -> bool {
        let time = entry.last_unix_ms.map(Timestamp::from_unsigned_ms);
        time >= self.since
    }
}

/// Requests the entry that ends at a revision.
pub(super) fn entry(client: &AdminClient, prefix: &[u8], revision: i64) -> Result<ChangeDetail> {
    let query = ChangeQuery {
        prefix: None,
        prefix64: Some(base64::encode_url(prefix)),
        revision,
    };
    Ok(client.call(endpoints::GetChange, &query)?)
}

fn describe(list: &ChangeList, prefix: &[u8], newest: Option<ChangeDetail>) -> Result<String> {
    let rows = list.entries.iter().map(|entry| row(entry, prefix));
    let mut text = table(["REVISIONS", "TIME", "USER", "CHANGE", "KEYS"], rows);

    let mut notes = String::new();
    for constant in &list.constant_keys {
        let key = escaped(&constant.key.bytes());
        let author = escape_for_terminal(&constant.author.to_string());
        writeln!(
            notes,
            "{key} {} by {author}; {}:\n  kvorum keys history {}",
            constant.describe_rate(),
            constant.describe_omitted(),
            shell_key(&constant.key.bytes())
        )?;
    }
    let unlisted = list.constant_count - list.constant_keys.len() as u64;
    if unlisted > 0 {
        writeln!(
            notes,
            "{} more keys change constantly; to see them, use a longer prefix.",
            format::count(unlisted)
        )?;
    }
    if list.next.is_some() {
        writeln!(notes, "Older entries are not shown; raise --limit.")?;
    }

    if let Some(newest) = newest {
        match newest.undo_obstacle() {
            Some(reason) => writeln!(
                notes,
                "The newest entry cannot be rolled back here: {reason}."
            )?,
            None => {
                let (prefix, revisions) = (shell_key(prefix), revisions(&newest.entry));
                writeln!(notes, "To roll back the newest entry:")?;
                writeln!(
                    notes,
                    "  kvorum keys rollback --prefix {prefix} --undo {revisions}"
                )?;
            }
        }
    }

    if !notes.is_empty() {
        write!(text, "\n{notes}")?;
    }
    Ok(text)
}

fn revisions(entry: &ChangeEntry) -> String {
    match (entry.first_revision, entry.last_revision) {
        (first, last) if entry.is_partial => format!("<{first}-{last}"),
        (first, last) if first == last => first.to_string(),
        (first, last) => format!("{first}-{last}"),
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
        entry.author.to_string(),
        counts.join(" "),
        entry.describe_keys(prefix, escaped),
    ]
}
