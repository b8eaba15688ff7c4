//! Users page: users, roles, permissions, and an access check.

mod access;
mod passwords;
mod tables;

use kvorum_admin_api::{UserChange, endpoints};
use kvorum_ui_logic::components::dialogs::confirm::ChangeFuture;
use kvorum_ui_logic::pages::users::url::{self, ACCESS_HREF, ROLES_HREF, USERS_HREF, UsersView};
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
    let view = Memo::new(move |_| query.with(|query| UsersView::parse(|name| query.get(name))));
    let selected = Memo::new(move |_| view.with(UsersView::tab));
    let refresh = RwSignal::new(0);
    close_on_esc(view);

    // The role picker and the user picker need the current names.
    let needs_names = Memo::new(move |_| {
        selected.get() == ACCESS_HREF || query.with(|query| query.get("add").is_some())
    });
    let names = use_async_value(needs_names, refresh, |is_needed| async move {
        if is_needed {
            api::get(endpoints::ListUsers).await.map(Some)
        } else {
            Ok(None)
        }
    });
    let store = Memo::new(move |_| names.with(|names| names.value.clone().flatten()));

    let confirm = ConfirmContext::provide();
    confirm.open_on_query("add", move || {
        let form = match view.get() {
            UsersView::Users | UsersView::Access => {
                new_user::form(&store.get()?, send_change, PASSWORDS)
            }
            UsersView::Roles => forms::add_role(send_change),
            UsersView::Role(role) => forms::grant_permission(&role, send_change),
        };
        Some(form.into())
    });

    let primary = move || {
        let (label, href) = match view.get() {
            UsersView::Users | UsersView::Access => ("Add user", format!("{USERS_HREF}?add=1")),
            UsersView::Role(role) if role != changes::ROOT => (
                "Grant permission",
                format!("{}&add=1", url::role_href(&role)),
            ),
            UsersView::Roles | UsersView::Role(_) => ("Add role", format!("{ROLES_HREF}&add=1")),
        };
        view! { <PrimaryLink label href/> }
    };

    let own_name = use_auth().current_user();
    let body = move |view: UsersView| {
        let (fetch, name): (fn(String) -> _, _) = match view {
            UsersView::Users => (
                tables::fetch_users,
                own_name.get_untracked().unwrap_or_default(),
            ),
            UsersView::Roles => (tables::fetch_roles, String::new()),
            UsersView::Role(role) => (tables::fetch_role, role),
            UsersView::Access => return view! { <AccessCard store refresh confirm/> }.into_any(),
        };
        let params = Memo::new(move |_| name.clone());
        view! { <DataTables params fetch refresh_ms=REFRESH_MS refresh confirm filterable=true/> }
            .into_any()
    };

    view! {
        <div class="page">
            <PageHeader view=selected help="Who can sign in, and which keys their roles allow them to read and write.">
                {primary}
            </PageHeader>
            // Keyed by view, so that one view's elements are not reused for the next.
            <For each=move || [view.get()] key=UsersView::clone let:view>{body(view)}</For>
            <ConfirmDialog confirm refresh/>
        </div>
    }
    .into_any()
}

/// Returns from a role to the list of roles on Esc.
fn close_on_esc(view: Memo<UsersView>) {
    let dismiss: EscapeTarget = expect_context();
    Effect::new(move || {
        let is_open = view.with(|view| matches!(view, UsersView::Role(_)));
        dismiss.0.set(is_open.then(|| ROLES_HREF.to_owned()));
    });
    on_cleanup(move || dismiss.0.set(None));
}

/// Sends a change to the server.
fn send_change(change: UserChange) -> ChangeFuture {
    Box::pin(async move { api::call(endpoints::ChangeUsers, &change).await.map(drop) })
}
