//! Loading, error and stale states of a `Loader`, and notices about unreachable members.

use std::sync::Arc;

use kvorum_ui_logic::api::ApiError;
use leptos::prelude::*;

use crate::components::{ErrorView, Skeleton, Timestamp};
use crate::loader::{LoadStatus, Loader};

/// Renders `children` once a polled request has succeeded, and keeps them mounted across refreshes. Until then it shows
/// a skeleton with `lines` rows, or the error.
#[component]
pub(crate) fn PolledView(status: LoadStatus, lines: usize, children: ChildrenFn) -> impl IntoView {
    let reload = status.reload;
    let has_data = Memo::new(move |_| status.requested_ms.get().is_some());
    let failure = Memo::new(move |previous: Option<&Option<ApiError>>| {
        let failure = status.failure.get();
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
            let unix_ms = status.requested_ms.get_untracked().unwrap_or_default();

            view! {
                <p class="inline-notice" role="status">
                    <span>"Last updated "<Timestamp unix_ms/>": "{failure.message}</span>
                    <button on:click=move |_| reload.run(())>"Retry"</button>
                </p>
            }
        })
    };

    let placeholder = move || match failure.get() {
        Some(failure) => view! { <ErrorView failure reload/> }.into_any(),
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

/// Renders the latest response with `children`, again whenever it differs. Shows a skeleton with `lines` rows before the first
/// one, and the error instead of a failed one.
#[component]
pub(crate) fn Loaded<T, V>(
    loader: Loader<T>,
    lines: usize,
    /// URL of the latest revision, for an error about another one.
    #[prop(optional, into)]
    latest: Signal<String>,
    children: impl Fn(Arc<T>) -> V + Send + 'static,
) -> impl IntoView
where
    T: PartialEq + Send + Sync + 'static,
    V: IntoView + 'static,
{
    let LoadStatus {
        failure, reload, ..
    } = loader.status;
    let shown = Memo::new(move |_| (loader.get(), failure.get()));
    move || match shown.get() {
        (Some(value), _) => children(value).into_any(),
        (None, Some(failure)) => {
            view! { <ErrorView failure reload latest=latest.get()/> }.into_any()
        }
        (None, None) => view! { <Skeleton lines/> }.into_any(),
    }
}

/// Shows a notice for each member that did not respond.
#[component]
pub(crate) fn MissingMembers(missing: Memo<Vec<(String, String)>>) -> impl IntoView {
    let note = |(name, reason): (String, String)| {
        view! { <p class="inline-notice" role="status"><span>"No data from "<b>{name}</b>": "{reason}"."</span></p> }
    };
    (move || missing.get().into_iter().map(note).collect_view()).into_any()
}
