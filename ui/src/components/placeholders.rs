//! Placeholders for loading, error and empty states.

use kvorum_admin_api::ErrorCode;
use kvorum_ui_logic::api::ApiError;
use kvorum_ui_logic::components::form::sentence;
use leptos::prelude::*;

use crate::components::CopyButton;

/// Loading skeleton with `lines` gray bars.
#[component]
pub(crate) fn Skeleton(lines: usize) -> impl IntoView {
    view! {
        <div class="skeleton" aria-busy="true">
            <span class="sr-only">"Loading"</span>
            {(0..lines).map(|_| view! { <i></i> }).collect_view()}
        </div>
    }
}

/// Error message with its request ID. Offers a retry or, if the revision is unavailable, a link to `latest`.
#[component]
pub(crate) fn ErrorView(
    failure: ApiError,
    reload: Callback<()>,
    #[prop(optional, into)] latest: String,
) -> impl IntoView {
    let title = title(failure.code);
    let is_revision_error = matches!(
        failure.code,
        Some(ErrorCode::Compacted | ErrorCode::FutureRevision)
    );
    let is_forbidden = failure.code == Some(ErrorCode::Forbidden);
    let action = if is_forbidden {
        ().into_any()
    } else if is_revision_error {
        view! { <a href=latest class="button">"Go to latest revision"</a> }.into_any()
    } else {
        view! { <button on:click=move |_| reload.run(())>"Retry"</button> }.into_any()
    };

    let request = failure.request_id.map(|id| {
        view! { <p class="muted small">"Request ID " <code>{id}</code></p> }
    });
    view! {
        <div class="notice" data-level=(!is_forbidden).then_some("critical") role="alert">
            <h2>{title}</h2>
            <p>{sentence(&failure.message)}</p>
            {request}
            {action}
        </div>
    }
}

fn title(code: Option<ErrorCode>) -> &'static str {
    match code {
        None => "Connection failed",
        Some(ErrorCode::Compacted) => "Revision compacted",
        Some(ErrorCode::FutureRevision) => "Revision not found",
        Some(ErrorCode::Unavailable) => "Member unavailable",
        Some(ErrorCode::Forbidden) => "Permission denied",
        Some(_) => "Request failed",
    }
}

/// Empty state with a description and, to get started, an optional action and command.
#[component]
pub(crate) fn EmptyView(
    title: &'static str,
    #[prop(into)] text: String,
    #[prop(optional, into)] command: String,
    /// Label and URL of a button.
    #[prop(optional_no_strip)]
    action: Option<(&'static str, String)>,
) -> impl IntoView {
    let command = (!command.is_empty()).then(|| view! { <CommandLine text=command/> });
    view! {
        <div class="notice">
            <h2>{title}</h2>
            <p>{text}</p>
            {action.map(|(label, href)| view! { <p><a class="button primary" href=href>{label}</a></p> })}
            {command}
        </div>
    }
}

/// Shell command with a copy button.
#[component]
pub(crate) fn CommandLine(#[prop(into)] text: String) -> impl IntoView {
    let copied = text.clone();
    view! {
        <p class="command">
            <code tabindex="0">{text}</code>
            <CopyButton text=Signal::derive(move || copied.clone()) subject="command"/>
        </p>
    }
}
