//! Cluster card: health summary and the status of each member.

use leptos::prelude::*;

use crate::components::{Icon, IconName, Timestamp};
use crate::live_context::use_live;
use crate::text::member_summary::{MemberSummary, summarize};

#[component]
pub(super) fn ClusterCard() -> impl IntoView {
    let context = use_live();
    let level = move || {
        context.summary.with(|summary| {
            summary
                .as_ref()
                .map_or("good", |summary| summary.severity.word())
        })
    };
    let ids = Memo::new(move |_| {
        context.live.with(|live| {
            let members = live.overview.iter().flat_map(|overview| &overview.members);
            members.map(|member| member.id.clone()).collect::<Vec<_>>()
        })
    });

    view! {
        <section class="card cluster-card" data-level=level aria-label="Cluster">
            <Summary/>
            // Safari drops the list semantics of an unstyled list unless it has an explicit role.
            <ul class="members" role="list">
                <For each=move || ids.get() key=Clone::clone let:id><Member id/></For>
            </ul>
        </section>
    }
}

/// One-sentence health summary.
#[component]
fn Summary() -> impl IntoView {
    let summary = use_live().summary;
    let icon = move |level| match level {
        "good" => IconName::Done,
        _ => IconName::Alert,
    };
    let level = Memo::new(move |_| {
        summary.with(|summary| {
            summary
                .as_ref()
                .map_or("good", |summary| summary.severity.word())
        })
    });
    let live = use_live().live;
    let has_alarm = Memo::new(move |_| {
        live.with(|live| {
            live.overview
                .as_ref()
                .is_some_and(|overview| !overview.alarms.is_empty())
        })
    });

    view! {
        <p class="health-summary">
            {move || view! { <Icon shape=icon(level.get())/> }}
            <strong>{move || summary.get().map(|summary| summary.title)}</strong>
            <span>
                {move || summary.get().map(|summary| summary.reason)}" "
                <Show when=move || has_alarm.get()><a href="/maintenance">"View recommended actions"</a></Show>
            </span>
        </p>
    }
}

#[component]
fn Member(id: String) -> impl IntoView {
    let context = use_live();
    let summary = Memo::new(move |_| {
        context
            .live
            .with(|live| summarize(live, &id, context.clock_ms.get()))
    });
    let text = move |pick: fn(&MemberSummary) -> String| {
        move || summary.with(|summary| summary.as_ref().map(pick))
    };
    let state =
        move || summary.with(|summary| summary.as_ref().map(|summary| summary.state.as_str()));
    let since = move || {
        summary
            .with(|summary| summary.as_ref().and_then(|summary| summary.since_unix_ms))
            .map(since)
    };
    let is_self =
        move || summary.with(|summary| summary.as_ref().is_some_and(|summary| summary.is_self));

    view! {
        <li data-state=state>
            <i class="member-mark"></i>
            <p class="member-name">
                <a href="/members"><strong>{text(|summary| summary.name.clone())}</strong></a>
                <Show when=is_self><span class="badge">"this member"</span></Show>
            </p>
            <p class="member-status">{text(|summary| summary.status.clone())}</p>
            <p class="member-note">{since}{text(|summary| summary.address.clone())}</p>
        </li>
    }
}

/// Time since which a member has been unreachable.
fn since(unix_ms: u64) -> impl IntoView {
    view! { "since "<Timestamp unix_ms/>" · " }
}
