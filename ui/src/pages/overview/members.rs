//! Cluster card: health summary and the status of each member.

use kvorum_admin_api::health::{HealthSummary, Severity};
use leptos::prelude::*;

use crate::components::{Icon, IconName, Timestamp};
use crate::live_context::use_live;
use crate::text::member_summary::{MemberSummary, summarize};

#[component]
pub(super) fn ClusterCard() -> impl IntoView {
    let context = use_live();
    // A failing check is described under "Needs attention".
    let summary = Memo::new(move |_| {
        let now_ms = context.clock_ms.get();
        let is_outdated = context.live.with(|live| live.is_outdated(now_ms));
        let summary = context.summary.get();
        summary.filter(|summary| is_outdated || summary.severity == Severity::Good)
    });
    let level = move || {
        summary.with(|summary| {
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
            {move || summary.get().map(summary_view)}
            // Safari drops the list semantics of an unstyled list unless it has an explicit role.
            <ul class="members" role="list">
                <For each=move || ids.get() key=Clone::clone let:id><Member id/></For>
            </ul>
        </section>
    }
}

/// One-sentence health summary.
fn summary_view(summary: HealthSummary) -> impl IntoView {
    let shape = match summary.severity {
        Severity::Good => IconName::Done,
        Severity::Warning | Severity::Critical => IconName::Alert,
    };
    view! {
        <p class="health-summary">
            <Icon shape/>
            <strong>{summary.title}</strong>
            <span>{summary.reason}</span>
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
