//! Sidebar navigation.

use leptos::prelude::*;
use leptos_router::components::A;
use leptos_router::hooks::use_location;

use crate::auth::use_auth;
use crate::charts::chart_span::keep_span;
use crate::components::{Icon, IconName, Logo};
use crate::live_context::use_live;
use crate::page_list::{PAGES, PageInfo, SECTIONS, Section};

#[component]
pub(crate) fn Nav() -> impl IntoView {
    let is_root = use_auth().is_root();
    let links = move |section: Section| {
        let is_visible =
            |page: &&PageInfo| page.section == section && (!page.requires_root || is_root.get());
        let link = |page: &'static PageInfo| view! { <li><PageLink page/></li> };
        PAGES.iter().filter(is_visible).map(link).collect_view()
    };
    let section = move |(section, heading): (Section, &'static str)| {
        let heading = (!heading.is_empty()).then_some(heading);
        view! {
            <div class="nav-section">
                {heading.map(|heading| view! { <p aria-hidden="true">{heading}</p> })}
                <ul aria-label=heading.map(|heading| format!("{heading} pages"))>{move || links(section)}</ul>
            </div>
        }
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
                {SECTIONS.into_iter().map(section).collect_view()}
                <ul class="nav-last">{move || links(Section::Footer)}<li><ManualLink/></li></ul>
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

#[component]
fn PageLink(page: &'static PageInfo) -> impl IntoView {
    let search = use_location().search;
    let href = move || search.with(|search| keep_span(page.path, search));
    view! {
        <A href=href exact=true attr:class="nav-page" attr:title=format!("{} (g {})", page.name, page.key)>
            <Icon shape=page.icon/>
            <span>{page.name}</span>
        </A>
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
