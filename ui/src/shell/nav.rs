//! Sidebar navigation.

use kvorum_ui_logic::charts::chart_span::keep_span;
use kvorum_ui_logic::icons::IconName;
use kvorum_ui_logic::page_list::{self, PageInfo};
use leptos::prelude::*;
use leptos_router::components::A;
use leptos_router::hooks::use_location;

use crate::auth::use_auth;
use crate::components::{Icon, Logo};
use crate::live_context::use_live;

#[component]
pub(crate) fn Nav() -> impl IntoView {
    let rights = use_auth().rights();
    let links = move || {
        let visible = page_list::menu().filter(|(page, ..)| page.is_open_to(rights.get()));
        visible
            .map(|(page, label, icon, key)| menu_link(page, label, icon, key))
            .collect_view()
    };

    // On a phone, the menu is collapsed until the button is pressed, and again after a link is followed.
    let is_expanded = RwSignal::new(false);
    view! {
        <nav class="nav" class:expanded=is_expanded aria-label="Pages">
            <A href="/" exact=true attr:class="brand" attr:aria-label="kvorum home">
                <Logo/>
                <span>"kvorum"</span>
            </A>
            <button
                class="nav-toggle"
                aria-controls="menu"
                aria-expanded=move || is_expanded.get().to_string()
                on:click=move |_| is_expanded.update(|is_expanded| *is_expanded = !*is_expanded)
            >
                <Icon shape=IconName::Menu/>
                "Menu"
            </button>
            <div id="menu" class="nav-menu" on:click=move |_| is_expanded.set(false)>
                <ul>{links}</ul>
                <ul class="nav-last"><li><ManualLink/></li></ul>
            </div>
            <Footer/>
        </nav>
    }
}

/// Link to the manual. The server renders it, so the link bypasses the router.
#[component]
fn ManualLink() -> impl IntoView {
    view! {
        <a href="/manual" rel="external" class="nav-page" title="Manual">
            <Icon shape=IconName::Book/>
            <span>"Manual"</span>
        </a>
    }
}

/// Name and version of the member.
#[component]
fn Footer() -> impl IntoView {
    let live = use_live().live;
    let name = move || {
        live.with(|live| {
            live.overview
                .as_ref()
                .map(|overview| overview.identity.member_name.clone())
        })
    };

    let version = move || {
        live.with(|live| {
            live.overview
                .as_ref()
                .map(|overview| format!("v{}", overview.identity.version))
        })
    };

    view! {
        <p class="nav-foot">
            <span class="nav-member">{name}</span>
            <span class="muted">{version}</span>
        </p>
    }
}

fn menu_link(page: &'static PageInfo, label: &'static str, shape: IconName, key: &str) -> AnyView {
    let location = use_location();
    let href = move || keep_span(page.path, &location.search.get());
    let current = move || {
        page_list::group(&location.pathname.get())
            .contains(page)
            .then_some("page")
    };
    let section = page_list::SECTIONS
        .iter()
        .find(|(path, _)| *path == page.path);

    view! {
        <li>
            {section.map(|(_, heading)| view! { <p class="nav-section">{*heading}</p> })}
            <a href=href class="nav-page" aria-current=current title=format!("{label} (g {key})")>
                <Icon shape/>
                <span>{label}</span>
            </a>
        </li>
    }
    .into_any()
}
