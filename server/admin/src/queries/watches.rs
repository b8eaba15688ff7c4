//! Watches of this member.

use kvorum_admin_api::{ByteString, ClientOrigin, WatchClient, WatchReport, WatchSummary};
use kvorum_member::{ClientWatch, Inspector};

use crate::text::{quote, truncate_utf8};

/// Maximum number of watches in one member's response.
const WATCHES_MAX: usize = 500;
/// Key size limit in the list, in bytes.
const KEY_BYTES_MAX: usize = 512;

/// Returns the watches of this member.
pub(crate) fn report(inspector: &Inspector) -> WatchReport {
    let list = inspector.watches(WATCHES_MAX);
    let watches = list.watches.iter().filter_map(|watch| {
        let client = watch.client.without_port();
        let client_index = list
            .clients
            .iter()
            .position(|entry| entry.client == client)?;
        Some(summary(watch, client_index))
    });

    let clients = list.clients.iter().map(|entry| WatchClient {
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
        watches: watches.collect(),
        clients: clients.collect(),
    }
}

/// Cancels a watch of this member. Returns its description for the audit log, or `None` if it does not exist.
pub(crate) fn cancel(inspector: &Inspector, id: &str) -> Option<String> {
    let watch = inspector.cancel_watch(id.parse().ok()?)?;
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

fn summary(watch: &ClientWatch, client: usize) -> WatchSummary {
    let status = &watch.status;
    let key = &status.first_key;
    let end = &status.range_end;
    let start = |bytes| ByteString::new(truncate_utf8(bytes, KEY_BYTES_MAX));

    WatchSummary {
        id: watch.id.to_string(),
        client,
        port: watch.client.port,
        key: start(key),
        range_end: (!end.is_empty()).then(|| start(end)),
        is_range_truncated: key.len().max(end.len()) > KEY_BYTES_MAX,
        start_revision: status.first_revision,
        behind_revisions: status.lag.revisions,
        buffered_bytes: status.lag.bytes,
        is_lagging: status.is_lagging,
        events: status.events,
        age_ms: watch.age_ms,
    }
}

fn origin(client: &kvorum_member::ClientOrigin) -> ClientOrigin {
    ClientOrigin {
        address: client.address_text(),
        user: client.user.clone(),
        user_agent: client.user_agent.clone(),
    }
}
