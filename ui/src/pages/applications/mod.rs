//! Applications page: whether each application works, the details of one, and the dialog that creates one.

pub(super) mod credentials;
mod details;
pub(super) mod forms;
mod instances;
mod table;

use kvorum_admin_api::applications::{Application, ApplicationsResponse};
use kvorum_admin_api::endpoints;
use kvorum_ui_logic::components::tables::data_tables::DataTable;
use leptos::prelude::*;

use crate::components::{ConfirmContext, ConfirmDialog, PageHeader, PolledView, table_card};
use crate::loader::{Loader, use_get};
use crate::query::use_query;

const REFRESH_MS: u32 = 5000;

#[component]
pub(crate) fn ApplicationsPage() -> impl IntoView {
    let confirm = ConfirmContext::provide();
    let Loader {
        last: state,
        status,
    } = use_get(endpoints::ListApplications).poll(REFRESH_MS);

    // Without a selection, the application that needs attention most is shown.
    let query = use_query();
    let selected = Memo::new(move |_| {
        let name = query.with(|query| query.get("name"));
        let rank = |application: &&Application| {
            (
                name.as_ref() == Some(&application.name),
                application.activity.status,
            )
        };
        state
            .get()?
            .applications
            .iter()
            .rev()
            .max_by_key(rank)
            .cloned()
    });

    confirm.open_on_query("add", move || {
        state.get().map(|state| forms::create(&state).into())
    });

    let open = move |_| {
        if let Some(state) = state.get_untracked() {
            confirm.open(forms::create(&state));
        }
    };
    let warning = Memo::new(move |_| state.get().and_then(|state| state.auth_warning.clone()));
    let notice = move || {
        warning.get().map(|warning| {
            let enable = move |_| confirm.open(forms::enable_auth(warning.clone()));
            view! {
                <p class="inline-notice" role="status">
                    <span>"Authentication is off, and this member accepts anonymous clients. They can read and write all keys."</span>
                    <button on:click=enable>"Turn on…"</button>
                </p>
            }
        })
    };

    let content = move || {
        let list = move |_: Option<&_>| Some(table::table(&*state.get()?));
        let list = table_card(
            Memo::new_with_compare(list, |_, _| true).into(),
            true,
            confirm,
        );

        let has_selection = Memo::new(move |_| selected.with(Option::is_some));
        let details = move || {
            has_selection
                .get()
                .then(|| details::details(selected, confirm))
        };

        let unless_empty = move |build: fn(&ApplicationsResponse) -> DataTable| {
            let table = move |_: Option<&_>| Some(build(&*state.get()?));
            let table = Memo::new_with_compare(table, |_, _| true);
            let has_rows = |table: &Option<DataTable>| table.iter().any(|one| !one.rows.is_empty());
            let has_rows = Memo::new(move |_| table.with(has_rows));
            move || {
                has_rows
                    .get()
                    .then(|| table_card(table.into(), true, confirm))
            }
        };
        let others = unless_empty(|state| instances::of_other_users(&state.other_instances));
        let unidentified = unless_empty(|state| instances::unidentified(&state.unidentified));
        view! { {list}{details}{others}{unidentified} }
    };

    view! {
        <div class="page">
            <PageHeader help="Give each application its own credentials and key prefix.">
                <button class="primary" disabled=move || state.with(Option::is_none) on:click=open>
                    "New application"
                </button>
            </PageHeader>
            {notice}
            <PolledView status lines=5>{content}</PolledView>
            <ConfirmDialog confirm/>
        </div>
    }
    .into_any()
}
