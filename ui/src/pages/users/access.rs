//! Access check: whether a user can read or write a key or prefix, and which role grants it.

use kvorum_admin_api::{
    AccessDecision, AccessResponse, ByteString, RolePermission, UsersResponse, endpoints,
};
use leptos::ev::SubmitEvent;
use leptos::prelude::*;
use leptos_router::NavigateOptions;
use leptos_router::hooks::use_navigate;

use super::roles::access;
use super::url::{ACCESS_HREF, AccessCheck};
use crate::api;
use crate::components::{
    Cell, ConfirmContext, DataTable, DataTables, Field, TableRow, TablesFuture,
};
use crate::query::use_query;
use crate::text::bytes;

const REFRESH_MS: u32 = 60_000;

/// Access check form and its result.
#[component]
pub(super) fn AccessCard(
    store: Memo<Option<UsersResponse>>,
    refresh: RwSignal<u32>,
    confirm: ConfirmContext,
) -> impl IntoView {
    let url = use_query();
    let check = Memo::new(move |_| url.with(|url| AccessCheck::parse(|name| url.get(name))));
    let query = Memo::new(move |_| check.get().map(|check| check.query()).unwrap_or_default());
    let has_check = Memo::new(move |_| check.with(Option::is_some));
    let result = move || {
        has_check.get().then(|| {
            view! { <DataTables params=query fetch=fetch_access refresh_ms=REFRESH_MS refresh confirm/> }
        })
    };

    view! {
        <section class="card table-card">
            <header><h2>"Check access"</h2></header>
            <CheckForm check store/>
        </section>
        {result}
    }
    .into_any()
}

#[component]
fn CheckForm(
    check: Memo<Option<AccessCheck>>,
    store: Memo<Option<UsersResponse>>,
) -> impl IntoView {
    let user = RwSignal::new(String::new());
    let name = RwSignal::new(String::new());
    let is_prefix = RwSignal::new(false);
    Effect::new(move || {
        if let Some(check) = check.get() {
            user.set(check.user);
            name.set(check.name);
            is_prefix.set(check.is_prefix);
        }
    });

    let navigate = use_navigate();
    let submit = move |event: SubmitEvent| {
        event.prevent_default();
        let name = name.get_untracked();
        let check = AccessCheck {
            user: user.get_untracked(),
            // Keys cannot be empty, so an empty name is always a prefix.
            is_prefix: is_prefix.get_untracked() || name.is_empty(),
            name,
        };
        navigate(
            &format!("{ACCESS_HREF}&{}", check.query()),
            NavigateOptions::default(),
        );
    };

    let option = move |name: String| {
        let value = name.clone();
        view! { <option value=name.clone() prop:selected=move || user.with(|user| *user == value)>{name.clone()}</option> }
    };
    let options = move || {
        let users = store.get().into_iter().flat_map(|store| store.users);
        users.map(|user| option(user.name)).collect_view()
    };

    view! {
        <form class="inline-form" on:submit=submit>
            <div class="field">
                <label for="may-user">"User"</label>
                <select id="may-user" required on:change=move |event| user.set(event_target_value(&event))>
                    <option value="">"Select a user"</option>
                    {options}
                </select>
            </div>
            <Field id="may-name" label="Key or prefix (empty for all keys)" value=name autocomplete="off" optional=true persist=true/>
            <label class="option">
                <input
                    type="checkbox"
                    prop:checked=is_prefix
                    on:change=move |event| is_prefix.set(event_target_checked(&event))
                />
                "Match as prefix"
            </label>
            <button class="primary" type="submit">"Check"</button>
        </form>
    }
    .into_any()
}

fn fetch_access(query: String) -> TablesFuture {
    Box::pin(async move {
        Ok(vec![describe(
            &api::get_filtered(endpoints::ExplainAccess, &query).await?,
        )])
    })
}

/// Builds the result table, with one row each for read and write access.
fn describe(response: &AccessResponse) -> DataTable {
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
