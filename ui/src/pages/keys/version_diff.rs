//! Diff between the displayed version of a key and another version.

use kvorum_console_api::format;
use kvorum_console_api::{ErrorCode, KeyDetail};
use leptos::prelude::*;

use super::KeysContext;
use crate::api::{self, ApiError};
use crate::async_value::use_async_value;
use crate::components::{Diff, ErrorView, Skeleton};
use crate::keys_url::KeysUrl;
use crate::text::value_text::Notation;

/// Fetches a version of a key. Returns `None` if the key did not exist at that revision.
///
/// # Errors
/// Returns an error if the revision is compacted, or the value is too large for the console.
pub(super) async fn version(
    key: &[u8],
    revision: Option<i64>,
) -> Result<Option<KeyDetail>, ApiError> {
    match api::key(key, revision).await? {
        Some(detail) if detail.is_value_truncated => Err(ApiError {
            code: Some(ErrorCode::TooLarge),
            message: format!(
                "the value ({}) is too large for the console; use etcdctl",
                format::bytes(detail.row.value_bytes)
            ),
            request_id: None,
        }),
        detail => Ok(detail),
    }
}

/// Shows the diff against the revision in the URL, if any.
#[component]
pub(super) fn VersionDiff(params: Memo<(Vec<u8>, Option<i64>)>) -> impl IntoView {
    let context: KeysContext = expect_context();
    let compared = Memo::new(move |_| context.url.with(|url| url.compared));
    let close = move || {
        context.url.with(|url| {
            KeysUrl {
                compared: None,
                ..url.clone()
            }
            .href()
        })
    };

    move || {
        compared.get().map(|revision| {
            view! {
                <section class="value" aria-label="Diff">
                    <header>
                        <h3>"Changes since revision "{format::signed(revision)}</h3>
                        <span class="spacer"></span>
                        <a href=close prop:replace=true data-noscroll="" class="button">"Close"</a>
                    </header>
                    <DiffBody params revision/>
                </section>
            }
        })
    }
}

#[component]
fn DiffBody(params: Memo<(Vec<u8>, Option<i64>)>, revision: i64) -> impl IntoView {
    let context: KeysContext = expect_context();
    let values = use_async_value(params, context.refresh, move |(key, at)| async move {
        let value = |detail: Option<KeyDetail>| detail.map(|detail| detail.value.bytes());
        let before = value(version(&key, Some(revision)).await?);
        let after = value(version(&key, at).await?);
        Ok((before.unwrap_or_default(), after.unwrap_or_default()))
    });
    move || {
        values.with(|values| match (&values.value, &values.failure) {
            (Some((before, after)), _) => {
                view! { <ValueDiff before=before.clone() after=after.clone() label="Diff"/> }
                    .into_any()
            }
            (None, Some(failure)) => {
                view! { <ErrorView failure=failure.clone() refresh=context.refresh latest=String::new()/> }
                    .into_any()
            }
            (None, None) => view! { <Skeleton lines=3/> }.into_any(),
        })
    }
}

/// Diffs two values as text, or as hex if either is binary.
#[component]
pub(super) fn ValueDiff(before: Vec<u8>, after: Vec<u8>, label: &'static str) -> impl IntoView {
    let notations = [Notation::of(&before), Notation::of(&after)];
    let notation = if notations.contains(&Notation::Hex) {
        Notation::Hex
    } else {
        Notation::Text
    };
    view! { <Diff before=notation.write(&before) after=notation.write(&after) label/> }
}
