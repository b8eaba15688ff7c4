//! Users page: users and roles of the store, their permissions, and who may use which keys.

mod access;
mod address;
mod changes;
mod tables;

use leptos::prelude::*;

use crate::components::{ConfirmContext, ConfirmDialog, DataTables};
use crate::query::use_query;
use crate::shortcuts::EscapeTarget;

use access::AccessCard;
use address::{UsersUrl, UsersView};
use changes::{AddForms, GrantForm, PasswordForm};

/// Interval between two requests, milliseconds.
const REFRESH_MS: u32 = 10_000;

#[component]
pub(crate) fn UsersPage() -> impl IntoView {
    let query = use_query();
    let address = Memo::new(move |_| query.with(|query| UsersUrl::parse(|name| query.get(name))));
    let view = Memo::new(move |_| address.with(|address| address.view.clone()));
    let asking = ConfirmContext::provide();
    let again = RwSignal::new(0);
    close_on_esc(view);

    let back = move || {
        view.with(|view| *view != UsersView::All).then(|| {
            view! { <a class="button" href=UsersView::All.href()>"All users and roles"</a> }
        })
    };
    let cards = move |view: UsersView| {
        let name = view.name().to_owned();
        let (ask, forms): (fn(String) -> _, _) = match view {
            UsersView::All => (tables::ask_all, view! { <AddForms again/> }.into_any()),
            UsersView::User(user) => (
                tables::ask_user,
                view! { <PasswordForm user again/> }.into_any(),
            ),
            UsersView::Role(role) => (
                tables::ask_role,
                view! { <GrantForm role again/> }.into_any(),
            ),
        };

        let question = Memo::new(move |_| name.clone());
        view! {
            // Before the lists, which push down what follows them when they arrive.
            {forms}
            <DataTables question ask refresh_ms=REFRESH_MS again asking/>
        }
        .into_any()
    };

    view! {
        <div class="page narrow security">
            <header class="head">
                <h1 tabindex="-1">"Users"</h1>
                <span class="quiet">"of the whole cluster"</span>
                <span class="spring"></span>
                {back}
            </header>
            // With a key, as a form that was left open would otherwise become one of the next view.
            <For each=move || [view.get()] key=UsersView::href let:view>{cards(view)}</For>
            <AccessCard address again asking/>
            <ConfirmDialog asking again/>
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
