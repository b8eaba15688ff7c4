//! Leases page: the leases of the cluster with their keys and clients, and the locks and elections made with them.

mod lease_table;
mod lock_tables;

use leptos::ev::SubmitEvent;
use leptos::html::Input;
use leptos::prelude::*;
use leptos_router::NavigateOptions;
use leptos_router::hooks::use_navigate;

use crate::api::{self, ApiError};
use crate::auth::use_auth;
use crate::components::{
    ChangeForm, ChangeFuture, ConfirmContext, ConfirmDialog, DataTables, FieldKind, FormField,
    LinkTab, LinkTabs,
};
use crate::keys_url::escape;
use crate::query::use_query;
use crate::shortcuts::SEARCH_ID;

/// Intervals of the requests, milliseconds. Locks are found by visiting all keys.
const LEASES_MS: u32 = 2000;
const LOCKS_MS: u32 = 5000;
const HREF: &str = "/leases";
const LOCKS_HREF: &str = "/leases?view=locks";

/// Returns the address of the page with a single lease, or with all if the id is empty.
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
    let again = RwSignal::new(0);
    let asking = ConfirmContext::provide();
    let body = move || {
        if is_locks.get() {
            let question = Memo::new(|_| String::new());
            view! { <DataTables question ask=lock_tables::ask refresh_ms=LOCKS_MS again asking/> }
                .into_any()
        } else {
            view! {
                <div class="toolbar"><IdBox id/></div>
                <DataTables question=id ask=lease_table::ask refresh_ms=LEASES_MS again asking/>
                <GrantForm again/>
            }
            .into_any()
        }
    };

    view! {
        <div class="page leases">
            <header class="head">
                <h1 tabindex="-1">"Leases and locks"</h1>
                <span class="quiet small">"of the whole cluster"</span>
                <span class="spring"></span>
                <LinkTabs label="View" choices=choices(is_locks)/>
            </header>
            {body}
            <ConfirmDialog asking again/>
        </div>
    }
    .into_any()
}

fn choices(is_locks: Memo<bool>) -> Memo<Vec<LinkTab>> {
    Memo::new(move |_| {
        let choice = |label, href: &str, of_locks| LinkTab {
            label,
            href: href.to_owned(),
            chosen: is_locks.get() == of_locks,
        };
        vec![
            choice("Leases", HREF, false),
            choice("Locks", LOCKS_HREF, true),
        ]
    })
}

/// Field for the id of a single lease.
#[component]
fn IdBox(id: Memo<String>) -> impl IntoView {
    let input = NodeRef::<Input>::new();
    let navigate = use_navigate();
    let submit = move |event: SubmitEvent| {
        event.prevent_default();
        let typed = input.get_untracked().map(|input| input.value());
        let href = lease_href(&typed.unwrap_or_default());
        navigate(&href, NavigateOptions::default());
    };
    view! {
        <form class="prefix" role="search" on:submit=submit>
            <label for=SEARCH_ID>"Lease id"</label>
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

/// Form for a new lease, if there is a login.
#[component]
fn GrantForm(again: RwSignal<u32>) -> impl IntoView {
    let who = use_auth().who();
    let may_grant = Memo::new(move |_| who.with(Option::is_some));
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
                "Time, in seconds",
                "The lease ends after this time unless a client renews it.",
                FieldKind::Text,
            ),
            field(
                "lease-id",
                "Id",
                "Up to 16 hexadecimal digits. Leave it empty, and the member chooses one.",
                FieldKind::Optional,
            ),
        ];
        may_grant.get().then(|| {
            view! {
                <section class="card" aria-label="New lease">
                    <ChangeForm summary="Grant a lease" fields yes="Grant" command=grant_command run=grant again/>
                </section>
            }
        })
    }
}

/// Returns the command that grants the same lease. etcdctl cannot choose the id.
fn grant_command(typed: &[String]) -> String {
    match typed {
        [ttl, id] if id.trim().is_empty() && ttl.trim().parse::<u32>().is_ok() => {
            format!("etcdctl lease grant {}", ttl.trim())
        }
        _ => String::new(),
    }
}

fn grant(typed: Vec<String>) -> ChangeFuture {
    Box::pin(async move {
        let [ttl, id] = <[String; 2]>::try_from(typed).unwrap_or_default();
        let ttl_s = ttl.trim().parse().map_err(|_| ApiError {
            code: None,
            message: "the time must be a whole number of seconds".to_owned(),
            request_id: None,
        })?;
        api::grant_lease(ttl_s, id).await.map(drop)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_is_shown_only_if_it_grants_the_same_lease() {
        let command = |ttl: &str, id: &str| grant_command(&[ttl.to_owned(), id.to_owned()]);
        assert_eq!(command(" 60 ", ""), "etcdctl lease grant 60");
        assert_eq!(command("60", "7a1b"), "");
        assert_eq!(command("60; reboot", ""), "");
        assert_eq!(lease_href(" 7a "), "/leases?id=7a");
        assert_eq!(lease_href(" "), "/leases");
    }
}
