//! Top bar of every page: cluster name, health, connection status, theme.

use kvorum_console_api::format;
use leptos::prelude::*;
use leptos_router::hooks::use_location;

use crate::auth::use_auth;
use crate::components::{Icon, IconName};
use crate::live::ConnectionStatus;
use crate::live_context::{LiveContext, use_live};
use crate::page_list;
use crate::settings::{Theme, settings};

#[component]
pub(crate) fn TopBar(help: RwSignal<bool>, palette: RwSignal<bool>) -> impl IntoView {
    let now = use_live();
    let cluster = move || {
        let named = |live: &crate::live::LiveState| {
            let name = live
                .overview
                .as_ref()
                .map(|overview| overview.identity.cluster_name.clone());
            name.filter(|name| !name.is_empty())
        };
        now.live.with(named).unwrap_or_else(|| "kvorum".to_owned())
    };

    // Says on a page about one member which one it is; all others are about the cluster.
    let path = use_location().pathname;
    let member = move || {
        let of_member = path.with(|path| page_list::find(path).is_some_and(|it| it.of_member));
        let name = |live: &crate::live::LiveState| {
            let overview = live.overview.as_ref()?;
            Some(format!(" · member {} only", overview.identity.member_name))
        };
        of_member.then(|| now.live.with(name))
    };

    view! {
        <header class="top">
            <p class="cluster"><span class="quiet">"Cluster"</span> <strong>{cluster}</strong>{member}</p>
            <Health/>
            <span class="spring"></span>
            <button on:click=move |_| palette.set(true)>"Go to…" <kbd>"Ctrl K"</kbd></button>
            <Connection/>
            <ThemeSwitch/>
            <Account/>
            <button
                class="ghost square"
                aria-label="Keyboard shortcuts"
                title="Keyboard shortcuts (?)"
                on:click=move |_| help.set(true)
            >
                "?"
            </button>
        </header>
    }
}

/// Signed-in account with the sign-out button; empty if the console has no login.
#[component]
fn Account() -> impl IntoView {
    let access = use_auth();
    let who = access.who();
    move || {
        who.get().map(|name| {
            view! {
                <p class="account">
                    <a href="/security" title="Your account">{name}</a>
                    <button
                        class="ghost square"
                        aria-label="Sign out"
                        title="Sign out"
                        on:click=move |_| access.sign_out()
                    >
                        <Icon shape=IconName::Leave/>
                    </button>
                </p>
            }
        })
    }
}

/// Title of the health summary.
#[component]
fn Health() -> impl IntoView {
    let summary = use_live().summary;
    let found = Memo::new(move |_| {
        summary
            .get()
            .map(|summary| (summary.severity, summary.title))
    });
    let level = move || {
        found
            .get()
            .map_or("unknown", |(severity, _)| severity.word())
    };
    view! {
        <p class="pill" data-level=level role="status" aria-label="Health">
            <i class="dot"></i>
            {move || found.get().map_or_else(|| "Unknown".to_owned(), |(_, title)| title)}
        </p>
    }
}

/// Connection status, with the age of the data if it is outdated.
#[component]
fn Connection() -> impl IntoView {
    let now = use_live();
    let word = move || match now.link() {
        ConnectionStatus::Connecting => "Connecting",
        ConnectionStatus::Live => "Live",
        ConnectionStatus::Stale => "Stale",
        ConnectionStatus::Reconnecting => "Reconnecting",
    };

    let state = move || match now.link() {
        ConnectionStatus::Live => "live",
        ConnectionStatus::Connecting => "connecting",
        ConnectionStatus::Stale | ConnectionStatus::Reconnecting => "lost",
    };
    view! {
        <p class="link" data-state=state>
            <i class="beat"></i>
            {word}
            {move || age(now)}
        </p>
    }
}

/// Returns the age of the data, if it is outdated.
fn age(now: LiveContext) -> Option<String> {
    let link = now.link();
    let clock_ms = now.clock_ms.get();
    let age_ms = now.live.with(|live| live.age_ms(clock_ms));
    matches!(
        link,
        ConnectionStatus::Stale | ConnectionStatus::Reconnecting
    )
    .then(|| format!(" · figures are {} old", format::duration(age_ms)))
}

#[component]
pub(crate) fn ThemeSwitch() -> impl IntoView {
    let theme = settings().theme;
    let button = move |choice: Theme| {
        let (shape, label) = match choice {
            Theme::System => (IconName::Screen, "Theme of the system"),
            Theme::Light => (IconName::Sun, "Light theme"),
            Theme::Dark => (IconName::Moon, "Dark theme"),
        };
        view! {
            <button
                aria-label=label
                title=label
                aria-pressed=move || (theme.get() == choice).to_string()
                on:click=move |_| theme.set(choice)
            >
                <Icon shape/>
            </button>
        }
    };

    view! {
        <div class="switch icons" role="group" aria-label="Theme">
            {Theme::ALL.map(button).into_iter().collect_view()}
        </div>
    }
}
