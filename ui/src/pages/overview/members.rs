//! Cluster card: the health in one sentence, and all members with their state.

use leptos::prelude::*;

use crate::components::{Icon, IconName, Moment};
use crate::live_context::use_live;
use crate::text::member_line::{MemberLine, line};

#[component]
pub(super) fn ClusterCard() -> impl IntoView {
    let now = use_live();
    let level = move || {
        now.summary
            .with(|summary| summary.as_ref().map_or("good", |it| it.severity.word()))
    };
    let ids = Memo::new(move |_| {
        now.live.with(|live| {
            let members = live.overview.iter().flat_map(|overview| &overview.members);
            members.map(|member| member.id.clone()).collect::<Vec<_>>()
        })
    });

    view! {
        <section class="card cluster-card" data-level=level aria-label="Cluster">
            <Summary/>
            // Without a role, Safari does not call an unmarked list a list.
            <ul class="members" role="list">
                <For each=move || ids.get() key=Clone::clone let:id><Member id/></For>
            </ul>
        </section>
    }
}

/// Health in one sentence.
#[component]
fn Summary() -> impl IntoView {
    let summary = use_live().summary;
    let icon = move |level| match level {
        "good" => IconName::Done,
        _ => IconName::Alert,
    };
    let level = Memo::new(move |_| {
        summary.with(|summary| summary.as_ref().map_or("good", |it| it.severity.word()))
    });
    let live = use_live().live;
    let has_alarm = Memo::new(move |_| {
        live.with(|live| {
            live.overview
                .as_ref()
                .is_some_and(|it| !it.alarms.is_empty())
        })
    });

    view! {
        <p class="verdict">
            {move || view! { <Icon shape=icon(level.get())/> }}
            <strong>{move || summary.get().map(|it| it.title)}</strong>
            <span>
                {move || summary.get().map(|it| it.reason)}" "
                <Show when=move || has_alarm.get()><a href="/maintenance">"See what helps"</a></Show>
            </span>
        </p>
    }
}

#[component]
fn Member(id: String) -> impl IntoView {
    let now = use_live();
    let line = Memo::new(move |_| now.live.with(|live| line(live, &id, now.clock_ms.get())));
    let text =
        move |pick: fn(&MemberLine) -> String| move || line.with(|line| line.as_ref().map(pick));
    let state = move || line.with(|line| line.as_ref().map(|line| line.state.word()));
    let since = move || {
        line.with(|line| line.as_ref().and_then(|line| line.since_unix_ms))
            .map(since)
    };
    let is_self = move || line.with(|line| line.as_ref().is_some_and(|line| line.is_self));

    view! {
        <li data-state=state>
            <i class="member-mark"></i>
            <p class="member-name">
                <a href="/members"><strong>{text(|line| line.name.clone())}</strong></a>
                <Show when=is_self><span class="badge">"this console"</span></Show>
            </p>
            <p class="member-status">{text(|line| line.status.clone())}</p>
            <p class="member-note">{since}{text(|line| line.address.clone())}</p>
        </li>
    }
}

/// Start of a silence.
fn since(unix_ms: u64) -> impl IntoView {
    view! { "since "<Moment unix_ms/>" · " }
}
