//! Detail cards for the database, Raft and the local member.

use kvorum_admin_api::Overview;
use kvorum_admin_api::format;
use kvorum_admin_api::health;
use leptos::prelude::*;

use crate::components::{CopyButton, UsageBar};
use crate::live_context::use_live;

/// Derives a text from the latest overview. Empty until the first one arrives.
fn select(pick: fn(&Overview) -> String) -> Signal<String> {
    let live = use_live().live;
    let text =
        Memo::new(move |_| live.with(|live| live.overview.as_ref().map(pick).unwrap_or_default()));
    text.into()
}

#[component]
fn Fact(name: &'static str, #[prop(into)] value: Signal<String>) -> impl IntoView {
    view! { <div><dt>{name}</dt><dd>{value}</dd></div> }
}

#[component]
pub(super) fn DatabaseCard() -> impl IntoView {
    let live = use_live().live;
    let ratio = move |pick: fn(&Overview) -> f64| {
        Signal::derive(move || {
            live.with(|live| live.overview.as_ref().map(pick).unwrap_or_default())
        })
    };
    let used = ratio(|overview| quota_ratio(overview, overview.now.store.db_size_in_use));
    let allocated = ratio(|overview| health::quota_used(overview).unwrap_or_default());

    view! {
        <section class="card quarter database">
            <h2>"Database"</h2>
            <p class="stat">{select(|overview| format::bytes(overview.now.store.db_size))}</p>
            <p class="muted small">{select(quota_note)}</p>
            <UsageBar label="Quota usage" used allocated=allocated/>
            <dl class="facts">
                <Fact name="In use" value=select(|overview| format::bytes(overview.now.store.db_size_in_use))/>
                <Fact name="Available" value=select(available)/>
            </dl>
        </section>
    }
}

fn quota_ratio(overview: &Overview, bytes: u64) -> f64 {
    match overview.now.store.quota_bytes {
        0 => 0.0,
        quota => bytes as f64 / quota as f64,
    }
}

fn quota_note(overview: &Overview) -> String {
    match health::quota_used(overview) {
        Some(used) => {
            format!(
                "{} of {}",
                format::percent(used),
                format::bytes(overview.now.store.quota_bytes)
            )
        }
        None => "no quota".to_owned(),
    }
}

fn available(overview: &Overview) -> String {
    match overview.now.store.quota_bytes {
        0 => "unlimited".to_owned(),
        quota => format::bytes(quota.saturating_sub(overview.now.store.db_size)),
    }
}

#[component]
pub(super) fn RaftCard() -> impl IntoView {
    let behind = |overview: &Overview| match overview
        .now
        .commit_index
        .saturating_sub(overview.now.applied_index)
    {
        0 => "none".to_owned(),
        behind => format::plural(behind, "entry", "entries"),
    };
    view! {
        <section class="card quarter">
            <h2>"Raft"</h2>
            <dl class="facts">
                <Fact name="Leader" value=select(leader)/>
                <Fact name="Term" value=select(|overview| format::count(overview.raft.term))/>
                <Fact name="Committed index" value=select(|overview| format::count(overview.now.commit_index))/>
                <Fact name="Apply lag" value=select(behind)/>
                <Fact name="Members" value=select(members)/>
                <Fact name="Alarms" value=select(alarms)/>
            </dl>
        </section>
    }
}

fn leader(overview: &Overview) -> String {
    let raft = &overview.raft;
    match (raft.leader_id.is_empty(), raft.is_leader) {
        (true, _) => "none".to_owned(),
        (_, true) => format!("{} (this member)", raft.leader_name),
        (_, false) if raft.leader_name.is_empty() => raft.leader_id.clone(),
        (_, false) => raft.leader_name.clone(),
    }
}

fn members(overview: &Overview) -> String {
    let voters = format::plural(u64::from(overview.raft.voters), "voter", "voters");
    match overview.raft.learners {
        0 => voters,
        learners => format!(
            "{voters}, {}",
            format::plural(u64::from(learners), "learner", "learners")
        ),
    }
}

fn alarms(overview: &Overview) -> String {
    if overview.alarms.is_empty() {
        return "none".to_owned();
    }

    let alarm = |alarm: &kvorum_admin_api::Alarm| format!("{} on {}", alarm.kind, alarm.member_id);
    overview
        .alarms
        .iter()
        .map(alarm)
        .collect::<Vec<_>>()
        .join(", ")
}

/// Formats an uptime without seconds, which would cause an idle page to re-render every second.
fn uptime(ms: u64) -> String {
    const MINUTE_MS: u64 = 60_000;
    match ms / MINUTE_MS {
        0 => "less than a minute".to_owned(),
        minutes => format::duration(minutes * MINUTE_MS),
    }
}

#[component]
pub(super) fn MemberCard() -> impl IntoView {
    let context = use_live();
    let started = Memo::new(move |_| {
        context.live.with(|live| {
            live.overview
                .as_ref()
                .map(|overview| overview.identity.started_unix_ms)
        })
    });
    let uptime = Signal::derive(move || {
        let running_ms = started
            .get()
            .map(|started| context.clock_ms.get().saturating_sub(started));
        running_ms.map(uptime).unwrap_or_default()
    });

    let member_id = select(|overview| overview.identity.member_id.clone());
    let cluster_id = select(|overview| overview.identity.cluster_id.clone());
    view! {
        <section class="card member">
            <h2>"Member"</h2>
            <dl class="strip">
                <Fact name="Name" value=select(|overview| overview.identity.member_name.clone())/>
                <Fact name="Version" value=select(|overview| overview.identity.version.clone())/>
                <Fact name="Uptime" value=uptime/>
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
