//! Users page: users, roles, permissions, and an access check.

mod access;
mod changes;
mod tables;
mod url;

use leptos::prelude::*;

use crate::components::{ConfirmContext, ConfirmDialog, DataTables};
use crate::query::use_query;
use crate::shortcuts::EscapeTarget;

use access::AccessCard;
use changes::{AddForms, GrantForm, PasswordForm};
use url::{UsersUrl, UsersView};

const REFRESH_MS: u32 = 10_000;

#[component]
pub(crate) fn UsersPage() -> impl IntoView {
    let query = use_query();
    let url = Memo::new(move |_| query.with(|query| UsersUrl::parse(|name| query.get(name))));
    let view = Memo::new(move |_| url.with(|url| url.view.clone()));
    let confirm = ConfirmContext::provide();
    let refresh = RwSignal::new(0);
    close_on_esc(view);

    let back = move || {
        view.with(|view| *view != UsersView::All).then(|| {
            view! { <a class="button" href=UsersView::All.href()>"All users and roles"</a> }
        })
    };
    let cards = move |view: UsersView| {
        let name = view.name().to_owned();
        let (fetch, forms): (fn(String) -> _, _) = match view {
            UsersView::All => (tables::fetch_all, view! { <AddForms refresh/> }.into_any()),
            UsersView::User(user) => (
                tables::fetch_user,
                view! { <PasswordForm user refresh/> }.into_any(),
            ),
            UsersView::Role(role) => (
                tables::fetch_role,
                view! { <GrantForm role refresh/> }.into_any(),
            ),
        };

        let params = Memo::new(move |_| name.clone());
        view! {
            // The forms come first, so that the tables do not push them down when they load.
            {forms}
            <DataTables params fetch refresh_ms=REFRESH_MS refresh confirm/>
        }
        .into_any()
    };

    view! {
        <div class="page narrow security">
            <header class="head">
                <h1 tabindex="-1">"Users"</h1>
                <span class="muted">"Cluster-wide"</span>
                <span class="spacer"></span>
                {back}
            </header>
            // Keyed by view, so that an expanded form is not reused for the next view.
            <For each=move || [view.get()] key=UsersView::href let:view>{cards(view)}</For>
            <AccessCard url refresh confirm/>
            <ConfirmDialog confirm refresh/>
        </div>
    }
    .into_any()
}

/// Returns to the lists on Esc.
fn close_on_esc(view: Memo<UsersView>) {
    let dismiss: EscapeTarget = expect_context();
    Effect::new(move || {
        let is_open = view.with(|view| *view != UsersView::All);
        dismiss.0.set(is_open.then(|| UsersView::All.href()));
    });
    on_cleanup(move || dismiss.0.set(None));
}
