//! Placeholders for missing data: skeleton, error, or first steps.

use kvorum_console_api::ErrorCode;
use leptos::prelude::*;

use crate::api::ApiError;
use crate::components::{CopyButton, sentence};

/// Gray bars in place of the lines to be loaded.
#[component]
pub(crate) fn Skeleton(lines: usize) -> impl IntoView {
    view! {
        <div class="skeleton" aria-busy="true">
            <span class="unseen">"Loading"</span>
            {(0..lines).map(|_| view! { <i></i> }).collect_view()}
        </div>
    }
}

/// Error with its request id for the log, and a way to continue: a retry, or `newest` if the error is about a
/// revision.
#[component]
pub(crate) fn ErrorView(
    failure: ApiError,
    again: RwSignal<u32>,
    #[prop(into)] newest: String,
) -> impl IntoView {
    let title = title(failure.code);
    let of_revision = matches!(
        failure.code,
        Some(ErrorCode::Compacted | ErrorCode::FutureRevision)
    );
    let is_forbidden = failure.code == Some(ErrorCode::Forbidden);
    let way_on = if is_forbidden {
        ().into_any()
    } else if of_revision {
        view! { <a href=newest class="button">"To the newest revision"</a> }.into_any()
    } else {
        let retry = move |_| again.update(|again| *again += 1);
        view! { <button on:click=retry>"Try again"</button> }.into_any()
    };

    let request = failure.request_id.map(|id| {
        view! { <p class="quiet small">"Request " <code>{id}</code></p> }
    });
    view! {
        <div class="notice" data-level=(!is_forbidden).then_some("critical") role="alert">
            <h2>{title}</h2>
            <p>{sentence(&failure.message)}</p>
            {request}
            {way_on}
        </div>
    }
}

fn title(code: Option<ErrorCode>) -> &'static str {
    match code {
        None => "No connection",
        Some(ErrorCode::Compacted) => "This revision is compacted",
        Some(ErrorCode::FutureRevision) => "This revision does not exist yet",
        Some(ErrorCode::Unavailable) => "The member cannot answer now",
        Some(ErrorCode::Forbidden) => "Not allowed",
        Some(_) => "That did not work",
    }
}

/// First steps for an empty page: its purpose, and the command that creates the first entry.
#[component]
pub(crate) fn EmptyView(
    title: &'static str,
    #[prop(into)] text: String,
    #[prop(optional, into)] command: String,
) -> impl IntoView {
    let command = (!command.is_empty()).then(|| view! { <CommandLine text=command/> });
    view! {
        <div class="notice">
            <h2>{title}</h2>
            <p>{text}</p>
            {command}
        </div>
    }
}

/// Command line to copy.
#[component]
pub(crate) fn CommandLine(#[prop(into)] text: String) -> impl IntoView {
    let copied = text.clone();
    view! {
        <p class="command">
            <code tabindex="0">{text}</code>
            <CopyButton text=Signal::derive(move || copied.clone()) what="command"/>
        </p>
    }
}
