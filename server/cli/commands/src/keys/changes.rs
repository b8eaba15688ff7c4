//! `kvorum keys changes`: prints who changed what under a prefix.

use std::ffi::OsString;
use std::fmt::Write as _;
use std::os::unix::ffi::OsStrExt as _;

use anyhow::{Result, bail, ensure};
use clap::{Args, value_parser};
use kvorum_admin_api::changes::{ChangeEntry, ChangeList, RevisionRange};
use kvorum_admin_api::display::{escaped, name_keys};
use kvorum_admin_api::past::PastEnd;
use kvorum_admin_api::queries::ChangesQuery;
use kvorum_admin_api::{base64, endpoints, format};
use kvorum_types::Timestamp;

use super::past::{self, Search};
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
    /// Show only the changes up to this time
    #[arg(long, value_name = "TIME", value_parser = parse_past)]
    until: Option<Timestamp>,
    /// Show only the changes before this revision
    #[arg(long, value_name = "REVISION", value_parser = value_parser!(i64).range(1..))]
    before: Option<i64>,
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
        ensure!(
            self.until.is_none() || self.since <= self.until,
            "--since is later than --until"
        );

        let client = self.cluster.client()?.with_stale_warning();
        let prefix = self.prefix.as_deref().unwrap_or_default().as_bytes();
        let mut query = ChangesQuery {
            prefix64: Some(base64::encode_url(prefix)),
            author: self.author.clone(),
            before: self.before,
            until_unix_ms: self.until.map(|until| until.unix_ms().max(0)),
            ..ChangesQuery::default()
        };

        // One more entry shows that there are older ones.
        let limit = usize::from(self.limit);
        let mut list = client.call(endpoints::ListChanges, &query)?;
        let (mut search, mut is_stopped) = (Search::new(), false);
        while list.next.is_some() && list.entries.len() <= limit && !self.has_passed_since(&list) {
            is_stopped = !search.should_continue(&list.past);
            if is_stopped {
                break;
            }

            (query.before, query.until_unix_ms) = (list.next, None);
            list.append(client.call(endpoints::ListChanges, &query)?);
        }
        drop(search);

        self.trim(&mut list, is_stopped);
        let text = describe(&list, prefix, is_stopped)?;
        let output = self.json.render(&list, |_| text)?;

        // A script must not take a part of the period that it has asked for as the whole.
        let has_period = self.since.is_some() || self.until.is_some() || self.before.is_some();
        if has_period && list.past.end == Some(PastEnd::Failed) {
            crate::print(&output);
            bail!("the list is incomplete, because the backups could not be read");
        }
        Ok(output)
    }

    /// Returns `true` if the list has all changes after `--since`.
    fn has_passed_since(&self, list: &ChangeList) -> bool {
        let searched = list.past.searched_unix_ms.map(Timestamp::from_unsigned_ms);
        let has_old_entry = list
            .entries
            .last()
            .is_some_and(|oldest| !self.is_recent(oldest));
        has_old_entry || searched.is_some() && searched < self.since
    }

    /// Removes what is older than `--since` or beyond `--limit`, and what the search has said about that.
    fn trim(&self, list: &mut ChangeList, is_stopped: bool) {
        if self.has_passed_since(list) {
            list.past.end = None;
        }
        list.entries.retain(|entry| self.is_recent(entry));
        let since_ms = self.since.map(Timestamp::unix_ms);
        let gaps = &mut list.past.gaps;
        gaps.retain(|gap| gap.to_unix_ms.is_none() || gap.to_unix_ms >= since_ms);

        if let Some(omitted) = list.entries.get(usize::from(self.limit)) {
            gaps.retain(|gap| gap.after_revision >= omitted.last_revision);
            list.next = Some(omitted.last_revision + 1);
            list.past.end = None;
        } else if !is_stopped {
            list.next = None;
        }
        list.entries.truncate(usize::from(self.limit));
    }

    fn is_recent(&self, entry: &ChangeEntry) -> bool {
        let time = entry.last_unix_ms.map(Timestamp::from_unsigned_ms);
        time >= self.since
    }
}

fn describe(list: &ChangeList, prefix: &[u8], is_stopped: bool) -> Result<String> {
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
    notes += &past::describe(&list.past);
    match list.next {
        Some(next) if is_stopped => notes += &past::describe_stop(&list.past, next),
        Some(_) => writeln!(notes, "Older entries are not shown; raise --limit.")?,
        None => {}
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
