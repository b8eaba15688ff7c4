//! Users page: users, roles, permissions, and an access check.

mod access;
mod passwords;
mod tables;

use kvorum_admin_api::{UserChange, endpoints};
use kvorum_ui_logic::components::dialogs::confirm::ChangeFuture;
use kvorum_ui_logic::pages::users::url::{self, USERS_HREF};
use kvorum_ui_logic::pages::users::{changes, forms, new_user};
use leptos::prelude::*;

use crate::api;
use crate::async_value::use_async_value;
use crate::auth::use_auth;
use crate::components::{ConfirmContext, ConfirmDialog, DataTables, PageHeader, PrimaryLink};
use crate::query::use_query;
use crate::shortcuts::EscapeTarget;
use access::AccessCard;
use passwords::PASSWORDS;

const REFRESH_MS: u32 = 10_000;

#[component]
pub(crate) fn UsersPage() -> impl IntoView {
    let query = use_query();
    // The role whose permissions are shown in place of the lists.
    let role = Memo::new(move |_| {
        query
            .with(|query| query.get("role"))
            .filter(|role| !role.is_empty())
    });
    let refresh = RwSignal::new(0);
    close_on_esc(role);

    let names = use_async_value(Memo::new(|_| ()), refresh, |()| {
        api::get(endpoints::ListUsers)
    });
    let store = Memo::new(move |_| names.with(|names| names.value.clone()));

    let confirm = ConfirmContext::provide();
    confirm.open_on_query("add", move || {
        let form = match role.get() {
            Some(role) => forms::grant_permission(&role, send_change),
            None => new_user::form(&store.get()?, send_change, PASSWORDS),
        };
        Some(form.into())
    });
    confirm.open_on_query("add-role", || Some(forms::add_role(send_change).into()));

    let buttons = move || match role.get() {
        None => view! {
            <button on:click=move |_| confirm.open(forms::add_role(send_change))>"Add role"</button>
            <PrimaryLink label="Add user" href=format!("{USERS_HREF}?add=1")/>
        }
        .into_any(),
        Some(role) => {
            let href = format!("{}&add=1", url::role_href(&role));
            view! {
                <a class="button" href=USERS_HREF>"All users and roles"</a>
                {(role != changes::ROOT).then(|| view! { <PrimaryLink label="Grant permission" href/> })}
            }
            .into_any()
        }
    };

    let own_name = use_auth().current_user();
    let body = move |role: Option<String>| {
        let access = role
            .is_none()
            .then(|| view! { <AccessCard store refresh confirm/> });
        let (fetch, name): (fn(String) -> _, _) = match role {
            None => (
                tables::fetch_users,
                own_name.get_untracked().unwrap_or_default(),
            ),
            Some(role) => (tables::fetch_role, role),
        };
        let params = Memo::new(move |_| name.clone());
        view! { <DataTables params fetch refresh_ms=REFRESH_MS refresh confirm filterable=true/>{access} }
            .into_any()
    };

    view! {
        <div class="page">
            <PageHeader help="Who can sign in, and which keys their roles allow them to read and write.">
                {buttons}
            </PageHeader>
            // Keyed by view, so that one view's elements are not reused for the next.
            <For each=move || [role.get()] key=Clone::clone let:role>{body(role)}</For>
            <ConfirmDialog confirm refresh/>
        </div>
    }
    .into_any()
}

/// Returns from a role to the lists on Esc.
fn close_on_esc(role: Memo<Option<String>>) {
    let dismiss: EscapeTarget = expect_context();
    Effect::new(move || {
        let is_open = role.with(Option::is_some);
        dismiss.0.set(is_open.then(|| USERS_HREF.to_owned()));
    });
    on_cleanup(move || dismiss.0.set(None));
}

/// Sends a change to the server.
fn send_change(change: UserChange) -> ChangeFuture {
    Box::pin(async move { api::call(endpoints::ChangeUsers, &change).await.map(drop) })
}
