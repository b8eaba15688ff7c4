//! Table of the members: their role, when each led or was down, and their disks.

use kvorum_admin_api::health::{CheckName, Severity, may_need_replacement};
use kvorum_admin_api::{HistoryPoint, Latency, MemberId, format};
use kvorum_ui_logic::keys_url::escape;
use kvorum_ui_logic::pages::overview::tiles::alert;
use kvorum_ui_logic::text::member_summary::{MemberState, summarize};
use leptos::prelude::*;

use crate::auth::use_auth;
use crate::charts::history::HistoryContext;
use crate::components::{LeadershipBar, Menu};
use crate::live_context::use_live;

#[component]
pub(super) fn MemberTable() -> impl IntoView {
    let ids = use_live().select(|overview| {
        overview
            .members
            .iter()
            .map(|member| member.id)
            .collect::<Vec<_>>()
    });

    view! {
        <section class="card listing members" aria-label="Members">
            <table>
                <thead>
                    <tr>
                        <th scope="col">"Member"</th>
                        <th scope="col">"Role"</th>
                        <th scope="col" class="leadership">"Leadership"</th>
                        <th scope="col" class="number wide-only" title="Committed log entries that the member has not applied yet">"Behind"</th>
                        <th scope="col" class="number wide-only" title="99th percentile of all fsyncs in the selected time range">"Fsync p99"</th>
                        <th scope="col" class="number wide-only">"Disk free"</th>
                        <th scope="col" class="number wide-only">"Watchers"</th>
                        <th scope="col" class="wide-only"><span class="sr-only">"Actions"</span></th>
                    </tr>
                </thead>
                <tbody>
                    <For each=move || ids.get() key=Clone::clone let:id><Member id/></For>
                </tbody>
            </table>
        </section>
    }
}

#[component]
fn Member(id: MemberId) -> impl IntoView {
    let context = use_live();
    let history: HistoryContext = expect_context();
    let is_root = use_auth().is_root();

    let summary = Memo::new(move |_| {
        context
            .live
            .with(|live| summarize(live, id, context.clock_ms.get()))
    });
    let state = Memo::new(move |_| {
        summary
            .get()
            .map_or(MemberState::Unknown, |summary| summary.state)
    });
    let name = Memo::new(move |_| {
        summary
            .get()
            .map(|summary| summary.name)
            .unwrap_or_default()
    });
    // The lag, which follows the comma, has a column of its own.
    let role = move || {
        summary
            .get()
            .and_then(|summary| summary.status.split(", ").next().map(str::to_owned))
    };
    let level = move || match state.get() {
        MemberState::Leader => "good",
        MemberState::Unreachable => "critical",
        _ => "neutral",
    };

    let is_online = move || {
        matches!(
            state.get(),
            MemberState::Leader | MemberState::Follower | MemberState::Learner
        )
    };
    let cell = move |text: Memo<Option<String>>, is_space: bool| {
        view! { <td class="number wide-only" class:free=is_space>{move || text.get().filter(|_| is_online()).unwrap_or_else(|| "–".to_owned())}</td> }
    };
    let behind = context.select(move |overview| {
        let mut members = overview.members.iter();
        members
            .find(|member| member.id == id)?
            .entries_behind
            .map(format::count)
    });
    let recorded = move |value: fn(&[HistoryPoint], u64) -> Option<String>| {
        Memo::new(move |_| {
            let latest = history.current()?;
            let mut members = latest.response.members.iter();
            let points = members.find(|member| member.member_id == id)?.report()?;
            value(points, latest.response.step_s.into())
        })
    };
    let fsync = recorded(|points, step_s| {
        Some(format::millis(Latency::Fsync.over(points, step_s)?.p99_ms))
    });
    let free = recorded(|points, _| {
        let bytes = points.last()?.disk_free_bytes;
        (bytes > 0).then(|| format::bytes(bytes))
    });
    let space = context.select(move |overview| {
        alert(overview, CheckName::DiskSpace, Some(&name.get())).map(Severity::word)
    });
    let is_replaceable = context.select(move |overview| {
        let mut members = overview.members.iter();
        members.any(|member| member.id == id && may_need_replacement(overview, member))
    });
    let watchers = recorded(|points, _| Some(format::count(points.last()?.watchers.into())));

    view! {
        <tr data-state=move || state.get().as_str() data-space=space>
            <th scope="row"><span class="member-name"><i class="member-mark"></i><strong>{name}</strong></span></th>
            <td><span class="badge member-status" data-level=level>{role}</span></td>
            <td class="leadership"><LeadershipBar member_id=id/></td>
            {cell(behind, false)}
            {cell(fsync, false)}
            {cell(free, true)}
            {cell(watchers, false)}
            <td class="row-actions wide-only">
                <Menu label=Signal::derive(move || format!("More actions: {}", name.get()))>
                    <a href="/members">{move || if is_root.get() { "Manage" } else { "Show details" }}</a>
                    <a href=move || format!("/metrics?member={}", escape(&name.get()))>"Show metrics"</a>
                    <Show when=move || is_root.get() && is_replaceable.get()>
                        <a href=format!("/members?replace={}", id)>"Replace"</a>
                    </Show>
                </Menu>
            </td>
        </tr>
    }
}
