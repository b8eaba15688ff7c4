//! Leases page: the cluster's leases with their keys and clients, and the locks and elections built on them.

mod lease_table;
mod lock_tables;

use leptos::ev::SubmitEvent;
use leptos::html::Input;
use leptos::prelude::*;
use leptos_router::NavigateOptions;
use leptos_router::hooks::use_navigate;

use crate::api::{self, ApiError};
use crate::auth::use_auth;
use crate::components::change_form::{ChangeForm, FieldKind, FormField};
use crate::components::{
    ChangeFuture, ConfirmContext, ConfirmDialog, DataTables, LinkTab, LinkTabs,
};
use crate::keys_url::escape;
use crate::query::use_query;
use crate::shortcuts::SEARCH_ID;

const LEASES_REFRESH_MS: u32 = 2000;
/// Longer, because finding locks requires a scan of all keys.
const LOCKS_REFRESH_MS: u32 = 5000;
const HREF: &str = "/leases";
const LOCKS_HREF: &str = "/leases?view=locks";

/// Returns the page URL for a single lease, or for all leases if `id` is empty.
fn lease_href(id: &str) -> String {
    match id.trim() {
        "" => HREF.to_owned(),
        id => format!("{HREF}?id={}", escape(id)),
    }
}

#[component]
pub(crate) fn LeasesPage() -> impl IntoView {
    let query = use_query();
    let parameter = move |name: &str| query.with(|query| query.get(name).unwrap_or_default());
    let is_locks = Memo::new(move |_| parameter("view") == "locks");
    let id = Memo::new(move |_| parameter("id"));
    let refresh = RwSignal::new(0);
    let confirm = ConfirmContext::provide();
    let body = move || {
        if is_locks.get() {
            let params = Memo::new(|_| String::new());
            view! { <DataTables params fetch=lock_tables::fetch refresh_ms=LOCKS_REFRESH_MS refresh confirm/> }
                .into_any()
        } else {
            view! {
                <div class="toolbar"><IdBox id/></div>
                <DataTables params=id fetch=lease_table::fetch refresh_ms=LEASES_REFRESH_MS refresh confirm/>
                <GrantForm refresh/>
            }
            .into_any()
        }
    };

    view! {
        <div class="page leases">
            <header class="head">
                <h1 tabindex="-1">"Leases and locks"</h1>
                <span class="muted small">"Cluster-wide"</span>
                <span class="spacer"></span>
                <LinkTabs label="View" choices=choices(is_locks)/>
            </header>
            {body}
            <ConfirmDialog confirm refresh/>
        </div>
    }
    .into_any()
}

fn choices(is_locks: Memo<bool>) -> Memo<Vec<LinkTab>> {
    Memo::new(move |_| {
        let choice = |label, href: &str, shows_locks| LinkTab {
            label,
            href: href.to_owned(),
            selected: is_locks.get() == shows_locks,
        };
        vec![
            choice("Leases", HREF, false),
            choice("Locks", LOCKS_HREF, true),
        ]
    })
}

/// Input for looking up a lease by ID.
#[component]
fn IdBox(id: Memo<String>) -> impl IntoView {
    let input = NodeRef::<Input>::new();
    let navigate = use_navigate();
    let submit = move |event: SubmitEvent| {
        event.prevent_default();
        let text = input.get_untracked().map(|input| input.value());
        let href = lease_href(&text.unwrap_or_default());
        navigate(&href, NavigateOptions::default());
    };
    view! {
        <form class="prefix" role="search" on:submit=submit>
            <label for=SEARCH_ID>"Lease ID"</label>
            <input
                id=SEARCH_ID
                node_ref=input
                type="text"
                prop:value=id
                placeholder="all leases"
                autocomplete="off"
                spellcheck="false"
            />
            <kbd aria-hidden="true">"/"</kbd>
        </form>
    }
    .into_any()
}

/// Form for granting a lease, shown to signed-in users.
#[component]
fn GrantForm(refresh: RwSignal<u32>) -> impl IntoView {
    let current_user = use_auth().current_user();
    let can_grant = Memo::new(move |_| current_user.with(Option::is_some));
    let field = |id, label, hint, kind| FormField {
        id,
        label,
        hint,
        kind,
    };

    move || {
        let fields = vec![
            field(
                "lease-ttl",
                "TTL (seconds)",
                "The lease expires after this time unless it is renewed.",
                FieldKind::Text,
            ),
            field(
                "lease-id",
                "ID",
                "Up to 16 hex digits. Leave empty to generate one.",
                FieldKind::Optional,
            ),
        ];
        can_grant.get().then(|| {
            view! {
                <section class="card" aria-label="New lease">
                    <ChangeForm
                        summary="Grant lease"
                        fields
                        submit_label="Grant"
                        command=grant_command
                        run=grant
                        refresh
                    />
                </section>
            }
        })
    }
}

/// Returns the equivalent etcdctl command. There is none for a custom ID, which etcdctl does not support.
fn grant_command(values: &[String]) -> String {
    match values {
        [ttl, id] if id.trim().is_empty() && ttl.trim().parse::<u32>().is_ok() => {
            format!("etcdctl lease grant {}", ttl.trim())
        }
        _ => String::new(),
    }
}

fn grant(values: Vec<String>) -> ChangeFuture {
    Box::pin(async move {
        let [ttl, id] = <[String; 2]>::try_from(values).unwrap_or_default();
        let ttl_s = ttl.trim().parse().map_err(|_| ApiError {
            code: None,
            message: "the TTL must be a whole number of seconds".to_owned(),
            request_id: None,
        })?;
        api::grant_lease(ttl_s, id).await.map(drop)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shows_command_only_when_equivalent() {
        let command = |ttl: &str, id: &str| grant_command(&[ttl.to_owned(), id.to_owned()]);
        assert_eq!(command(" 60 ", ""), "etcdctl lease grant 60");
        assert_eq!(command("60", "7a1b"), "");
        assert_eq!(command("60; reboot", ""), "");
        assert_eq!(lease_href(" 7a "), "/leases?id=7a");
        assert_eq!(lease_href(" "), "/leases");
    }
}
