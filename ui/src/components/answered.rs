//! Answer to a repeated request: loading, failed, there, or there but outdated. Also names members that are missing.

use leptos::prelude::*;

use crate::api::ApiError;
use crate::components::{ErrorView, Moment, Skeleton};
use crate::last_answer::AnswerStatus;

/// Answer to a repeated request. `children` show it, and stay on the page while newer answers arrive; before the first
/// one there are `lines` gray bars.
#[component]
pub(crate) fn Answered(
    status: Memo<AnswerStatus>,
    again: RwSignal<u32>,
    lines: usize,
    children: ChildrenFn,
) -> impl IntoView {
    let is_there = Memo::new(move |_| status.with(|status| status.asked_ms.is_some()));
    let failure = Memo::new(move |before: Option<&Option<ApiError>>| {
        let failure = status.with(|status| status.failure.clone());
        // An error that only repeats itself is not announced again.
        match (before.cloned().flatten(), failure) {
            (Some(before), Some(now)) if before.message == now.message => Some(before),
            (_, failure) => failure,
        }
    });
    let outdated = move || {
        let failure = failure.get();
        let is_there = is_there.get();
        failure.filter(|_| is_there).map(|failure| {
            // Constant while requests fail.
            let asked_ms = status.with_untracked(|status| status.asked_ms);
            let unix_ms = asked_ms.unwrap_or_default();
            let retry = move |_| again.update(|again| *again = again.wrapping_add(1));

            view! {
                <p class="remark" role="status">
                    <span>"Nothing new since "<Moment unix_ms/>": "{failure.message}</span>
                    <button on:click=retry>"Try again"</button>
                </p>
            }
        })
    };

    let absent = move || match failure.get() {
        Some(failure) => view! { <ErrorView failure again newest=""/> }.into_any(),
        None => view! { <Skeleton lines/> }.into_any(),
    };
    let body = move || {
        if is_there.get() {
            children()
        } else {
            absent.into_any()
        }
    };
    view! { {outdated} {body} }.into_any()
}

/// Names members that have not answered, with the reasons.
#[component]
pub(crate) fn MissingMembers(missing: Memo<Vec<(String, String)>>) -> impl IntoView {
    let remark = |(name, reason): (String, String)| {
        view! { <p class="remark" role="status"><span><b>{name}</b>" is missing here: "{reason}"."</span></p> }
    };
    (move || missing.get().into_iter().map(remark).collect_view()).into_any()
}
