//! Members page: all members with their state, and their changes, each with what it does to the quorum.

mod actions;
mod card;
mod join;
mod replace;

use kvorum_console_api::quorum::Quorum;
use leptos::prelude::*;

use crate::api;
use crate::auth::use_auth;
use crate::components::{ConfirmContext, ConfirmDialog, Icon, IconName, Skeleton};
use crate::keys_url::escape;
use crate::last_answer::{self, use_repeated_value};
use crate::live_context::use_live;
use crate::polling::repeat_while_open;
use crate::query::use_query;
use crate::shortcuts::EscapeTarget;
use card::MemberCard;
use join::{JoinSteps, NewMemberEffect};
use replace::ReplaceSteps;

/// Interval between questions to all members about their processes.
const REFRESH_MS: u32 = 10_000;
const HREF: &str = "/members";
const ADD: &str = "add";
const REPLACE: &str = "replace";

/// Guide that is open, as the address has it.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Guide {
    Add,
    /// Replacement of the member with this id.
    Replace(String),
}

impl Guide {
    fn parse(get: impl Fn(&str) -> Option<String>) -> Option<Self> {
        let old = get(REPLACE).filter(|id| !id.is_empty());
        old.map(Self::Replace)
            .or_else(|| get(ADD).map(|_| Self::Add))
    }

    fn href(&self) -> String {
        match self {
            Self::Add => format!("{HREF}?{ADD}=1"),
            Self::Replace(id) => format!("{HREF}?{REPLACE}={}", escape(id)),
        }
    }
}

#[component]
pub(crate) fn MembersPage() -> impl IntoView {
    let now = use_live();
    let query = use_query();
    let guide = Memo::new(move |_| query.with(|query| Guide::parse(|name| query.get(name))));
    close_on_esc(guide);

    let asking = ConfirmContext::provide();
    let again = RwSignal::new(0);
    let known = Memo::new(move |_| now.live.with(|live| live.overview.is_some()));
    let open_guide = move || {
        guide
            .get()
            .map(|guide| view! { <GuideCard guide asking/> }.into_any())
    };

    view! {
        <div class="page">
            <header class="head">
                <h1 tabindex="-1">"Members"</h1>
                <span class="spring"></span>
                <a class="button" href=Guide::Add.href() data-noscroll="">"Add a member"</a>
            </header>
            <NoLogin/>
            <Show when=move || known.get() fallback=|| view! { <Skeleton lines=9/> }>
                {open_guide}
                <Roster again asking/>
            </Show>
            <ConfirmDialog asking again/>
        </div>
    }
    .into_any()
}

/// Says why nothing can be changed by this user, or on a console without login.
#[component]
fn NoLogin() -> impl IntoView {
    let who = use_auth().who();
    let is_root = use_auth().is_root();
    move || {
        match (who.with(Option::is_some), is_root.get()) {
        (true, true) => None,
        (true, false) => {
            let text = "Only users with the role root can change members.";
            Some(view! { <p class="remark"><span>{text}</span></p> }.into_any())
        }
        (false, _) => Some(
            view! {
                <p class="remark"><span>
                    "This console has no login, so members cannot be changed here: nobody could be recorded for it. Turn "
                    "the login on with "<code>"--console-login required"</code>", or use "<code>"kvorum member"</code>"."
                </span></p>
            }
            .into_any(),
        ),
    }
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
fn GuideCard(guide: Guide, asking: ConfirmContext) -> impl IntoView {
    let (title, steps) = match guide {
        Guide::Add => {
            let steps = view! { <NewMemberEffect/> <JoinSteps/> }.into_any();
            ("Add a member", steps)
        }
        Guide::Replace(id) => {
            let steps = view! { <ReplaceSteps id asking/> }.into_any();
            ("Replace a lost member", steps)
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

/// All members, and what the cluster tolerates.
#[component]
fn Roster(again: RwSignal<u32>, asking: ConfirmContext) -> impl IntoView {
    repeat_while_open(again, REFRESH_MS);
    let state = use_repeated_value(Memo::new(|_| ()), again, |()| api::member_processes());
    let processes = last_answer::answer(state);
    let now = use_live();

    // A member that begins to answer has a new process.
    let answering = Memo::new(move |_| {
        now.live.with(|live| {
            let members = live.overview.iter().flat_map(|overview| &overview.members);
            let answering = members.filter(|member| member.silent_since_unix_ms.is_none());
            let names = answering.map(|member| (member.id.clone(), member.name.clone()));
            names.collect::<Vec<_>>()
        })
    });
    Effect::new(move |before: Option<()>| {
        // `track` alone would never compute the memo, and it would hear of no change.
        answering.with(|_| ());
        if before.is_some() {
            again.update(|again: &mut u32| *again += 1);
        }
    });

    let quorum = Memo::new(move |_| {
        now.live.with(|live| {
            let overview = live.overview.as_ref();
            overview.map(|overview| Quorum::of(&overview.members))
        })
    });

    let outdated = Memo::new(move |_| now.live.with(|live| live.is_outdated(now.clock_ms.get())));
    let tolerance = move || {
        if outdated.get() {
            return now.summary.get().map(|summary| summary.reason);
        }
        let quorum = quorum.get();
        quorum.map(|it| format!("{}; {}.", it.describe(), it.describe_tolerance()))
    };

    let level = move || match quorum.get() {
        _ if outdated.get() => "unknown",
        Some(quorum) if !quorum.is_met() => "critical",
        Some(quorum) if quorum.answering < quorum.voters => "warning",
        _ => "good",
    };

    let ids = Memo::new(move |_| {
        now.live.with(|live| {
            let members = live.overview.iter().flat_map(|overview| &overview.members);
            members.map(|member| member.id.clone()).collect::<Vec<_>>()
        })
    });

    view! {
        <div class:outdated=outdated>
            <p class="sum" data-level=level><i class="dot"></i><span>{tolerance}</span></p>
            // Without a role, Safari does not call an unmarked list a list.
            <ul class="roster" role="list">
                <For each=move || ids.get() key=Clone::clone let:id>
                    <MemberCard id processes asking/>
                </For>
            </ul>
        </div>
    }
    .into_any()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_reads_back_as_written() {
        for guide in [Guide::Add, Guide::Replace("8e9e05c52164694d".into())] {
            let href = guide.href();
            let query = href.split_once('?').map_or("", |(_, query)| query);
            let parameter = query.split_once('=');
            let read = Guide::parse(|name| {
                let found = parameter.filter(|(key, _)| *key == name);
                found.map(|(_, value)| value.to_owned())
            });
            assert_eq!(read, Some(guide), "{href}");
        }
        assert_eq!(Guide::parse(|_| None), None);
    }
}
