//! Card of one member: its state, its addresses, its process, and what can be changed.

use std::sync::Arc;

use kvorum_console_api::{MemberProcess, MemberReport, MemberRole, MemberStatus, format};
use leptos::prelude::*;

use super::actions::Actions;
use crate::components::{ConfirmContext, CopyButton, Moment};
use crate::live::LiveState;
use crate::live_context::use_live;
use crate::text::member_line::{MemberLine, line};

/// Processes of all members, once they have been asked.
type Processes = Memo<Option<Arc<Vec<MemberReport<MemberProcess>>>>>;

#[component]
pub(super) fn MemberCard(
    id: String,
    processes: Processes,
    asking: ConfirmContext,
) -> impl IntoView {
    let now = use_live();
    let of = id.clone();
    let line = Memo::new(move |_| now.live.with(|live| line(live, &of, now.clock_ms.get())));
    let text =
        move |pick: fn(&MemberLine) -> String| move || line.with(|line| line.as_ref().map(pick));
    let state = move || line.with(|line| line.as_ref().map(|line| line.state.word()));
    let since = move || {
        let since = line.with(|line| line.as_ref().and_then(|line| line.since_unix_ms));
        since.map(|unix_ms| view! { " since "<Moment unix_ms/> })
    };
    let is_self = move || line.with(|line| line.as_ref().is_some_and(|line| line.is_self));

    view! {
        <li class="card" data-state=state>
            <i class="member-mark"></i>
            <h2 class="member-name">
                <strong>{text(|line| line.name.clone())}</strong>
                <Show when=is_self><span class="badge">"this console"</span></Show>
            </h2>
            <p class="member-status">{text(|line| line.status.clone())}{since}</p>
            <Facts id=id.clone() processes/>
            <Actions id asking/>
        </li>
    }
    .into_any()
}

#[component]
fn Facts(id: String, processes: Processes) -> impl IntoView {
    let now = use_live();
    let of = id.clone();
    let member_fact = move |value: fn(&MemberStatus) -> String| {
        let of = of.clone();
        Memo::new(move |_| now.live.with(|live| find(live, &of).map(value)))
    };
    let vote = member_fact(|member| match member.role {
        MemberRole::Learner => "no".to_owned(),
        MemberRole::Leader | MemberRole::Follower => "yes".to_owned(),
    });
    let clients = member_fact(|member| addresses(&member.client_urls));
    let peers = member_fact(|member| addresses(&member.peer_urls));

    let of = id.clone();
    let process = Memo::new(move |_| {
        processes.with(|all| {
            let mut all = all.iter().flat_map(|all| all.iter());
            all.find(|it| it.member_id == of)?.report().cloned()
        })
    });
    let process_fact = move |value: fn(&MemberProcess) -> String| {
        move || process.with(|it| it.as_ref().map_or_else(|| "unknown".to_owned(), value))
    };
    let copied = id.clone();

    view! {
        <dl class="facts">
            <div><dt>"Votes"</dt><dd>{vote}</dd></div>
            <div><dt>"For clients"</dt><dd>{clients}</dd></div>
            <div><dt>"For members"</dt><dd>{peers}</dd></div>
            <div><dt>"Version"</dt><dd>{process_fact(|it| it.version.clone())}</dd></div>
            <div><dt>"Running for"</dt><dd>{process_fact(|it| format::duration(it.uptime_s * 1000))}</dd></div>
            <div>
                <dt>"Id"</dt>
                <dd><code>{id}</code><CopyButton text=Signal::derive(move || copied.clone()) what="member id"/></dd>
            </div>
        </dl>
    }
    .into_any()
}

/// Returns a member of the live data.
pub(super) fn find<'a>(live: &'a LiveState, id: &str) -> Option<&'a MemberStatus> {
    let mut members = live.overview.iter().flat_map(|overview| &overview.members);
    members.find(|member| member.id == id)
}

fn addresses(urls: &[String]) -> String {
    match urls {
        [] => "none yet".to_owned(),
        urls => urls.join(", "),
    }
}
