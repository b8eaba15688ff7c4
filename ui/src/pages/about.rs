//! About page: member details, console access, and user preferences.

use kvorum_admin_api::MemberIdentity;
use kvorum_admin_api::format;
use leptos::prelude::*;

use crate::auth::use_auth;
use crate::components::CopyButton;
use crate::live_context::use_live;
use crate::settings::{Theme, settings};
use crate::shell::Shortcuts;

#[component]
pub(crate) fn AboutPage() -> impl IntoView {
    view! {
        <div class="page narrow">
            <header class="head"><h1 tabindex="-1">"About"</h1></header>
            <Server/>
            <Access/>
            <Preferences/>
        </div>
    }
}

#[component]
fn Server() -> impl IntoView {
    let context = use_live();
    let identity = Memo::new(move |_| {
        context.live.with(|live| {
            live.overview
                .as_ref()
                .map(|overview| overview.identity.clone())
        })
    });
    let field = move |pick: fn(&MemberIdentity) -> &String| {
        Signal::derive(move || {
            identity.with(|identity| {
                identity
                    .as_ref()
                    .map(|identity| pick(identity).clone())
                    .unwrap_or_default()
            })
        })
    };
    let version = field(|identity| &identity.version);
    let member = field(|identity| &identity.member_name);

    let cluster_id = field(|identity| &identity.cluster_id);
    let member_id = field(|identity| &identity.member_id);
    let uptime = move || {
        let started =
            identity.with(|identity| identity.as_ref().map(|identity| identity.started_unix_ms));
        started.map(|started| format::duration(context.clock_ms.get().saturating_sub(started)))
    };

    view! {
        <section class="card">
            <h2>"Member"</h2>
            <dl class="facts">
                <div><dt>"Name"</dt><dd>{member}</dd></div>
                <div><dt>"Version"</dt><dd>"kvorum "{version}</dd></div>
                <div><dt>"Uptime"</dt><dd>{uptime}</dd></div>
                <div>
                    <dt>"Member ID"</dt>
                    <dd><code>{member_id}</code><CopyButton text=member_id subject="member ID"/></dd>
                </div>
                <div>
                    <dt>"Cluster ID"</dt>
                    <dd><code>{cluster_id}</code><CopyButton text=cluster_id subject="cluster ID"/></dd>
                </div>
            </dl>
        </section>
    }
}

/// Explains the console's access control, so that operators can decide where to expose its port.
#[component]
fn Access() -> impl IntoView {
    let current_user = use_auth().current_user();
    let login_disabled = || {
        view! {
            <p>
                "Login is disabled: anyone who can reach this port can read all keys. The console therefore listens "
                "only on loopback, accepts only known host names, and rejects cross-site requests."
            </p>
        }
    };

    view! {
        <section class="card prose">
            <h2>"Console access"</h2>
            <Show when=move || current_user.get().is_some() fallback=login_disabled>
                <p>
                    "Users sign in with their etcdctl credentials. Roles determine which keys they can read and write; "
                    "the root role grants full access. Sessions expire after 30 minutes of inactivity, after 12 hours, "
                    "or when the password changes."
                </p>
            </Show>
        </section>
    }
}

#[component]
fn Preferences() -> impl IntoView {
    let settings = settings();
    let theme = settings.theme;
    let option = move |choice: Theme| {
        let label = match choice {
            Theme::System => "System",
            Theme::Light => "Light",
            Theme::Dark => "Dark",
        };
        view! {
            <label class="option">
                <input
                    type="radio"
                    name="theme"
                    value=choice.name()
                    prop:checked=move || theme.get() == choice
                    on:change=move |_| theme.set(choice)
                />
                {label}
            </label>
        }
    };

    view! {
        <section class="card">
            <h2>"Preferences"</h2>
            <fieldset><legend>"Theme"</legend>{Theme::ALL.map(option).into_iter().collect_view()}</fieldset>
            <fieldset>
                <legend>"Keyboard"</legend>
                <label class="option">
                    <input
                        type="checkbox"
                        prop:checked=settings.shortcuts
                        on:change=move |_| settings.shortcuts.update(|on| *on = !*on)
                    />
                    "Enable shortcuts"
                </label>
            </fieldset>
            <Shortcuts/>
        </section>
    }
}
