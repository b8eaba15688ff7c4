//! Difference between the shown version of a key and another one.

use kvorum_console_api::format;
use kvorum_console_api::{ErrorCode, KeyDetail};
use leptos::prelude::*;

use super::KeysContext;
use crate::api::{self, ApiError};
use crate::async_value::use_async_value;
use crate::components::{Diff, ErrorView, Skeleton};
use crate::keys_url::KeysUrl;
use crate::text::value_text::Notation;

/// Returns a version of a key, `None` if it did not exist.
///
/// # Errors
/// Returns an error if the revision is compacted, or the value is too large for the console.
pub(super) async fn version(
    key: &[u8],
    revision: Option<i64>,
) -> Result<Option<KeyDetail>, ApiError> {
    match api::key(key, revision).await? {
        Some(view) if view.value_cut => Err(ApiError {
            code: Some(ErrorCode::TooLarge),
            message: format!(
                "values of {} are too large for this page; use etcdctl",
                format::bytes(view.row.value_bytes)
            ),
            request_id: None,
        }),
        view => Ok(view),
    }
}

/// Difference that the address asks for.
#[component]
pub(super) fn Difference(question: Memo<(Vec<u8>, Option<i64>)>) -> impl IntoView {
    let shown: KeysContext = expect_context();
    let compared = Memo::new(move |_| shown.address.with(|address| address.compared));
    let close = move || {
        shown.address.with(|it| {
            KeysUrl {
                compared: None,
                ..it.clone()
            }
            .href()
        })
    };

    move || {
        compared.get().map(|revision| {
            view! {
                <section class="value" aria-label="Difference">
                    <header>
                        <h3>"Changes since revision "{format::signed(revision)}</h3>
                        <span class="spring"></span>
                        <a href=close prop:replace=true data-noscroll="" class="button">"Close"</a>
                    </header>
                    <Compared question revision/>
                </section>
            }
        })
    }
}

#[component]
fn Compared(question: Memo<(Vec<u8>, Option<i64>)>, revision: i64) -> impl IntoView {
    let shown: KeysContext = expect_context();
    let values = use_async_value(question, shown.again, move |(key, at)| async move {
        let value = |view: Option<KeyDetail>| view.map(|view| view.value.bytes());
        let before = value(version(&key, Some(revision)).await?);
        let after = value(version(&key, at).await?);
        Ok((before.unwrap_or_default(), after.unwrap_or_default()))
    });
    move || {
        values.with(|values| match (&values.value, &values.failure) {
            (Some((before, after)), _) => {
                view! { <ValueDiff before=before.clone() after=after.clone() label="Difference"/> }
                    .into_any()
            }
            (None, Some(failure)) => {
                view! { <ErrorView failure=failure.clone() again=shown.again newest=String::new()/> }
                    .into_any()
            }
            (None, None) => view! { <Skeleton lines=3/> }.into_any(),
        })
    }
}

/// Difference of two values, as text if both are.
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
