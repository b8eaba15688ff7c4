//! Member card: status, URLs, version, uptime and actions.

use std::sync::Arc;

use kvorum_admin_api::{MemberId, MemberProcess, MemberReport, MemberRole, MemberStatus, format};
use kvorum_ui_logic::text::member_summary::{MemberSummary, summarize};
use leptos::prelude::*;

use super::actions::Actions;
use super::find_member;
use crate::auth::use_auth;
use crate::components::{ConfirmContext, CopyButton, Timestamp};
use crate::live_context::use_live;

/// Process details of all members, or `None` while loading.
type Processes = Memo<Option<Arc<Vec<MemberReport<MemberProcess>>>>>;

#[component]
pub(super) fn MemberCard(
    id: MemberId,
    processes: Processes,
    confirm: ConfirmContext,
) -> impl IntoView {
    let context = use_live();
    let is_root = use_auth().is_root();
    let summary = Memo::new(move |_| {
        context
            .live
            .with(|live| summarize(live, id, context.clock_ms.get()))
    });
    let text = move |pick: fn(&MemberSummary) -> String| {
        move || summary.with(|summary| summary.as_ref().map(pick))
    };
    let state =
        move || summary.with(|summary| summary.as_ref().map(|summary| summary.state.as_str()));
    let since = move || {
        let since =
            summary.with(|summary| summary.as_ref().and_then(|summary| summary.since_unix_ms));
        since.map(|unix_ms| view! { " since "<Timestamp unix_ms/> })
    };
    let is_self =
        move || summary.with(|summary| summary.as_ref().is_some_and(|summary| summary.is_self));

    view! {
        <li class="card" data-state=state>
            <i class="member-mark"></i>
            <h2 class="member-name">
                <strong>{text(|summary| summary.name.clone())}</strong>
                <Show when=is_self><span class="badge">"this member"</span></Show>
            </h2>
            <p class="member-status">{text(|summary| summary.status.clone())}{since}</p>
            <Facts id processes/>
            <Show when=move || is_root.get()><Actions id confirm/></Show>
        </li>
    }
    .into_any()
}

#[component]
fn Facts(id: MemberId, processes: Processes) -> impl IntoView {
    let context = use_live();
    let member_fact = move |value: fn(&MemberStatus) -> String| {
        Memo::new(move |_| context.live.with(|live| find_member(live, id).map(value)))
    };
    let vote = member_fact(|member| match member.role {
        MemberRole::Learner => "no".to_owned(),
        _ if member.is_arbiter => "yes (arbiter)".to_owned(),
        MemberRole::Leader | MemberRole::Follower => "yes".to_owned(),
    });
    let clients = member_fact(|member| format_urls(&member.client_urls));
    let peers = member_fact(|member| format_urls(&member.peer_urls));

    let process = Memo::new(move |_| {
        processes.with(|all| {
            let mut all = all.iter().flat_map(|all| all.iter());
            all.find(|member| member.member_id == id)?.report().cloned()
        })
    });
    let process_fact = move |value: fn(&MemberProcess) -> String| {
        move || process.with(|process| process.as_ref().map_or_else(|| "unknown".to_owned(), value))
    };

    view! {
        <dl class="facts">
            <div><dt>"Voter"</dt><dd>{vote}</dd></div>
            <div><dt>"Client URL"</dt><dd>{clients}</dd></div>
            <div><dt>"Peer URL"</dt><dd>{peers}</dd></div>
            <div><dt>"Version"</dt><dd>{process_fact(|process| process.version.clone())}</dd></div>
            <div><dt>"Uptime"</dt><dd>{process_fact(|process| format::duration(process.uptime_s * 1000))}</dd></div>
            <div>
                <dt>"ID"</dt>
                <dd><code>{id.to_string()}</code><CopyButton text=Signal::derive(move || id.to_string()) subject="member ID"/></dd>
            </div>
        </dl>
    }
    .into_any()
}

fn format_urls(urls: &[String]) -> String {
    match urls {
        [] => "none".to_owned(),
        urls => urls.join(", "),
    }
}
