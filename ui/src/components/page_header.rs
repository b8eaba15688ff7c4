//! Page heading with its tabs and its primary action.

use kvorum_admin_api::Overview;
use kvorum_ui_logic::changes_url::{self, ChangesUrl};
use kvorum_ui_logic::charts::chart_span::keep_span;
use kvorum_ui_logic::keys_url::KeysUrl;
use kvorum_ui_logic::page_list::{self, PageInfo, Place};
use leptos::prelude::*;
use leptos_router::hooks::use_location;

use super::page_alert::PageAlert;
use crate::auth::use_auth;
use crate::live_context::use_live;
use crate::query::use_query;

/// Heading of a page: the name of its menu entry, one line of help, the tabs of that entry, and any alert about it.
///
/// `children`, such as a range picker or a primary button, are placed on the right.
#[component]
pub(crate) fn PageHeader(
    #[prop(optional)] help: &'static str,
    /// URL of the current tab, for a page that has several.
    #[prop(optional)]
    view: Option<Memo<&'static str>>,
    #[prop(optional)] children: Option<Children>,
) -> impl IntoView {
    let location = use_location();
    let pathname = location.pathname.get_untracked();
    let path = pathname.trim_end_matches('/');
    let (group, page) = (page_list::group(path), page_list::find(path));

    let name = page.map_or("", |page| page.name);
    let heading = match group.first().map(|first| first.place) {
        Some(Place::Menu(label, ..)) => label,
        _ => name,
    };

    let rights = use_auth().rights();
    let (query, search) = (use_query(), location.search);
    let tab = move |(url, label): (&'static str, &'static str)| {
        let href = move || {
            // The tabs of Keys show the same folder.
            let folder = || query.with(ChangesUrl::parse).prefix;
            match url {
                "/keys" => KeysUrl::default().under(&folder()).href(),
                changes_url::PATH => ChangesUrl::under(&folder()).href(),
                _ => keep_span(url, &search.get()),
            }
        };
        let is_current =
            move || view.map(|view| view.get()).or(page.map(|page| page.path)) == Some(url);
        view! { <a href=href data-noscroll="" aria-current=move || is_current().then_some("page")>{label}</a> }
    };

    let live = use_live().live;
    let listed = Memo::new(move |_| {
        let applies = |other: &PageInfo| {
            live.with(|live| {
                other.applies_to(live.overview.as_ref().unwrap_or(&Overview::default()))
            })
        };
        let permitted = group.iter().filter(|other| other.is_open_to(rights.get()));
        let shown = permitted.filter(|other| Some(*other) == page || applies(other));
        shown.flat_map(PageInfo::tabs).collect::<Vec<_>>()
    });
    let tabs = move || {
        let listed = listed.get();
        (listed.len() > 1).then(|| view! { <nav class="tabs" aria-label="Tabs">{listed.into_iter().map(tab).collect_view()}</nav> })
    };

    view! {
        <header class="head page-header">
            <h1 tabindex="-1">{heading}{(heading != name).then(|| view! { <span class="sr-only">": "{name}</span> })}</h1>
            <p class="muted">{help}</p>
            {children.map(|children| children())}
        </header>
        {tabs}
        <PageAlert path=page.map_or("", |page| page.path)/>
    }
    .into_any()
}

/// Primary button that links to a URL which opens a dialog; see `ConfirmContext::open_on_query`. Hidden if login is
/// disabled, because the server then rejects all modifications.
#[component]
pub(crate) fn PrimaryLink(label: &'static str, #[prop(into)] href: String) -> impl IntoView {
    let user = use_auth().current_user();
    let link = move || {
        user.with(Option::is_some).then(|| {
            view! { <a class="button primary" role="button" href=href.clone() prop:replace=true data-noscroll="" on:keydown=click_on_space>{label}</a> }
        })
    };
    link.into_any()
}

/// Activates a link with the space bar, as users expect of a button.
fn click_on_space(event: leptos::ev::KeyboardEvent) {
    if event.key() == " " {
        event.prevent_default();
        event_target::<web_sys::HtmlElement>(&event).click();
    }
}
