//! Access check: whether a user can read or write a key or prefix, and which role grants it.

use kvorum_admin_api::{UsersResponse, endpoints};
use kvorum_ui_logic::api::ApiError;
use kvorum_ui_logic::components::tables::data_tables::DataTable;
use kvorum_ui_logic::pages::users::access::describe;
use kvorum_ui_logic::pages::users::url::{AccessCheck, ROLES_HREF};
use leptos::ev::SubmitEvent;
use leptos::prelude::*;
use leptos_router::NavigateOptions;
use leptos_router::hooks::use_navigate;

use crate::api;
use crate::components::{ConfirmContext, DataTables, Field};
use crate::loader::use_loader;
use crate::query::use_query;

const REFRESH_MS: u32 = 60_000;

/// Access check form and its result.
#[component]
pub(super) fn AccessCard(
    store: Memo<Option<UsersResponse>>,

    confirm: ConfirmContext,
) -> impl IntoView {
    let url = use_query();
    let check = Memo::new(move |_| url.with(|url| AccessCheck::parse(|name| url.get(name))));
    let has_check = Memo::new(move |_| check.with(Option::is_some));
    let result = move || {
        has_check.get().then(|| {
            let tables = use_loader(move || check.get(), fetch_access).poll(REFRESH_MS);
            view! { <DataTables tables confirm/> }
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
        let options = NavigateOptions {
            scroll: false,
            ..NavigateOptions::default()
        };
        navigate(&format!("{ROLES_HREF}&{}", check.query()), options);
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

async fn fetch_access(check: Option<AccessCheck>) -> Result<Vec<DataTable>, ApiError> {
    let Some(check) = check else {
        return Ok(Vec::new());
    };
    let access = api::call(endpoints::ExplainAccess, &check.request()).await?;
    Ok(vec![describe(&access)])
}
