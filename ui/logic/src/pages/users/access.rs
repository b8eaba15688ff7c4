//! Result of an access check as a table.

use kvorum_admin_api::{AccessDecision, AccessResponse, ByteString, RolePermission};

use super::roles::access;
use crate::components::tables::data_tables::{Cell, DataTable, TableRow};
use crate::text::bytes;

/// Builds the result table, with one row each for read and write access.
pub fn describe(response: &AccessResponse) -> DataTable {
    let key = response.keys.key.bytes();
    let end = response.keys.range_end.as_ref();
    let keys = bytes::range(&key, end.map(ByteString::bytes).as_deref());
    let user = &response.user;
    let sentence = |verb: &str, decision: &AccessDecision| match decision {
        AccessDecision::Root => {
            format!("Allowed: {user} can {verb} {keys} (the root role grants full access).")
        }
        AccessDecision::Allowed(grants) => {
            format!(
                "Allowed: {user} can {verb} {keys} ({}).",
                describe_grants(grants)
            )
        }
        AccessDecision::Denied(near) => {
            let nearest = match &near[..] {
                [] => String::new(),
                _ => format!(" Closest match: {}.", describe_grants(near)),
            };
            format!("Denied: {user} cannot {verb} {keys} (no matching permission).{nearest}")
        }
    };

    let note = if response.is_enforced {
        "Applies to the console and to etcd API clients."
    } else {
        "Applies to the console and to certificates of the cluster CA. Authentication is disabled, so other etcd API \
         clients have full access."
    };

    DataTable {
        title: format!("Access of {user} to {keys}"),
        notes: vec![note.to_owned()],
        columns: &["Result"],
        rows: [("read", &response.read), ("write", &response.write)]
            .map(|(verb, decision)| TableRow {
                id: verb.to_owned(),
                cells: vec![Cell::text(sentence(verb, decision))],
                actions: Vec::new(),
            })
            .into(),
        empty: String::new(),
    }
}

fn describe_grants(permissions: &[RolePermission]) -> String {
    let name = |grant: &RolePermission| {
        let keys = &grant.permission.keys;
        let end = keys.range_end.as_ref().map(ByteString::bytes);
        let keys = bytes::range(&keys.key.bytes(), end.as_deref());
        format!(
            "role {} can {} {keys}",
            grant.role,
            access(grant.permission.access)
        )
    };
    permissions.iter().map(name).collect::<Vec<_>>().join("; ")
}

#[cfg(test)]
mod tests {
    use kvorum_admin_api::{GrantedAccess, KeyPermission, KeyRange};

    use super::*;

    #[test]
    fn result_names_granting_or_closest_role() {
        let permission = RolePermission {
            role: "app".into(),
            permission: KeyPermission {
                keys: KeyRange {
                    key: ByteString::new(b"app/"),
                    range_end: Some(ByteString::new(b"app0")),
                },
                access: GrantedAccess::Read,
            },
        };

        let response = AccessResponse {
            user: "ada".into(),
            keys: KeyRange {
                key: ByteString::new(b"app/x"),
                range_end: None,
            },
            read: AccessDecision::Allowed(vec![permission.clone()]),
            write: AccessDecision::Denied(vec![permission]),
            is_enforced: true,
        };
        let table = describe(&response);
        assert_eq!(table.title, "Access of ada to app/x");

        let sentences = |table: &DataTable| -> Vec<Cell> {
            table
                .rows
                .iter()
                .flat_map(|row| row.cells.clone())
                .collect()
        };
        assert_eq!(
            sentences(&table),
            [
                "Allowed: ada can read app/x (role app can read keys under app/).",
                "Denied: ada cannot write app/x (no matching permission). Closest match: \
                 role app can read keys under app/.",
            ]
            .map(Cell::text)
        );

        let denied = AccessResponse {
            write: AccessDecision::Denied(Vec::new()),
            read: AccessDecision::Root,
            ..response
        };
        assert_eq!(
            sentences(&describe(&denied)),
            [
                "Allowed: ada can read app/x (the root role grants full access).",
                "Denied: ada cannot write app/x (no matching permission).",
            ]
            .map(Cell::text)
        );
    }
}
