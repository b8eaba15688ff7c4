//! Lock and election tables, and the confirmations for removing a client from a queue.

use kvorum_admin_api::{LeaseId, LockEntry, LockReport, LockSummary, format};

use super::lease_href;
use super::lease_table::{
    client, client_name, describe_deleted_keys, remaining_ttl, revoke, unreachable_note,
};
use crate::components::dialogs::confirm::{Confirmation, SendChange};
use crate::components::tables::data_tables::{Cell, DataTable, TableRow};
use crate::keys_url::KeysUrl;
use crate::text::bytes;

/// Builds the table of locks and the table of elections. `send` revokes a lease.
pub fn tables(report: &LockReport, send: SendChange<LeaseId>) -> Vec<DataTable> {
    let mut notes = Vec::from_iter(unreachable_note(&report.unreachable_members));
    if report.is_truncated {
        notes.push("The list is truncated. Locks without waiters are omitted first.".into());
    }

    let rows = |is_election| {
        let locks = report
            .locks
            .iter()
            .filter(move |lock| lock.is_election == is_election);
        locks.flat_map(|lock| rows(lock, send)).collect()
    };
    let locks = DataTable {
        title: "Locks".to_owned(),
        notes,
        columns: &["Lock", "Status", "Client", "Remaining TTL", "Lease"],
        rows: rows(false),
        empty:
            "No locks on keys that you may read. Locks acquired with etcdctl lock or an etcd client library appear here."
                .to_owned(),
    };

    let elections = DataTable {
        title: "Elections".to_owned(),
        columns: &["Election", "Status", "Client", "Remaining TTL", "Lease", "Value"],
        rows: rows(true),
        empty: "No elections on keys that you may read. Elections started with etcdctl elect or an etcd client library appear here."
            .to_owned(),
        ..DataTable::default()
    };
    vec![locks, elections]
}

fn rows(lock: &LockSummary, send: SendChange<LeaseId>) -> Vec<TableRow> {
    let prefix = [&lock.name.bytes()[..], b"/"].concat();
    let listing = KeysUrl::default().under(&prefix).href();
    let entries = lock.queue.iter().enumerate();
    entries
        .map(|(index, entry)| {
            let lease = entry.lease.as_ref();
            let unknown = || Cell::text("unknown");
            let mut cells = vec![
                Cell::Link(name(lock), listing.clone()),
                position(lock, index),
                lease.map_or_else(unknown, client),
                lease.map_or_else(unknown, |lease| {
                    remaining_ttl(lease).sorted_by(lease.remaining_ms as f64)
                }),
                Cell::Link(
                    entry.lease_id.to_string(),
                    lease_href(&entry.lease_id.to_string()),
                ),
            ];
            if lock.is_election {
                let masked = entry.is_masked.then(|| bytes::MASKED.to_owned());
                cells.push(Cell::Code(
                    masked.unwrap_or_else(|| bytes::escaped(&entry.value.bytes())),
                ));
            }

            TableRow {
                id: bytes::escaped(&entry.key.bytes()),
                cells,
                actions: release(lock, index, entry, send).into_iter().collect(),
            }
        })
        .collect()
}

/// Returns the lock's name, or `/` if the name is empty.
fn name(lock: &LockSummary) -> String {
    match &lock.name.bytes()[..] {
        [] => "/".to_owned(),
        name => bytes::escaped(name),
    }
}

/// Describes a queue entry: whether it holds the lock or is waiting, and its age.
fn position(lock: &LockSummary, index: usize) -> Cell {
    let age = lock
        .queue
        .get(index)
        .and_then(|entry| entry.age_s)
        .map(|age_s| format!("requested {} ago", format::duration(age_s * 1000)));
    let hidden = lock.queue_length.saturating_sub(lock.queue.len() as u64);
    let more = (hidden > 0 && index + 1 == lock.queue.len())
        .then(|| format!("{} more waiting", format::count(hidden)));
    let note = age.into_iter().chain(more).collect::<Vec<_>>().join(", ");
    let status = match (index, lock.is_election) {
        (0, false) => "Holder".to_owned(),
        (0, true) => "Leader".to_owned(),
        (position, _) => format!("Waiting (#{position})"),
    };
    Cell::Text(status, note)
}

/// Returns the action that removes a client from the queue by revoking its lease.
fn release(
    lock: &LockSummary,
    index: usize,
    entry: &LockEntry,
    send: SendChange<LeaseId>,
) -> Option<(&'static str, Confirmation)> {
    let lease = entry.lease.as_ref()?;
    let lock_name = name(lock);
    let (kind, holder) = if lock.is_election {
        ("election", "leader")
    } else {
        ("lock", "holder")
    };

    let client = client_name(lease).map_or_else(String::new, |client| format!(" ({client})"));
    let (label, title, effect) = if index == 0 {
        let next = lock.queue.get(1).map(|next| {
            let next = next
                .lease
                .as_ref()
                .and_then(client_name)
                .unwrap_or_else(|| "another client".to_owned());
            format!("The next {holder} is {next}.")
        });
        let effect = format!(
            "The {holder}{client} is not notified and may keep running until it detects that its lease is gone. {}",
            next.unwrap_or_else(|| "No clients are waiting.".to_owned())
        );

        ("Release", format!("Release {kind} {lock_name}?"), effect)
    } else {
        let effect = format!(
            "The waiting client{client} loses its position in the queue. It receives an error when its turn comes or \
             when it detects that its lease is gone."
        );
        let title = format!("Remove waiting client from {kind} {lock_name}?");
        ("Remove", title, effect)
    };

    let text = format!(
        "{effect} This revokes lease {}. {}",
        lease.id,
        describe_deleted_keys(lease)
    );
    Some((label, revoke(lease, title, text, label, send)))
}

#[cfg(test)]
mod tests {
    use kvorum_admin_api::{ByteString, ClientOrigin, LeaseRenewal, LeaseSummary};

    use super::*;
    use crate::components::dialogs::confirm::never_send;

    fn entry(lock: &str, lease: &str, user: &str) -> LockEntry {
        let key = ByteString::new(format!("{lock}/{lease}").as_bytes());
        LockEntry {
            key: key.clone(),
            age_s: Some(65),
            lease_id: lease.parse().expect("the ID is hexadecimal"),
            lease: Some(LeaseSummary {
                id: lease.parse().expect("the ID is hexadecimal"),
                key_count: 1,
                keys: vec![key],
                renewal: Some(LeaseRenewal {
                    client: ClientOrigin {
                        user: user.into(),
                        ..ClientOrigin::default()
                    },
                    ..LeaseRenewal::default()
                }),
                ..LeaseSummary::default()
            }),
            ..LockEntry::default()
        }
    }

    #[test]
    fn lists_holder_before_waiters() {
        let mut lock = LockSummary {
            name: ByteString::new(b"deploy"),
            is_election: false,
            queue_length: 9,
            queue: vec![entry("deploy", "1a", "ada"), entry("deploy", "2b", "eve")],
        };
        let report = LockReport {
            locks: vec![lock.clone()],
            ..LockReport::default()
        };
        let tables = tables(&report, never_send);
        assert_eq!((tables[0].rows.len(), tables[1].rows.len()), (2, 0));

        let [holder, waiter] = &tables[0].rows[..] else {
            panic!("expected two rows")
        };

        let text = |text: &str, note: &str| Cell::Text(text.into(), note.into());
        assert_eq!(holder.cells[1], text("Holder", "requested 1 min 5 s ago"));
        let waiting = text("Waiting (#1)", "requested 1 min 5 s ago, 7 more waiting");
        assert_eq!(waiter.cells[1], waiting);

        let (label, confirmation) = &holder.actions[0];
        assert_eq!(
            (*label, &*confirmation.title),
            ("Release", "Release lock deploy?")
        );

        for part in [
            "The holder (ada) is not notified",
            "The next holder is eve.",
            "This deletes the key deploy/1a.",
        ] {
            assert!(confirmation.text.contains(part), "{}", confirmation.text);
        }

        let (label, confirmation) = &waiter.actions[0];
        assert_eq!(*label, "Remove");
        assert!(
            confirmation
                .text
                .starts_with("The waiting client (eve) loses")
        );

        lock.queue[0].lease = None;
        let rows = |lock| rows(lock, never_send);
        assert!(rows(&lock)[0].actions.is_empty(), "the lease is unknown");
    }
}
