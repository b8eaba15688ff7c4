//! The list of everyone who can get in, and the credentials of one name.

use std::collections::BTreeMap;

use kvorum_admin_api::access_list::{
    AccessCredential, AccessEntry, AccessLevel, AccessList, CredentialKind, HolderKind,
};
use kvorum_admin_api::applications::ROLE_PREFIX;
use kvorum_admin_api::instances::describe_age;
use kvorum_admin_api::{DECLARED_ROLE_PREFIX, format};

use super::url::credentials_href;
use crate::components::dialogs::confirm::Confirmation;
use crate::components::tables::data_tables::{Cell, DataTable, TableRow};
use crate::pages::certificates::issued::{abbreviate, format_expiry};
use crate::text::bytes::escaped;
use crate::text::case::capitalize;

/// Values and labels of the choice of entries.
pub const GROUPS: [(&str, &str); 3] = [
    ("", "All"),
    ("administrators", "Administrators"),
    ("applications", "Applications"),
];

/// Labels and dialogs of a row's actions.
pub type Actions = Vec<(&'static str, Confirmation)>;

/// The browser's time.
#[derive(Clone, Copy)]
pub struct Clock {
    pub now_ms: u64,
    /// Returns the UTC offset at a given time.
    pub offset_ms: fn(u64) -> i64,
}

/// Builds the table of the entries in one of the [`GROUPS`].
pub fn everyone(
    list: &AccessList,
    group: &str,
    clock: Clock,
    actions: &dyn Fn(&AccessEntry) -> Actions,
) -> DataTable {
    let is_in_group = |entry: &&AccessEntry| match group {
        "administrators" => entry.level == AccessLevel::Administrator,
        "applications" => entry.kind == HolderKind::Application,
        _ => true,
    };

    let row = |entry: &AccessEntry| {
        let label = escaped(entry.label().as_bytes());
        let (id, name) = match (entry.kind, entry.credentials.first()) {
            (HolderKind::Host, Some(token)) => (format!("token {}", token.id), Cell::text(label)),
            (HolderKind::Host | HolderKind::Anonymous, _) => (label.clone(), Cell::text(label)),
            (HolderKind::User | HolderKind::Application, _) => (
                entry.name.clone(),
                Cell::Link(label, credentials_href(&entry.name)),
            ),
        };

        // The access lasts as long as any credential.
        let credentials = entry.credentials.iter();
        let last = credentials.max_by_key(|held| held.expires_unix_s.unwrap_or(i64::MAX));
        TableRow {
            id,
            cells: vec![
                name,
                access(entry),
                summarize_credentials(entry),
                last.map_or_else(|| Cell::text("–"), |held| expiry(held, clock)),
                last_use(entry.last_used_unix_s, clock),
            ],
            actions: actions(entry),
        }
    };

    DataTable {
        title: "Everyone".to_owned(),
        notes: list.notes(),
        columns: &["Name", "Access", "Credentials", "Expires", "Last use"],
        rows: list.entries.iter().filter(is_in_group).map(row).collect(),
        empty: "None.".to_owned(),
    }
}

/// Builds the table of the credentials of a user or an application.
pub fn credentials_of(
    list: &AccessList,
    name: &str,
    clock: Clock,
    actions: &dyn Fn(&AccessEntry, &AccessCredential) -> Actions,
) -> DataTable {
    let is_named = |entry: &&AccessEntry| {
        matches!(entry.kind, HolderKind::User | HolderKind::Application) && entry.name == name
    };

    let mut rows = Vec::new();
    for entry in list.entries.iter().filter(is_named) {
        for (index, held) in entry.credentials.iter().enumerate() {
            let rights = if held.is_administrator {
                "all rights"
            } else {
                ""
            };
            let (id, id_cell) = match held.id.as_str() {
                "" => (format!("{} {index}", held.kind.noun()), Cell::text("")),
                id => (
                    id.to_owned(),
                    Cell::Abbreviated(short_id(held), id.to_owned()),
                ),
            };

            rows.push(TableRow {
                id,
                cells: vec![
                    Cell::Text(capitalize(held.kind.noun()), rights.to_owned()),
                    id_cell,
                    Cell::Remark(false, capitalize(&held.describe_origin()), String::new()),
                    expiry(held, clock),
                    last_use(held.last_used_unix_s, clock),
                ],
                actions: actions(entry, held),
            });
        }
    }

    DataTable {
        title: format!("Credentials of {}", escaped(name.as_bytes())),
        notes: Vec::new(),
        columns: &["Type", "ID", "Origin", "Expires", "Last use"],
        rows,
        empty: "No credential gets in under this name.".to_owned(),
    }
}

fn access(entry: &AccessEntry) -> Cell {
    let keys = escaped(entry.describe_permissions().as_bytes());
    let is_shared = |role: &&str| {
        let owner = role.strip_prefix(ROLE_PREFIX);
        owner.or(role.strip_prefix(DECLARED_ROLE_PREFIX)) != Some(&entry.name)
    };
    let roles = entry.roles.iter().map(String::as_str).filter(is_shared);
    let roles = roles.map(|role| format!("role {}", escaped(role.as_bytes())));
    let roles = roles.collect::<Vec<_>>().join(", ");

    match entry.level {
        AccessLevel::Administrator => {
            Cell::Badge("good", "Administrator".to_owned(), String::new())
        }
        AccessLevel::Observer => Cell::Badge("neutral", "Observer".to_owned(), keys),
        AccessLevel::Keys if keys.is_empty() => Cell::Remark(false, "No keys".to_owned(), roles),
        AccessLevel::Keys => Cell::Remark(false, capitalize(&keys), roles),
    }
}

/// Describes a single credential, and counts several by their type.
fn summarize_credentials(entry: &AccessEntry) -> Cell {
    let mut counts = BTreeMap::<CredentialKind, u64>::new();
    for held in &entry.credentials {
        *counts.entry(held.kind).or_default() += 1;
    }
    let counted = counts.into_iter().map(|(kind, count)| match count {
        1 => kind.noun().to_owned(),
        count => format!("{} {}s", format::count(count), kind.noun()),
    });
    let counted = counted.collect::<Vec<_>>().join(", ");

    // Where a key is declared stays in sight, because the members' files may differ.
    let mut credentials = entry.credentials.iter();
    let declared = credentials.find(|held| held.kind == CredentialKind::DeclaredKey);
    let (text, origin) = match &entry.credentials[..] {
        [] if entry.is_revoked => ("revoked".to_owned(), None),
        [] => ("none".to_owned(), None),
        [only] => (format!("{counted} {}", short_id(only)), Some(only)),
        _ => (counted, declared),
    };

    let origin = origin.map(AccessCredential::describe_origin);
    Cell::Remark(false, capitalize(&text), origin.unwrap_or_default())
}

fn short_id(credential: &AccessCredential) -> String {
    abbreviate(credential.id.trim_start_matches("sha256:"))
}

fn expiry(credential: &AccessCredential, clock: Clock) -> Cell {
    let Some(unix_s) = credential.expires_unix_s else {
        return Cell::text(capitalize(credential.describe_open_end())).sorted_by(f64::MAX);
    };

    let unix_ms = unix_s.saturating_mul(1000);
    let left_ms = unix_ms.unsigned_abs().saturating_sub(clock.now_ms);
    let text = capitalize(&format_expiry(unix_ms, left_ms, clock.offset_ms));
    let note = if credential.is_renewable {
        "renewable"
    } else {
        ""
    };
    Cell::Text(text, note.to_owned()).sorted_by(unix_ms as f64)
}

fn last_use(unix_s: Option<i64>, clock: Clock) -> Cell {
    let Some(unix_ms) = unix_s.map(|unix_s| unix_s.saturating_mul(1000)) else {
        return Cell::text("Unknown").sorted_by(0.0);
    };

    let now_ms = clock.now_ms.cast_signed();
    let text = if now_ms.saturating_sub(unix_ms) < 60_000 {
        "Just now".to_owned()
    } else {
        format!("{} ago", describe_age(unix_ms, now_ms))
    };
    Cell::text(text).sorted_by(unix_ms as f64)
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLOCK: Clock = Clock {
        now_ms: 1_000_000_000,
        offset_ms: |_| 0,
    };

    fn credential(kind: CredentialKind, expires_unix_s: Option<i64>) -> AccessCredential {
        AccessCredential {
            kind,
            expires_unix_s,
            ..AccessCredential::default()
        }
    }

    fn lines(entries: Vec<AccessEntry>, group: &str) -> Vec<String> {
        fn text(cell: &Cell) -> String {
            match cell {
                Cell::Text(text, note)
                | Cell::Remark(_, text, note)
                | Cell::Badge(_, text, note) => format!("{text} {note}").trim().to_owned(),
                Cell::Link(text, _) => text.clone(),
                Cell::Quantity(_, cell) => text(cell),
                other => format!("{other:?}"),
            }
        }

        let list = AccessList {
            entries,
            ..AccessList::default()
        };
        let rows = everyone(&list, group, CLOCK, &|_| Vec::new()).rows;
        let line = |row: &TableRow| row.cells.iter().map(text).collect::<Vec<_>>().join(" | ");
        rows.iter().map(line).collect()
    }

    #[test]
    fn access_lasts_as_long_as_any_credential() {
        let link = credential(CredentialKind::LoginLink, Some(1_000_600));
        let mut bob = AccessEntry {
            name: "bob".into(),
            credentials: vec![link.clone(), link],
            ..AccessEntry::default()
        };
        assert_eq!(
            lines(vec![bob.clone()], ""),
            ["bob | No keys | 2 unused login links | In 10 min | Unknown"]
        );

        bob.credentials
            .push(credential(CredentialKind::Password, None));
        bob.last_used_unix_s = Some(1_000_000 - 7300);
        assert_eq!(
            lines(vec![bob], ""),
            ["bob | No keys | Password, 2 unused login links | Never | 2 h ago"]
        );
    }

    #[test]
    fn names_the_only_file_that_declares_a_key() {
        let key = AccessCredential {
            id: "sha256:0123456789abcdef".into(),
            hosts: vec!["kv3".into()],
            missing_hosts: vec!["kv1".into()],
            ..credential(CredentialKind::DeclaredKey, None)
        };
        let entries = vec![
            AccessEntry {
                name: "carol".into(),
                level: AccessLevel::Administrator,
                credentials: vec![key],
                ..AccessEntry::default()
            },
            AccessEntry::default(),
        ];
        assert_eq!(
            lines(entries, "administrators"),
            [
                "carol | Administrator | Key 0123456789ab… only in kvorum.toml on kv3 | With its section | Unknown"
            ]
        );
    }
}
