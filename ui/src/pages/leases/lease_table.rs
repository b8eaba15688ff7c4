//! Table of the leases, and the questions before their changes.

use kvorum_console_api::{LeaseReport, LeaseSummary, format};

use super::lease_href;
use crate::api;
use crate::components::{Cell, Confirmation, DataTable, TableRow, TablesFuture};
use crate::keys_url::KeysUrl;
use crate::text::bytes;
use crate::text::client_name::describe_client;

/// Requests the leases that end first, or the one with this id unless it is empty.
pub(super) fn ask(id: String) -> TablesFuture {
    Box::pin(async move {
        let report = api::leases(id.trim()).await?;
        Ok(vec![table(&report, !id.trim().is_empty())])
    })
}

fn table(report: &LeaseReport, is_search: bool) -> DataTable {
    let empty = if is_search {
        "No lease has this id. It may have ended, or have keys that you may not read."
    } else {
        "There is nothing to list. Clients get a lease for keys that are to vanish with them."
    };
    DataTable {
        title: "Leases".to_owned(),
        remarks: remarks(report, is_search),
        columns: &["Lease", "Time left", "Last renewed by", "Keys"],
        rows: report.leases.iter().map(row).collect(),
        empty: empty.to_owned(),
    }
}

fn remarks(report: &LeaseReport, is_search: bool) -> Vec<String> {
    let leases = format::plural(report.total, "lease", "leases");
    let mut remarks = vec![format!(
        "The cluster has {leases}{}.{}",
        match report.keys {
            0 => String::new(),
            keys => format!(" with {}", format::plural(keys, "key", "keys")),
        },
        match report.late {
            0 => String::new(),
            late => format!(
                " {} not renewed for more than half of the time.",
                format::plural(late, "lease was", "leases were")
            ),
        }
    )];

    let hidden = report.total.saturating_sub(report.leases.len() as u64);
    match (is_search, report.is_cut, hidden) {
        (true, ..) | (false, false, 0) => {}
        (false, true, _) => remarks.push(
            "Only the leases that end first are listed. Find the others by their id.".to_owned(),
        ),
        (false, false, hidden) => {
            let hidden = format::plural(hidden, "lease is", "leases are");
            remarks.push(format!(
                "{hidden} not listed, as you may not read their keys."
            ));
        }
    }

    remarks.extend(silent_members(&report.silent_members));
    remarks
}

/// Says why the client of a lease may be unknown.
pub(super) fn silent_members(names: &[String]) -> Option<String> {
    let names = names.join(", ");
    (!names.is_empty())
        .then(|| format!("Renewals through {names} are missing, as no answer came from there."))
}

fn row(lease: &LeaseSummary) -> TableRow {
    TableRow {
        id: lease.id.clone(),
        cells: vec![
            Cell::Link(lease.id.clone(), lease_href(&lease.id)),
            time_left(lease),
            client(lease),
            keys(lease),
        ],
        changes: vec![("Renew", renewal(lease)), ("Revoke", revocation(lease))],
    }
}

/// Says how long a lease lasts. It stands out if nobody renews it.
pub(super) fn time_left(lease: &LeaseSummary) -> Cell {
    let granted_ms = lease.granted_s.saturating_mul(1000);
    let left = format::duration(lease.left_ms);
    let granted = format::duration(granted_ms);
    if lease.is_late {
        let silent = format::duration(granted_ms.saturating_sub(lease.left_ms));
        return Cell::Warning(left, format!("of {granted}, not renewed for {silent}"));
    }
    Cell::Text(left, format!("of {granted}"))
}

/// Names the client that renewed a lease last.
pub(super) fn client(lease: &LeaseSummary) -> Cell {
    let Some(renewal) = &lease.renewal else {
        return Cell::Text("–".to_owned(), "no renewal is known".to_owned());
    };
    let (name, rest) = describe_client(&renewal.client);
    let age = format::duration(renewal.age_ms);
    let at = format!("at {}, {age} ago", renewal.member_name);
    let parts = [rest, at].into_iter().filter(|part| !part.is_empty());
    Cell::Text(name, parts.collect::<Vec<_>>().join(" · "))
}

/// Returns the name of the client that renews a lease, if it is known.
pub(super) fn client_name(lease: &LeaseSummary) -> Option<String> {
    let renewal = lease.renewal.as_ref();
    renewal.map(|renewal| describe_client(&renewal.client).0)
}

fn keys(lease: &LeaseSummary) -> Cell {
    let link = |key: &kvorum_console_api::ByteString| {
        let key = key.bytes();
        (bytes::escaped(&key), KeysUrl::default().open(&key).href())
    };
    let others = lease.key_count.saturating_sub(lease.keys.len() as u64);
    let remark = match (lease.key_count, others) {
        (0, _) => "none".to_owned(),
        (_, 0) => String::new(),
        (_, others) if lease.keys.is_empty() => format::plural(others, "key", "keys"),
        (_, others) => format!("and {} more", format::count(others)),
    };
    Cell::Links(lease.keys.iter().map(link).collect(), remark)
}

/// Says which keys vanish with a lease.
pub(super) fn deletion(lease: &LeaseSummary) -> String {
    let keys = lease.keys.iter().map(|key| bytes::escaped(&key.bytes()));
    let keys = keys.collect::<Vec<_>>().join(", ");
    let others = lease.key_count.saturating_sub(lease.keys.len() as u64);
    match (lease.key_count, others) {
        (0, _) => "No key is deleted.".to_owned(),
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

fn revocation(lease: &LeaseSummary) -> Confirmation {
    let effect = client_name(lease).map(|client| {
        format!(" The lease ends for {client}, which notices when it renews it the next time.")
    });
    let effect = effect.unwrap_or_default();
    let text = format!("{}{effect}", deletion(lease));

    revoke(
        lease,
        format!("Revoke the lease {}?", lease.id),
        text,
        "Revoke",
    )
}

/// Returns the question before a revocation.
pub(super) fn revoke(
    lease: &LeaseSummary,
    title: String,
    text: String,
    yes: &'static str,
) -> Confirmation {
    let id = lease.id.clone();
    let command = format!("etcdctl lease revoke {id}");
    Confirmation::new(title, text, (yes, command), move || {
        let revoked = api::revoke_lease(id.clone());
        async move { revoked.await.map(drop) }
    })
}

fn renewal(lease: &LeaseSummary) -> Confirmation {
    let id = lease.id.clone();
    let time = format::duration(lease.granted_s.saturating_mul(1000));
    Confirmation::new(
        format!("Renew the lease {id}?"),
        format!(
            "It lasts {time} from now on. This happens only once: afterwards, its client has to renew it again."
        ),
        ("Renew", format!("etcdctl lease keep-alive --once {id}")),
        move || {
            let renewed = api::renew_lease(id.clone());
            async move { renewed.await.map(drop) }
        },
    )
    .harmless()
}

#[cfg(test)]
mod tests {
    use kvorum_console_api::{ByteString, ClientOrigin, LeaseRenewal};

    use super::*;

    fn lease(left_s: u64, keys: &[&str], key_count: u64) -> LeaseSummary {
        LeaseSummary {
            id: "7a".into(),
            granted_s: 60,
            left_ms: left_s * 1000,
            is_late: left_s < 30,
            key_count,
            keys: keys
                .iter()
                .map(|key| ByteString::new(key.as_bytes()))
                .collect(),
            renewal: None,
        }
    }

    #[test]
    fn a_lease_that_nobody_renews_stands_out() {
        let mut late = lease(12, &["a/b"], 3);
        let text = |text: &str, remark: &str| Cell::Text(text.into(), remark.into());
        let warning = Cell::Warning("12 s".into(), "of 1 min, not renewed for 48 s".into());
        assert_eq!(time_left(&late), warning);
        assert_eq!(time_left(&lease(50, &[], 0)), text("50 s", "of 1 min"));
        assert_eq!(client(&late), text("–", "no renewal is known"));

        late.renewal = Some(LeaseRenewal {
            client: ClientOrigin {
                address: "10.0.0.7".into(),
                user: "billing".into(),
                user_agent: String::new(),
            },
            member_name: "a".into(),
            age_ms: 48_000,
        });
        assert_eq!(client(&late), text("billing", "10.0.0.7 · at a, 48 s ago"));

        let links = vec![("a/b".into(), "/keys?key=a/b".into())];
        assert_eq!(keys(&late), Cell::Links(links, "and 2 more".into()));
    }

    #[test]
    fn the_question_names_the_keys_that_vanish() {
        let question = revocation(&lease(50, &["a", "b"], 1002));
        assert_eq!(
            question.text,
            "This deletes 1,002 keys: a, b and 1,000 more."
        );
        assert_eq!(question.command, "etcdctl lease revoke 7a");
        assert_eq!(deletion(&lease(50, &["a"], 1)), "This deletes the key a.");
        assert_eq!(deletion(&lease(50, &[], 0)), "No key is deleted.");
        assert_eq!(deletion(&lease(50, &[], 1)), "This deletes 1 key.");
    }

    #[test]
    fn a_list_says_what_it_leaves_out() {
        let mut report = LeaseReport {
            total: 3,
            late: 1,
            keys: 2,
            leases: vec![lease(50, &[], 0)],
            is_cut: false,
            silent_members: Vec::new(),
        };
        let remarks = |report: &LeaseReport| remarks(report, false);
        assert_eq!(
            remarks(&report),
            [
                "The cluster has 3 leases with 2 keys. 1 lease was not renewed for more than half of the time.",
                "2 leases are not listed, as you may not read their keys."
            ]
        );

        report.is_cut = true;
        report.silent_members = vec!["b".into()];
        let remarks = remarks(&report);
        assert!(remarks[1].starts_with("Only the leases that end first"));

        assert!(
            remarks[2].starts_with("Renewals through b are missing"),
            "{remarks:?}"
        );
    }
}
