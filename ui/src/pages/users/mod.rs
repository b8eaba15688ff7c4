//! Access page: everyone who can get in, roles, permissions, and an access check.

mod access;
mod passwords;
mod tables;

use std::sync::Arc;

use kvorum_admin_api::applications::ReissueCredentialsRequest;
use kvorum_admin_api::{Empty, Endpoint as _, UserChange, UsersResponse, endpoints};
use kvorum_ui_logic::api::ApiError;
use kvorum_ui_logic::components::dialogs::confirm::ChangeFuture;
use kvorum_ui_logic::components::dialogs::confirm::form::FormOutcome;
use kvorum_ui_logic::pages::users::everyone::GROUPS;
use kvorum_ui_logic::pages::users::roles::BUILT_IN_ROLES;
use kvorum_ui_logic::pages::users::url::{self, ROLES_HREF, USERS_HREF};
use kvorum_ui_logic::pages::users::{forms, new_user};
use leptos::prelude::*;

use crate::api;
use crate::auth::use_auth;
use crate::components::{
    ConfirmContext, ConfirmDialog, DataTables, FilterBox, PageHeader, PrimaryLink, QueryTabs,
    fixed_options,
};
use crate::loader::{use_get, use_loader};
use crate::pages::applications::credentials;
use crate::query::use_query;
use crate::shortcuts::EscapeTarget;
use access::AccessCard;
use passwords::PASSWORDS;

const REFRESH_MS: u32 = 10_000;

/// What the page shows.
#[derive(Clone, PartialEq, Eq, Hash)]
enum Section {
    Everyone,
    /// The credentials of this name.
    Credentials(String),
    Roles,
    /// The permissions of this role.
    Role(String),
}

impl Section {
    /// Returns the URL of its tab.
    const fn tab(&self) -> &'static str {
        match self {
            Self::Everyone | Self::Credentials(_) => USERS_HREF,
            Self::Roles | Self::Role(_) => ROLES_HREF,
        }
    }
}

#[component]
pub(crate) fn UsersPage() -> impl IntoView {
    let query = use_query();
    let section = Memo::new(move |_| {
        let get = |name: &str| {
            query
                .with(|query| query.get(name))
                .filter(|value| !value.is_empty())
        };
        match (get("role"), get("name"), get("view")) {
            (Some(role), ..) => Section::Role(role),
            (_, Some(name), _) => Section::Credentials(name),
            (_, _, Some(_)) => Section::Roles,
            _ => Section::Everyone,
        }
    });

    close_on_esc(section);

    let users = use_get(endpoints::ListUsers).poll(REFRESH_MS);
    let store = Memo::new(move |_| users.get().map(Arc::unwrap_or_clone));

    let confirm = ConfirmContext::provide();
    confirm.open_on_query("add", move || {
        let form = match section.get() {
            Section::Role(role) => forms::grant_permission(&role, send_change),
            _ => new_user::form(&store.get()?, send_change, PASSWORDS, |name| {
                Box::pin(issue_certificate(name))
            }),
        };
        Some(form.into())
    });
    confirm.open_on_query("add-role", move || {
        Some(forms::add_role(store.get()?, send_change).into())
    });

    view! {
        <div class="page access">
            <PageHeader view=Memo::new(move |_| section.with(Section::tab)) help="Everyone who can get in, and with what.">
                {move || buttons(section.get())}
            </PageHeader>
            // Keyed by view, so that one view's elements are not reused for the next.
            <For each=move || [section.get()] key=Clone::clone let:section>{body(section, store, confirm)}</For>
            <ConfirmDialog confirm/>
        </div>
    }
    .into_any()
}

fn buttons(section: Section) -> AnyView {
    match section {
        Section::Everyone => view! {
            <a class="button" href=endpoints::ListAccess.url(&Empty {}) download="kvorum-access.json" rel="external">"Export"</a>
            <PrimaryLink label="Add user" href=format!("{USERS_HREF}?add=1")/>
        }
        .into_any(),
        Section::Credentials(_) => view! { <a class="button" href=USERS_HREF>"Back to everyone"</a> }.into_any(),
        Section::Roles => view! { <PrimaryLink label="Add role" href=format!("{ROLES_HREF}&add-role=1")/> }.into_any(),
        Section::Role(role) => {
            let href = format!("{}&add=1", url::role_href(&role));
            let has_permissions = !BUILT_IN_ROLES.contains(&&*role);
            view! {
                <a class="button" href=ROLES_HREF>"All roles"</a>
                {has_permissions.then(|| view! { <PrimaryLink label="Grant permission" href/> })}
            }
            .into_any()
        }
    }
}

fn body(section: Section, store: Memo<Option<UsersResponse>>, confirm: ConfirmContext) -> AnyView {
    let check = (section == Section::Roles).then(|| view! { <AccessCard store confirm/> });
    let tables = match section {
        Section::Everyone => return everyone(confirm),
        Section::Credentials(name) => use_loader(move || name.clone(), tables::fetch_credentials),
        Section::Roles => use_loader(|| (), |()| tables::fetch_roles()),
        Section::Role(role) => use_loader(move || role.clone(), tables::fetch_role),
    };
    view! { <DataTables tables=tables.poll(REFRESH_MS) confirm filterable=true/>{check} }.into_any()
}

fn everyone(confirm: ConfirmContext) -> AnyView {
    let (query, own_name) = (use_query(), use_auth().current_user());
    let params = move || {
        let group = query.read().get("only").unwrap_or_default();
        (group, own_name.get().unwrap_or_default())
    };
    let tables = use_loader(params, |(group, own_name)| {
        tables::fetch_everyone(group, own_name)
    });
    let filter = RwSignal::new(String::new());

    view! {
        <div class="toolbar">
            <FilterBox filter parameter="find" hint="name or prefix"/>
            <QueryTabs label="Show" parameter="only" options=fixed_options(&GROUPS)/>
        </div>
        <DataTables tables=tables.poll(REFRESH_MS) confirm filter=Signal::from(filter)/>
    }
    .into_any()
}

/// Returns from a name or a role to its list on Esc.
fn close_on_esc(section: Memo<Section>) {
    let dismiss: EscapeTarget = expect_context();
    Effect::new(move || {
        let section = section.get();
        let is_open = matches!(section, Section::Credentials(_) | Section::Role(_));
        dismiss.0.set(is_open.then(|| section.tab().to_owned()));
    });
    on_cleanup(move || dismiss.0.set(None));
}

async fn issue_certificate(name: String) -> Result<FormOutcome, ApiError> {
    let request = ReissueCredentialsRequest { name, ttl_s: None };
    let issued = api::call(endpoints::ReissueCredentials, &request).await?;
    Ok(credentials::outcome(issued))
}

/// Sends a change to the server.
fn send_change(change: UserChange) -> ChangeFuture {
    api::change(endpoints::ChangeUsers, change)
}
