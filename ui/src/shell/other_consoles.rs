//! Banner for when this member stops responding, with links to the other members' consoles.

use kvorum_admin_api::{MemberProcess, MemberReport, endpoints};
use kvorum_ui_logic::loopback::is_loopback;
use leptos::prelude::*;
use leptos_router::hooks::use_location;

use crate::live_context::use_live;
use crate::loader::use_get;

const REFRESH_MS: u32 = 60_000;

/// The URLs are fetched in advance, because no server can be asked once they are needed.
#[component]
pub(crate) fn OtherConsoles() -> impl IntoView {
    let context = use_live();
    let online = Memo::new(move |_| {
        context.live.with(|live| {
            let members = live.overview.iter().flat_map(|overview| &overview.members);
            members
                .filter(|member| {
                    member.unreachable_since_unix_ms.is_none() && !member.name.is_empty()
                })
                .count()
        })
    });
    let processes = use_get(endpoints::ListProcesses).poll(REFRESH_MS);
    let response = processes.reload_on(move || online.get()).last;

    let consoles = Memo::new(move |_| {
        let host = window().location().host().unwrap_or_default();
        other_consoles(&response.get().unwrap_or_default(), &host)
    });

    let is_lost = Memo::new(move |_| {
        let now_ms = context.clock_ms.get();
        context
            .live
            .with(|live| live.overview.is_some() && live.is_outdated(now_ms))
    });
    let path = use_location().pathname;
    let link = move |(name, url): (String, String)| {
        view! { <a class="button" rel="external" href=move || format!("{url}{}", path.get())>"Open " {name}</a> }
    };

    move || {
        let has_others = !consoles.with(Vec::is_empty);
        // The Overview's heading says it too.
        (is_lost.get() && (has_others || path.get() != "/")).then(|| {
            let advice = has_others.then_some(" Continue on another member's console.");
            view! {
                <div class="other-consoles" role="alert">
                    <p><strong>"This member is not responding."</strong> " This page may be outdated." {advice}</p>
                    {consoles.get().into_iter().map(link).collect_view()}
                </div>
            }
        })
    }
}

/// Returns name and console URL of the other members. A loopback URL is useful only if this page's `host` is one, too.
fn other_consoles(members: &[MemberReport<MemberProcess>], host: &str) -> Vec<(String, String)> {
    let console = |member: &MemberReport<MemberProcess>| {
        let url = member
            .report()?
            .console_url
            .as_deref()?
            .trim_end_matches('/');
        let authority = url
            .strip_prefix("https://")
            .or_else(|| url.strip_prefix("http://"))?;
        let is_usable = authority != host && (is_loopback(host) || !is_loopback(authority));
        is_usable.then(|| (member.member_name.clone(), url.to_owned()))
    };
    members
        .iter()
        .filter(|member| !member.is_self)
        .filter_map(console)
        .collect()
}
