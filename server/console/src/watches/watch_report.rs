//! Watches of this member, as reported to the console of any member.

use kvorum_console_api::{ByteString, ClientOrigin, WatchClient, WatchReport, WatchSummary};
use kvorum_member::{ClientWatch, MemberHandle};

use crate::keys::json_views::{beginning, readable};

/// Maximum number of watches in the answer of one member.
const WATCHES_MAX: usize = 500;
/// Bytes of a key in the list.
const KEY_BYTES_MAX: usize = 512;

/// Returns the watches of this member.
pub(crate) fn report(handle: &MemberHandle) -> WatchReport {
    let list = handle.watches(WATCHES_MAX);
    let watches = list.watches.iter().filter_map(|watch| {
        let client = watch.client.without_port();
        let place = list.clients.iter().position(|it| it.client == client)?;
        Some(summary(watch, place))
    });

    let clients = list.clients.iter().map(|it| WatchClient {
        client: origin(&it.client),
        streams: it.streams,
        watches: it.watches,
        late: it.late,
        behind_revisions: it.lag.revisions,
        waiting_bytes: it.lag.bytes,
        opened_last_minute: it.opened,
    });

    WatchReport {
        total: list.total,
        late: list.late,
        watches: watches.collect(),
        clients: clients.collect(),
    }
}

/// Cancels a watch of this member. Returns its description for the audit log, or `None` if it does not exist.
pub(crate) fn cancel_here(handle: &MemberHandle, id: &str) -> Option<String> {
    let watch = handle.cancel_watch(id.parse().ok()?)?;
    Some(describe(&watch))
}

fn describe(watch: &ClientWatch) -> String {
    let key = readable(&watch.status.first_key);
    let range = match &watch.status.range_end[..] {
        [] => key,
        [0] => format!("{key} and all that follow"),
        end => format!("{key} to {}", readable(end)),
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
    let start = |bytes| ByteString::new(beginning(bytes, KEY_BYTES_MAX));

    WatchSummary {
        id: watch.id.to_string(),
        client,
        port: watch.client.port,
        key: start(key),
        range_end: (!end.is_empty()).then(|| start(end)),
        range_cut: key.len().max(end.len()) > KEY_BYTES_MAX,
        start_revision: status.first_revision,
        behind_revisions: status.lag.revisions,
        waiting_bytes: status.lag.bytes,
        is_late: status.is_late,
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
