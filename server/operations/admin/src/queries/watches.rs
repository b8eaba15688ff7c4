//! Watches of this member.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use kvorum_admin_api::{ByteString, ClientOrigin, WatchClient, WatchReport, WatchSummary};
use kvorum_keys::text::{quote, truncate_utf8};
use kvorum_member::{ClientWatch, MemberHandle};

/// Number of watches that are grouped, those furthest behind first. It bounds the time and memory of a report.
const WATCHES_MAX: usize = 50_000;
/// Maximum number of groups and of clients in one member's response.
const GROUPS_MAX: usize = 300;
const CLIENTS_MAX: usize = 100;
/// Number of watched single keys in one folder from which they are listed together.
const FOLDED_KEYS_MIN: usize = 5;
/// Number of clients of one range above which those of the same user are listed together.
const RANGE_CLIENTS_MAX: usize = 20;
/// Key size limit in the list, in bytes.
const KEY_BYTES_MAX: usize = 256;

/// What a group of watches is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Watched<'a> {
    /// Start and end, as in a watch request.
    Range(&'a [u8], &'a [u8]),
    /// Single keys in this folder.
    SingleKeys(&'a [u8]),
}

/// Returns the watches of this member.
pub(crate) fn report(member: &MemberHandle) -> WatchReport {
    let list = member.watches(WATCHES_MAX);
    let clients = list
        .clients
        .iter()
        .take(CLIENTS_MAX)
        .map(|entry| WatchClient {
            client: origin(&entry.client),
            streams: entry.streams,
            watches: entry.watches,
            lagging: entry.lagging,
            behind_revisions: entry.lag.revisions,
            buffered_bytes: entry.lag.bytes,
            opened_last_minute: entry.opened,
        });

    WatchReport {
        total: list.total,
        lagging: list.lagging,
        watches: group(&list.watches),
        clients: clients.collect(),
    }
}

/// Cancels a watch of this member. Returns its description for the audit log, or `None` if it does not exist.
pub(crate) fn cancel(member: &MemberHandle, id: &str) -> Option<String> {
    let watch = member.cancel_watch(id.parse().ok()?)?;
    Some(describe(&watch))
}

/// Describes the range and the client of a watch.
pub(crate) fn describe(watch: &ClientWatch) -> String {
    let key = quote(&watch.status.first_key);
    let range = match &watch.status.range_end[..] {
        [] => key,
        [0] => format!("{key} and all that follow"),
        end => format!("{key} to {}", quote(end)),
    };

    let client = &watch.client;
    let address = client.address_text();
    if client.user.is_empty() {
        format!("{range}, watched by {address}")
    } else {
        format!("{range}, watched by {} at {address}", client.user)
    }
}

/// Groups watches by what they watch and by client. Returns the lagging groups first, then the busiest, then the largest.
fn group(watches: &[ClientWatch]) -> Vec<WatchSummary> {
    let mut folders: BTreeMap<&[u8], BTreeSet<&[u8]>> = BTreeMap::new();
    for watch in watches {
        if let Some(folder) = folder_of_single_key(watch) {
            let keys = folders.entry(folder).or_default();
            keys.insert(&watch.status.first_key);
        }
    }

    let mut ranges: BTreeMap<Watched<'_>, Vec<&ClientWatch>> = BTreeMap::new();
    for watch in watches {
        let watched = match folder_of_single_key(watch) {
            Some(folder) if folders[folder].len() >= FOLDED_KEYS_MIN => Watched::SingleKeys(folder),
            _ => Watched::Range(&watch.status.first_key, &watch.status.range_end),
        };
        ranges.entry(watched).or_default().push(watch);
    }

    let mut groups = Vec::new();
    for (watched, watches) in ranges {
        groups.extend(by_client(watches).map(|watches| (watched, watches)));
    }

    groups.sort_by_cached_key(|(_, watches)| {
        let is_lagging = watches.iter().any(|watch| watch.status.is_lagging);
        let per_hour = |watch: &&ClientWatch| {
            watch.status.events.saturating_mul(3_600_000) / watch.age_ms.max(1000)
        };
        Reverse((
            is_lagging,
            watches.iter().map(per_hour).max(),
            watches.len(),
        ))
    });
    let listed = groups.iter().take(GROUPS_MAX);
    listed
        .filter_map(|(watched, watches)| summary(*watched, watches))
        .collect()
}

/// Returns the key up to its last slash; `None` for a watch on a range.
fn folder_of_single_key(watch: &ClientWatch) -> Option<&[u8]> {
    let key = &watch.status.first_key;
    let end = key.iter().rposition(|byte| *byte == b'/');
    let folder = &key[..end.map_or(0, |end| end + 1)];
    watch.status.range_end.is_empty().then_some(folder)
}

/// Splits the watches of one range by client. Of many clients, only the lagging ones keep a group of their own.
fn by_client(watches: Vec<&ClientWatch>) -> impl Iterator<Item = Vec<&ClientWatch>> {
    let addresses: BTreeSet<_> = watches.iter().map(|watch| watch.client.address).collect();
    let has_many = addresses.len() > RANGE_CLIENTS_MAX;

    let mut clients: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for watch in watches {
        let client = &*watch.client;
        let address = client
            .address
            .filter(|_| !has_many || watch.status.is_lagging);
        let group = clients.entry((&client.user, &client.user_agent, address));
        group.or_default().push(watch);
    }

    clients.into_values()
}

/// Returns `None` for an empty group.
fn summary(watched: Watched<'_>, watches: &[&ClientWatch]) -> Option<WatchSummary> {
    let lag = |watch: &ClientWatch| watch.status.is_lagging.then_some(watch.status.lag);
    let first = watches
        .iter()
        .max_by_key(|watch| (lag(watch), watch.age_ms))?;
    let addresses: BTreeSet<_> = watches.iter().map(|watch| watch.client.address).collect();

    // The oldest watch on a key has seen all changes that the others have.
    let mut changes: BTreeMap<&[u8], u64> = BTreeMap::new();
    for watch in watches {
        let seen = changes.entry(&watch.status.first_key).or_default();
        *seen = watch.status.events.max(*seen);
    }

    let (key, end, single_keys) = match watched {
        Watched::Range(key, end) => (key, end, 0),
        Watched::SingleKeys(folder) => (folder, &[][..], changes.len() as u64),
    };
    let start = |bytes| ByteString::new(truncate_utf8(bytes, KEY_BYTES_MAX));
    Some(WatchSummary {
        id: first.id.to_string(),
        client: origin(&first.client.without_port()),
        addresses: addresses.len() as u64,
        port: first.client.port,
        key: start(key),
        range_end: (!end.is_empty()).then(|| start(end)),
        is_range_truncated: key.len().max(end.len()) > KEY_BYTES_MAX,
        single_keys,
        watches: watches.len() as u64,
        lagging: watches
            .iter()
            .filter(|watch| watch.status.is_lagging)
            .count() as u64,
        start_revision: first.status.first_revision,
        behind_revisions: first.status.lag.revisions,
        buffered_bytes: watches.iter().map(|watch| watch.status.lag.bytes).sum(),
        changes: changes.values().sum(),
        age_ms: first.age_ms,
    })
}

fn origin(client: &kvorum_telemetry::ClientOrigin) -> ClientOrigin {
    ClientOrigin {
        address: client.address_text(),
        user: client.user.clone(),
        user_agent: client.user_agent.clone(),
    }
}
