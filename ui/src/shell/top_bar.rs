//! Top bar of every page: cluster name, health, search and the account menu.

use kvorum_admin_api::format;
use kvorum_ui_logic::charts::time_axis;
use kvorum_ui_logic::icons::IconName;
use kvorum_ui_logic::live::ConnectionStatus;
use kvorum_ui_logic::settings::Theme;
use leptos::prelude::*;

use crate::auth::use_auth;
use crate::components::{Icon, Menu};
use crate::live_context::{LiveContext, use_live};
use crate::settings::settings;
use crate::{api, time_zone};

#[component]
pub(crate) fn TopBar(help: RwSignal<bool>, palette: RwSignal<bool>) -> impl IntoView {
    let cluster = use_live().select(|overview| overview.identity.cluster_name.clone());

    view! {
        <header class="top">
            <strong class="cluster">{cluster}</strong>
            <Health/>
            <Connection/>
            <span class="spacer"></span>
            <button class="search" on:click=move |_| palette.set(true)>
                <Icon shape=IconName::Search/>
                <span>"Search keys, pages and actions"</span>
                <kbd>"Ctrl K"</kbd>
            </button>
            <AccountMenu help/>
        </header>
    }
}

/// Top bar of an idle session.
#[component]
pub(crate) fn IdleTopBar() -> impl IntoView {
    let auth = use_auth();
    let cluster = use_live().select(|overview| overview.identity.cluster_name.clone());

    view! {
        <header class="top">
            <strong class="cluster">{cluster}</strong>
            <Health/>
            <Connection/>
            <span class="spacer"></span>
            <span class="idle-note muted small">"Your session has timed out. Keys and changes are hidden."</span>
            <button class="primary" on:click=move |_| auth.wants_sign_in.set(true)>"Sign in"</button>
            <Menu label="Account menu">
                <div>"Theme"<ThemeSwitch/></div>
                <div>"Time zone"<TimeZoneSwitch/></div>
                <button on:click=move |_| auth.sign_out()>"Sign out"<Icon shape=IconName::Leave/></button>
            </Menu>
        </header>
    }
}

/// Menu with the user's preferences and, unless login is disabled, their account.
#[component]
fn AccountMenu(help: RwSignal<bool>) -> impl IntoView {
    let auth = use_auth();
    let user = auth.current_user();
    let initial = move || match user.get().and_then(|name| name.chars().next()) {
        Some(initial) => initial.to_string().into_any(),
        None => view! { <Icon shape=IconName::Sliders/> }.into_any(),
    };
    let account = move || {
        user.get().map(|name| view! { <a class="account" href="/account"><b>{name}</b><span class="muted">"Account"</span></a> })
    };
    let sign_out = move || {
        user.get().map(|_| view! { <button on:click=move |_| auth.sign_out()>"Sign out"<Icon shape=IconName::Leave/></button> })
    };

    view! {
        <Menu label="Account menu" face=view! { <span class="avatar">{initial}</span> }.into_any()>
            {account}
            <div>"Theme"<ThemeSwitch/></div>
            <div>"Time zone"<TimeZoneSwitch/></div>
            <button on:click=move |_| help.set(true)>"Keyboard shortcuts"<kbd aria-hidden="true">"?"</kbd></button>
            {sign_out}
        </Menu>
    }
}

/// Cluster health badge.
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

/// Connection status, with the data's age if it is stale. While the data is live, only screen readers announce it.
#[component]
fn Connection() -> impl IntoView {
    let context = use_live();
    let label = move || match context.connection.get() {
        ConnectionStatus::Connecting => "Connecting",
        ConnectionStatus::Live => "Live",
        ConnectionStatus::Stale => "Stale",
        ConnectionStatus::Reconnecting => "Reconnecting",
    };

    let state = move || match context.connection.get() {
        ConnectionStatus::Live => "live",
        ConnectionStatus::Connecting => "connecting",
        ConnectionStatus::Stale | ConnectionStatus::Reconnecting => "lost",
    };
    view! {
        <p class="link" class:sr-only=move || state() == "live" data-state=state>
            <i class="pulse"></i>
            {label}
            {move || age(context)}
        </p>
    }
}

/// Returns the data's age if it is stale.
fn age(context: LiveContext) -> Option<String> {
    let status = context.connection.get();
    let clock_ms = context.clock_ms.get();
    let age_ms = context.live.with(|live| live.age_ms(clock_ms));
    matches!(
        status,
        ConnectionStatus::Stale | ConnectionStatus::Reconnecting
    )
    .then(|| format!(" · updated {} ago", format::duration(age_ms)))
}

#[component]
pub(crate) fn ThemeSwitch() -> impl IntoView {
    let theme = settings().theme;
    let button = move |choice: Theme| {
        let (shape, label) = match choice {
            Theme::System => (IconName::Screen, "System theme"),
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

#[component]
fn TimeZoneSwitch() -> impl IntoView {
    let is_utc = settings().is_utc;
    let button = move |label: &'static str, title: String, value: bool| {
        let is_pressed = move || (is_utc.get() == value).to_string();
        view! { <button title=title aria-pressed=is_pressed on:click=move |_| is_utc.set(value)>{label}</button> }
    };

    let local = time_axis::zone_name(time_zone::local_offset_ms(api::now_ms()));
    view! {
        <div class="switch" role="group" aria-label="Time zone">
            {button("Local", format!("Show times in {local}"), false)}
            {button("UTC", "Show times in UTC".to_owned(), true)}
        </div>
    }
}
