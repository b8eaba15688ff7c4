//! Loading, error and stale states for polled data, and notices about unreachable members.

use kvorum_ui_logic::api::ApiError;
use leptos::prelude::*;

use crate::components::{ErrorView, Skeleton, Timestamp};
use crate::last_response::RequestStatus;

/// Renders `children` once a polled request has succeeded, and keeps them mounted across refreshes. Until then it shows
/// a skeleton with `lines` rows, or the error.
#[component]
pub(crate) fn PolledView(
    status: Memo<RequestStatus>,
    refresh: RwSignal<u32>,
    lines: usize,
    children: ChildrenFn,
) -> impl IntoView {
    let has_data = Memo::new(move |_| status.with(|status| status.requested_ms.is_some()));
    let failure = Memo::new(move |previous: Option<&Option<ApiError>>| {
        let failure = status.with(|status| status.failure.clone());
        // Keep an identical error, so that screen readers do not announce it again.
        match (previous.cloned().flatten(), failure) {
            (Some(previous), Some(now)) if previous.message == now.message => Some(previous),
            (_, failure) => failure,
        }
    });
    let outdated = move || {
        let failure = failure.get();
        let has_data = has_data.get();
        failure.filter(|_| has_data).map(|failure| {
            // Untracked, because it does not change while requests fail.
            let requested_ms = status.with_untracked(|status| status.requested_ms);
            let unix_ms = requested_ms.unwrap_or_default();
            let retry = move |_| refresh.update(|count| *count = count.wrapping_add(1));

            view! {
                <p class="inline-notice" role="status">
                    <span>"Last updated "<Timestamp unix_ms/>": "{failure.message}</span>
                    <button on:click=retry>"Retry"</button>
                </p>
            }
        })
    };

    let placeholder = move || match failure.get() {
        Some(failure) => view! { <ErrorView failure refresh latest=""/> }.into_any(),
        None => view! { <Skeleton lines/> }.into_any(),
    };
    let body = move || {
        if has_data.get() {
            children()
        } else {
            placeholder.into_any()
        }
    };
    view! { {outdated} {body} }.into_any()
}

/// Shows a notice for each member that did not respond.
#[component]
pub(crate) fn MissingMembers(missing: Memo<Vec<(String, String)>>) -> impl IntoView {
    let note = |(name, reason): (String, String)| {
        view! { <p class="inline-notice" role="status"><span>"No data from "<b>{name}</b>": "{reason}"."</span></p> }
    };
    (move || missing.get().into_iter().map(note).collect_view()).into_any()
}
