//! Tables of the locks and elections, and the questions before somebody is taken out of their queues.

use kvorum_console_api::{LockPlace, LockReport, LockSummary, format};

use super::lease_href;
use super::lease_table::{client, client_name, deletion, revoke, silent_members, time_left};
use crate::api;
use crate::components::{Cell, Confirmation, DataTable, TableRow, TablesFuture};
use crate::keys_url::KeysUrl;
use crate::text::bytes;

/// Requests the locks and elections.
pub(super) fn ask(_: String) -> TablesFuture {
    Box::pin(async { api::locks().await.map(|report| tables(&report)) })
}

fn tables(report: &LockReport) -> Vec<DataTable> {
    let mut remarks = Vec::from_iter(silent_members(&report.silent_members));
    if report.is_cut {
        remarks.push("There are more, of which those without a queue are left out first.".into());
    }

    let rows = |is_election| {
        let locks = report.locks.iter();
        let locks = locks.filter(move |lock| lock.is_election == is_election);
        locks.flat_map(rows).collect()
    };
    let locks = DataTable {
        title: "Locks".to_owned(),
        remarks,
        columns: &["Lock", "Place", "Client", "Time left", "Lease"],
        rows: rows(false),
        empty:
            "Nobody holds a lock. Locks of etcdctl lock and of etcd's client libraries appear here."
                .to_owned(),
    };

    let elections = DataTable {
        title: "Elections".to_owned(),
        columns: &["Election", "Place", "Client", "Time left", "Lease", "Value"],
        rows: rows(true),
        empty: "There is no election. Those of etcdctl elect and of etcd's client libraries appear here."
            .to_owned(),
        ..DataTable::default()
    };
    vec![locks, elections]
}

fn rows(lock: &LockSummary) -> Vec<TableRow> {
    let prefix = [&lock.name.bytes()[..], b"/"].concat();
    let listing = KeysUrl::default().under(&prefix).href();
    let places = lock.places.iter().enumerate();
    places
        .map(|(index, place)| {
            let lease = place.lease.as_ref();
            let unknown = || Cell::text("unknown");
            let mut cells = vec![
                Cell::Link(name(lock), listing.clone()),
                position(lock, index),
                lease.map_or_else(unknown, client),
                lease.map_or_else(unknown, time_left),
                Cell::Link(place.lease_id.clone(), lease_href(&place.lease_id)),
            ];
            if lock.is_election {
                cells.push(Cell::Code(bytes::escaped(&place.value.bytes())));
            }

            TableRow {
                id: bytes::escaped(&place.key.bytes()),
                cells,
                changes: release(lock, index, place).into_iter().collect(),
            }
        })
        .collect()
}

/// Returns the name of a lock; one without a name has only the slash of its keys.
fn name(lock: &LockSummary) -> String {
    match &lock.name.bytes()[..] {
        [] => "/".to_owned(),
        name => bytes::escaped(name),
    }
}

/// Says who holds a lock, who waits for it, and since when the place is taken.
fn position(lock: &LockSummary, index: usize) -> Cell {
    let age = lock.places.get(index).and_then(|place| place.age_s);
    let age = age.map(|age_s| format!("asked {} ago", format::duration(age_s * 1000)));
    let hidden = lock.place_count.saturating_sub(lock.places.len() as u64);
    let more = (hidden > 0 && index + 1 == lock.places.len())
        .then(|| format!("{} more wait", format::count(hidden)));
    let remark = age.into_iter().chain(more).collect::<Vec<_>>().join(", ");
    let place = match (index, lock.is_election) {
        (0, false) => "holds it".to_owned(),
        (0, true) => "leads".to_owned(),
        (place, _) => format!("waits, place {place}"),
    };
    Cell::Text(place, remark)
}

/// Returns the change that takes a client out of the queue, with the question that says what it does to it.
fn release(
    lock: &LockSummary,
    index: usize,
    place: &LockPlace,
) -> Option<(&'static str, Confirmation)> {
    let lease = place.lease.as_ref()?;
    let (lock_name, kind, holder) = if lock.is_election {
        (name(lock), "election", "leader")
    } else {
        (name(lock), "lock", "holder")
    };

    let client = client_name(lease).map_or_else(String::new, |client| format!(" ({client})"));
    let (label, title, effect) = if index == 0 {
        let next = lock.places.get(1).map(|next| {
            let next = next.lease.as_ref().and_then(client_name);
            let next = next.unwrap_or_else(|| "another client".to_owned());
            format!("The next {holder} is {next}.")
        });
        let effect = format!(
            "The {holder}{client} is not asked. Until it notices that its lease has ended, it may go on as if nothing had \
             happened. {}",
            next.unwrap_or_else(|| "Nobody waits to follow.".to_owned())
        );

        (
            "Release",
            format!("Release the {kind} {lock_name}?"),
            effect,
        )
    } else {
        let effect = format!(
            "The waiting client{client} loses its place. It gets an error when its turn would have come, or as soon as it \
             notices that its lease has ended."
        );
        let title = format!("Remove a waiting client from the {kind} {lock_name}?");
        ("Remove", title, effect)
    };

    let text = format!(
        "{effect} This revokes the lease {}. {}",
        lease.id,
        deletion(lease)
    );
    Some((label, revoke(lease, title, text, label)))
}

#[cfg(test)]
mod tests {
    use kvorum_console_api::{ByteString, ClientOrigin, LeaseRenewal, LeaseSummary};

    use super::*;

    fn place(lock: &str, lease: &str, user: &str) -> LockPlace {
        let key = ByteString::new(format!("{lock}/{lease}").as_bytes());
        LockPlace {
            key: key.clone(),
            age_s: Some(65),
            lease_id: lease.into(),
            lease: Some(LeaseSummary {
                id: lease.into(),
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
            ..LockPlace::default()
        }
    }

    #[test]
    fn a_lock_shows_its_holder_first_and_who_comes_next() {
        let mut lock = LockSummary {
            name: ByteString::new(b"deploy"),
            is_election: false,
            place_count: 9,
            places: vec![place("deploy", "1a", "ada"), place("deploy", "2b", "eve")],
        };
        let report = LockReport {
            locks: vec![lock.clone()],
            ..LockReport::default()
        };
        let tables = tables(&report);
        assert_eq!((tables[0].rows.len(), tables[1].rows.len()), (2, 0));

        let [holder, waiter] = &tables[0].rows[..] else {
            panic!("two places")
        };

        let text = |text: &str, remark: &str| Cell::Text(text.into(), remark.into());
        assert_eq!(holder.cells[1], text("holds it", "asked 1 min 5 s ago"));
        let waits = text("waits, place 1", "asked 1 min 5 s ago, 7 more wait");
        assert_eq!(waiter.cells[1], waits);

        let (label, question) = &holder.changes[0];
        assert_eq!(
            (*label, &*question.title),
            ("Release", "Release the lock deploy?")
        );

        for part in [
            "The holder (ada) is not asked.",
            "The next holder is eve.",
            "This deletes the key deploy/1a.",
        ] {
            assert!(question.text.contains(part), "{}", question.text);
        }

        let (label, question) = &waiter.changes[0];
        assert_eq!(*label, "Remove");
        assert!(question.text.starts_with("The waiting client (eve) loses"));

        lock.places[0].lease = None;
        assert!(rows(&lock)[0].changes.is_empty(), "the lease is unknown");
    }
}
