//! Members page: member status and membership changes, each with its effect on the quorum.

mod actions;
mod admit;
mod card;
mod join;
mod lockout;
mod replace;

use kvorum_admin_api::health::describe_tolerance;
use kvorum_admin_api::quorum::Quorum;
use kvorum_admin_api::{MemberId, MemberStatus, endpoints, format};
use kvorum_ui_logic::icons::IconName;
use kvorum_ui_logic::live::LiveState;
use kvorum_ui_logic::pages::members::{Guide, HREF};
use leptos::prelude::*;

use super::certificates::tokens;
use crate::auth::use_auth;
use crate::components::{ConfirmContext, ConfirmDialog, DataTables, Icon, PageHeader, Skeleton};
use crate::live_context::use_live;
use crate::loader::{use_get, use_loader};
use crate::query::use_query;
use crate::shortcuts::EscapeTarget;
use card::MemberCard;
use join::{JoinSteps, NewMemberEffect};
use lockout::LockoutSteps;
use replace::ReplaceSteps;

/// Polling interval for the members' version and uptime.
const REFRESH_MS: u32 = 10_000;

#[component]
pub(crate) fn MembersPage() -> impl IntoView {
    let context = use_live();
    let query = use_query();
    let is_root = use_auth().is_root();
    let guide = Memo::new(move |_| {
        let guide = query.with(|query| Guide::parse(|name| query.get(name)));
        guide.filter(|_| is_root.get())
    });
    close_on_esc(guide);

    let confirm = ConfirmContext::provide();

    let is_loaded = Memo::new(move |_| context.live.with(|live| live.overview.is_some()));
    let member_count = context.select(|overview| overview.members.len());
    let is_declared = context.select(|overview| overview.identity.is_declared);
    let barred = move || {
        use_loader(|| (), |()| admit::fetch())
            .poll(REFRESH_MS)
            .reload_on(move || member_count.get())
    };
    let tokens = || use_loader(|| (), |()| tokens::fetch_for_members()).poll(REFRESH_MS);
    let open_guide = move || {
        guide
            .get()
            .map(|guide| view! { <GuideCard guide confirm/> }.into_any())
    };

    view! {
        <div class="page">
            <PageHeader help="The servers of this cluster.">
                <Show when=move || is_root.get()>
                    <a class="button primary" href=Guide::Add.href() data-noscroll="">"Add member"</a>
                </Show>
            </PageHeader>
            <ReadOnlyNotice/>
            <Show when=move || is_loaded.get() fallback=|| view! { <Skeleton lines=9/> }>
                {open_guide}
                <Show when=move || is_root.get() && is_declared.get()>
                    <DataTables tables=barred() confirm/>
                </Show>
                <MemberList confirm/>
            </Show>
            <Show when=move || is_root.get() && guide.with(Option::is_none)>
                <DataTables tables=tokens() confirm/>
            </Show>
            <ConfirmDialog confirm/>
        </div>
    }
    .into_any()
}

/// Explains why the page is read-only if login is disabled.
#[component]
fn ReadOnlyNotice() -> impl IntoView {
    let current_user = use_auth().current_user();
    view! {
        <Show when=move || current_user.with(Option::is_none)>
            <p class="inline-notice">
                <span>
                    "Membership changes require a login, so that they can be audited. Enable it with "
                    <code>"--console-login required"</code>", or use "<code>"kvorum member"</code>"."
                </span>
            </p>
        </Show>
    }
}

/// Closes the guide on Esc.
fn close_on_esc(guide: Memo<Option<Guide>>) {
    let dismiss: EscapeTarget = expect_context();
    Effect::new(move || {
        let is_open = guide.with(Option::is_some);
        dismiss.0.set(is_open.then(|| HREF.to_owned()));
    });
    on_cleanup(move || dismiss.0.set(None));
}

#[component]
fn GuideCard(guide: Guide, confirm: ConfirmContext) -> impl IntoView {
    let (title, steps) = match guide {
        Guide::Add => {
            let steps = view! { <NewMemberEffect/> <JoinSteps/> }.into_any();
            ("Add member", steps)
        }
        Guide::LockOut(id) => (
            "Lock out a stolen host",
            view! { <LockoutSteps id confirm/> }.into_any(),
        ),
        Guide::Replace(id) => {
            let steps = view! { <ReplaceSteps id confirm/> }.into_any();
            ("Replace failed member", steps)
        }
    };
    view! {
        <section class="card guide" aria-labelledby="guide-title">
            <header>
                <h2 id="guide-title">{title}</h2>
                <a href=HREF data-noscroll="" class="ghost square" aria-label="Close" title="Close (Esc)">
                    <Icon shape=IconName::Close/>
                </a>
            </header>
            {steps}
        </section>
    }
    .into_any()
}

/// Member cards and the cluster's fault tolerance.
#[component]
fn MemberList(confirm: ConfirmContext) -> impl IntoView {
    let context = use_live();

    // Refetch when a member comes online, because its version and uptime may have changed.
    let online = Memo::new(move |_| {
        context.live.with(|live| {
            let members = live.overview.iter().flat_map(|overview| &overview.members);
            let online = members.filter(|member| member.unreachable_since_unix_ms.is_none());
            let names = online.map(|member| (member.id, member.name.clone()));
            names.collect::<Vec<_>>()
        })
    });
    let processes = use_get(endpoints::ListProcesses)
        .poll(REFRESH_MS)
        .reload_on(move || online.get())
        .last;

    let quorum = Memo::new(move |_| {
        context.live.with(|live| {
            let overview = live.overview.as_ref();
            overview.map(|overview| Quorum::of(&overview.members))
        })
    });

    let outdated = Memo::new(move |_| {
        context
            .live
            .with(|live| live.is_outdated(context.clock_ms.get()))
    });
    let tolerance = move || {
        if outdated.get() {
            return context.summary.get().map(|summary| summary.reason);
        }
        context
            .live
            .with(|live| live.overview.as_ref().map(describe_tolerance))
    };

    let level = move || match quorum.get() {
        _ if outdated.get() => "unknown",
        Some(quorum) if !quorum.is_met() => "critical",
        Some(quorum) if quorum.online < quorum.voters => "warning",
        _ => "good",
    };

    let ids = Memo::new(move |_| {
        context.live.with(|live| {
            let members = live.overview.iter().flat_map(|overview| &overview.members);
            members.map(|member| member.id).collect::<Vec<_>>()
        })
    });

    view! {
        <div class:outdated=outdated>
            <p class="status-line" data-level=level><i class="dot"></i><span>{tolerance}</span></p>
            // Safari drops the list semantics of an unstyled list unless it has an explicit role.
            <ul class="member-cards" role="list">
                <For each=move || ids.get() key=Clone::clone let:id>
                    <MemberCard id processes confirm/>
                </For>
            </ul>
            <ClusterFacts/>
        </div>
    }
    .into_any()
}

/// Identifiers and Raft counters, as the responding member sees them.
#[component]
fn ClusterFacts() -> impl IntoView {
    let facts = use_live().select(|overview| {
        let now = &overview.now;
        vec![
            ("Cluster ID", overview.identity.cluster_id.to_string()),
            ("Raft term", format::count(overview.raft.term)),
            ("Committed index", format::count(now.commit_index)),
            ("Revision", format::signed(now.store.revision)),
            ("Leases", format::count(now.leases)),
        ]
    });
    let fact = |(name, value): (&'static str, String)| view! { <div><dt>{name}</dt><dd>{value}</dd></div> };
    view! { <dl class="card strip cluster-facts">{move || facts.get().into_iter().map(fact).collect_view()}</dl> }
}

/// Looks up a member by ID.
fn find_member(live: &LiveState, id: MemberId) -> Option<&MemberStatus> {
    let mut members = live.overview.iter().flat_map(|overview| &overview.members);
    members.find(|member| member.id == id)
}
