//! Sidebar navigation.

use leptos::prelude::*;
use leptos_router::components::A;
use leptos_router::hooks::use_location;

use crate::auth::use_auth;
use crate::charts::chart_span::keep_span;
use crate::components::{Icon, IconName, Logo};
use crate::live_context::use_live;
use crate::page_list::{PAGES, PageInfo};

#[component]
pub(crate) fn Nav() -> impl IntoView {
    let is_root = use_auth().is_root();
    let pages = move || {
        let is_visible = |page: &&PageInfo| !page.requires_root || is_root.get();
        let link = |page: &'static PageInfo| view! { <li><PageLink page/></li> };
        PAGES.iter().filter(is_visible).map(link).collect_view()
    };

    view! {
        <nav class="nav" aria-label="Pages">
            <A href="/" exact=true attr:class="brand" attr:aria-label="kvorum home">
                <Logo/>
                <span>"kvorum"</span>
            </A>
            <ul>
                {pages}
                <li class="nav-last"><ManualLink/></li>
            </ul>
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
