//! Cells and notes of the lease table, and the confirmation for revoking a lease.

use kvorum_admin_api::{LeaseId, LeaseReport, LeaseSummary, format};

use crate::components::dialogs::confirm::{Confirmation, SendChange};
use crate::components::tables::data_tables::Cell;
use crate::keys_url::KeysUrl;
use crate::text::bytes;
use crate::text::client_name::describe_client;

/// Returns the notes above the table: the totals, and why leases are omitted.
pub fn notes(report: &LeaseReport, is_search: bool) -> Vec<String> {
    let leases = format::plural(report.total, "lease", "leases");
    let keys = match report.keys {
        0 => String::new(),
        keys => format!(" with {}", format::plural(keys, "key", "keys")),
    };
    let overdue = match report.overdue {
        0 => String::new(),
        overdue => format!(
            " {} not renewed for over half the TTL.",
            format::plural(overdue, "lease", "leases")
        ),
    };
    let mut notes = vec![format!("The cluster has {leases}{keys}.{overdue}")];

    let hidden = report.total.saturating_sub(report.leases.len() as u64);
    match (is_search, report.is_truncated, hidden) {
        (true, ..) | (false, false, 0) => {}
        (false, true, _) => notes.push(
            "Showing only the leases that expire soonest. To find another, type its ID and press Enter.".to_owned(),
        ),
        (false, false, hidden) => {
            let hidden = format::plural(hidden, "lease is", "leases are");
            notes.push(format!(
                "{hidden} hidden because you cannot read the attached keys."
            ));
        }
    }

    notes.extend(unreachable_note(&report.unreachable_members));
    notes
}

/// Explains that a lease's client may be unknown because some members did not respond.
pub(super) fn unreachable_note(names: &[String]) -> Option<String> {
    let names = names.join(", ");
    (!names.is_empty()).then(|| format!("Renewal data is incomplete: no response from {names}."))
}

/// Returns the remaining TTL, highlighted if renewal is overdue.
pub fn remaining_ttl(lease: &LeaseSummary) -> Cell {
    let granted_ms = lease.ttl_s.saturating_mul(1000);
    let left = format::duration(lease.remaining_ms);
    let granted = format::duration(granted_ms);
    if lease.is_overdue {
        let since_renewal = format::duration(granted_ms.saturating_sub(lease.remaining_ms));
        return Cell::Warning(
            left,
            format!("of {granted}, not renewed for {since_renewal}"),
        );
    }
    Cell::Text(left, format!("of {granted}"))
}

/// Returns the client that last renewed the lease.
pub fn client(lease: &LeaseSummary) -> Cell {
    let Some(renewal) = &lease.renewal else {
        return Cell::Text("–".to_owned(), "no renewal recorded".to_owned());
    };
    let (name, rest) = if renewal.is_client_hidden {
        ("another user's client".to_owned(), String::new())
    } else {
        describe_client(&renewal.client)
    };
    let age = format::duration(renewal.age_ms);
    let at = format!("via {}, {age} ago", renewal.member_name);
    let parts = [rest, at].into_iter().filter(|part| !part.is_empty());
    Cell::Text(name, parts.collect::<Vec<_>>().join(" · "))
}

/// Returns the name of the client that last renewed the lease, if known.
pub(super) fn client_name(lease: &LeaseSummary) -> Option<String> {
    let renewal = lease
        .renewal
        .as_ref()
        .filter(|renewal| !renewal.is_client_hidden);
    renewal.map(|renewal| describe_client(&renewal.client).0)
}

/// Returns links to the attached keys.
pub fn keys(lease: &LeaseSummary) -> Cell {
    let link = |key: &kvorum_admin_api::ByteString| {
        let key = key.bytes();
        (bytes::escaped(&key), KeysUrl::default().open(&key).href())
    };
    let others = lease.key_count.saturating_sub(lease.keys.len() as u64);
    let note = match (lease.key_count, others) {
        (0, _) => "none".to_owned(),
        (_, 0) => String::new(),
        (_, others) if lease.keys.is_empty() => format::plural(others, "key", "keys"),
        (_, others) => format!("and {} more", format::count(others)),
    };
    Cell::Links(lease.keys.iter().map(link).collect(), note)
}

/// Describes the keys that are deleted with the lease.
pub(super) fn describe_deleted_keys(lease: &LeaseSummary) -> String {
    let keys = lease
        .keys
        .iter()
        .map(|key| bytes::escaped(&key.bytes()))
        .collect::<Vec<_>>()
        .join(", ");
    let others = lease.key_count.saturating_sub(lease.keys.len() as u64);
    match (lease.key_count, others) {
        (0, _) => "No keys will be deleted.".to_owned(),
        (1, 0) => format!("This deletes the key {keys}."),
        (count, 0) => format!("This deletes {count} keys: {keys}."),
        (count, _) if keys.is_empty() => {
            format!("This deletes {}.", format::plural(count, "key", "keys"))
        }
        (count, others) => format!(
            "This deletes {} keys: {keys} and {} more.",
            format::count(count),
            format::count(others)
        ),
    }
}

/// Builds the confirmation for the lease table's Revoke action.
pub fn confirm_revoke(lease: &LeaseSummary, send: SendChange<LeaseId>) -> Confirmation {
    let effect = client_name(lease)
        .map(|client| format!(" Client {client} will notice at its next keep-alive."))
        .unwrap_or_default();
    let text = format!("{}{effect}", describe_deleted_keys(lease));

    revoke(
        lease,
        format!("Revoke lease {}?", lease.id),
        text,
        "Revoke",
        send,
    )
}

/// Builds a confirmation that revokes the lease.
pub(super) fn revoke(
    lease: &LeaseSummary,
    title: String,
    text: String,
    confirm_label: &'static str,
    send: SendChange<LeaseId>,
) -> Confirmation {
    let id = lease.id;
    let command = format!("etcdctl lease revoke {id}");
    Confirmation::new(title, text, confirm_label, command, move || send(id)).writing(&lease.keys)
}

#[cfg(test)]
mod tests {
    use kvorum_admin_api::{ByteString, ClientOrigin, LeaseRenewal};

    use super::*;
    use crate::components::dialogs::confirm::never_send;

    fn lease(left_s: u64, keys: &[&str], key_count: u64) -> LeaseSummary {
        LeaseSummary {
            id: "7a".parse().expect("the ID is hexadecimal"),
            ttl_s: 60,
            remaining_ms: left_s * 1000,
            is_overdue: left_s < 30,
            key_count,
            keys: keys
                .iter()
                .map(|key| ByteString::new(key.as_bytes()))
                .collect(),
            renewal: None,
        }
    }

    #[test]
    fn highlights_overdue_lease() {
        let mut overdue = lease(12, &["a/b"], 3);
        let text = |text: &str, note: &str| Cell::Text(text.into(), note.into());
        let warning = Cell::Warning("12 s".into(), "of 1 min, not renewed for 48 s".into());
        assert_eq!(remaining_ttl(&overdue), warning);
        assert_eq!(remaining_ttl(&lease(50, &[], 0)), text("50 s", "of 1 min"));
        assert_eq!(client(&overdue), text("–", "no renewal recorded"));

        overdue.renewal = Some(LeaseRenewal {
            client: ClientOrigin {
                address: "10.0.0.7".into(),
                user: "billing".into(),
                user_agent: String::new(),
            },
            is_client_hidden: false,
            member_name: "a".into(),
            age_ms: 48_000,
        });
        assert_eq!(
            client(&overdue),
            text("billing", "10.0.0.7 · via a, 48 s ago")
        );

        let hidden = LeaseSummary {
            renewal: overdue.renewal.clone().map(|renewal| LeaseRenewal {
                is_client_hidden: true,
                ..renewal
            }),
            ..overdue.clone()
        };
        assert_eq!(
            client(&hidden),
            text("another user's client", "via a, 48 s ago")
        );

        let links = vec![("a/b".into(), "/keys?key=a/b".into())];
        assert_eq!(keys(&overdue), Cell::Links(links, "and 2 more".into()));
    }

    #[test]
    fn confirmation_lists_deleted_keys() {
        let confirmation = confirm_revoke(&lease(50, &["a", "b"], 1002), never_send);
        assert_eq!(
            confirmation.text,
            "This deletes 1,002 keys: a, b and 1,000 more."
        );
        assert_eq!(
            confirmation.command,
            "etcdctl lease revoke 000000000000007a"
        );
        assert_eq!(
            describe_deleted_keys(&lease(50, &["a"], 1)),
            "This deletes the key a."
        );
        assert_eq!(
            describe_deleted_keys(&lease(50, &[], 0)),
            "No keys will be deleted."
        );
        assert_eq!(
            describe_deleted_keys(&lease(50, &[], 1)),
            "This deletes 1 key."
        );
    }

    #[test]
    fn notes_omitted_leases() {
        let mut report = LeaseReport {
            total: 3,
            overdue: 1,
            keys: 2,
            leases: vec![lease(50, &[], 0)],
            is_truncated: false,
            unreachable_members: Vec::new(),
        };
        let notes = |report: &LeaseReport| notes(report, false);
        assert_eq!(
            notes(&report),
            [
                "The cluster has 3 leases with 2 keys. 1 lease not renewed for over half the TTL.",
                "2 leases are hidden because you cannot read the attached keys."
            ]
        );

        report.is_truncated = true;
        report.unreachable_members = vec!["b".into()];
        let notes = notes(&report);
        assert!(notes[1].starts_with("Showing only the leases that expire soonest"));

        assert!(
            notes[2].starts_with("Renewal data is incomplete: no response from b"),
            "{notes:?}"
        );
    }
}
