//! Checklist for a cluster that has no keys yet.

use kvorum_admin_api::applications::SetupProgress;
use kvorum_admin_api::endpoints;
use leptos::prelude::*;

use crate::auth::use_auth;
use crate::live_context::use_live;
use crate::loader::use_get;

const REFRESH_MS: u32 = 10_000;

/// Shown to administrators while the store is empty and a step remains.
#[component]
pub(super) fn NextSteps() -> impl IntoView {
    let live = use_live().live;
    let is_root = use_auth().is_root();
    let is_shown = Memo::new(move |_| {
        let keys = live.with(|live| {
            live.overview
                .as_ref()
                .map(|overview| overview.now.store.keys)
        });
        keys == Some(0) && is_root.get()
    });
    (move || is_shown.get().then(polled_card)).into_any()
}

fn polled_card() -> AnyView {
    let response = use_get(endpoints::GetSetupProgress).poll(REFRESH_MS).last;
    let progress = Memo::new(move |_| response.get().map(|progress| *progress));
    (move || progress.get().and_then(card)).into_any()
}

fn card(progress: SetupProgress) -> Option<AnyView> {
    let steps = [
        (
            progress.has_application,
            "/applications",
            "Connect an application",
            "Get credentials and example code.",
        ),
        (
            progress.is_fault_tolerant,
            "/members?add=1",
            "Add members",
            "Three voters tolerate one failure.",
        ),
        (
            progress.has_backups,
            "/backups?setup=1",
            "Set up backups",
            "Save all changes to a directory or S3.",
        ),
        (
            progress.has_notifications,
            "/notifications?add=1",
            "Set up notifications",
            "Get alerts by webhook or email.",
        ),
    ];
    if steps.iter().all(|(is_done, ..)| *is_done) {
        return None;
    }

    let step = |(is_done, href, title, help): (bool, &'static str, &'static str, &'static str)| {
        view! {
            <li data-state=is_done.then_some("done")>
                <div>
                    <a href=href>{title}</a>
                    {is_done.then(|| view! { <span class="sr-only">" (done)"</span> })}
                    <p class="muted small">{help}</p>
                </div>
            </li>
        }
    };
    let card = view! {
        <section class="feed next-steps">
            <header><h2>"Next steps"</h2></header>
            <ol class="steps">{steps.into_iter().map(step).collect_view()}</ol>
        </section>
    };
    Some(card.into_any())
}
