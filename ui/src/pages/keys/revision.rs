//! The listing's revision: the "View as of" dialog, and the banner of a past revision.

use kvorum_admin_api::{Timestamp, format};
use kvorum_ui_logic::api::ApiError;
use kvorum_ui_logic::components::dialogs::confirm::form::{
    Form, FormField, FormOutcome, FormValues,
};
use kvorum_ui_logic::keys_url::KeysUrl;
use leptos::prelude::*;
use leptos_router::NavigateOptions;
use leptos_router::hooks::use_navigate;

use super::{KeysContext, requests};
use crate::async_value::use_async_value;
use crate::components::{ConfirmContext, Timestamp};
use crate::live_context::use_live;
use crate::{api, time_zone};

/// Returns the oldest readable and the latest revision of the store, once they are known.
fn use_revision_range() -> Memo<Option<(i64, i64)>> {
    let live = use_live().live;
    Memo::new(move |_| {
        live.with(|live| {
            let store = &live.overview.as_ref()?.now.store;
            Some((store.compact_revision.max(1), store.revision))
        })
    })
}

/// Button that opens the dialog for choosing a revision or a time.
#[component]
pub(super) fn ViewAsOfButton() -> impl IntoView {
    let context: KeysContext = expect_context();
    let confirm: ConfirmContext = expect_context();
    let range = use_revision_range();
    let navigate = StoredValue::new_local(use_navigate());
    let submit = move |values: FormValues| async move {
        let query = match values.get("by") {
            "time" => format!("unix_s={}", parse_time(values.get("time"))?),
            _ => format!("revision={}", values.get("revision")),
        };
        let revision = Some(requests::revision(&query).await?.revision);

        let pinned = |url: &KeysUrl| KeysUrl {
            revision,
            edit: false,
            ..url.latest_version()
        };
        if let Some(url) = context.url.try_with_untracked(pinned) {
            navigate.with_value(|navigate| navigate(&url.href(), NavigateOptions::default()));
        }
        Ok::<_, ApiError>(FormOutcome::Close)
    };

    let open = move |_| {
        let form = Form::new("View as of", "View", fields(range.get_untracked()), submit);
        confirm.open(form.text("Browse the keys as they were earlier. Nothing is changed."));
    };
    view! { <button on:click=open>"View as of…"</button> }.into_any()
}

fn fields(range: Option<(i64, i64)>) -> Vec<FormField> {
    let available = range.map_or_else(String::new, |(oldest, latest)| {
        let (oldest, latest) = (format::signed(oldest), format::signed(latest));
        format!("Revisions {oldest} to {latest} are available.")
    });
    let now = time_zone::moment(api::now_ms().cast_signed());

    vec![
        FormField::select(
            "by",
            "Go back to",
            &[("time", "A time"), ("revision", "A revision")],
        ),
        FormField::text("time", "Time")
            .value(&now)
            .hint("In the selected time zone.")
            .shown_if("by", &["time"]),
        FormField::input("revision", "Revision", "number")
            .hint(&available)
            .shown_if("by", &["revision"]),
    ]
}

/// Returns a time in Unix seconds.
fn parse_time(text: &str) -> Result<u64, ApiError> {
    let time = time_zone::parse(text).map(Timestamp::unsigned_s);
    time.map_err(|error| ApiError::invalid_input(&format!("invalid time: {error}")))
}

/// Banner shown while the page is pinned to a revision.
#[component]
pub(super) fn PastBanner() -> impl IntoView {
    let context: KeysContext = expect_context();
    let range = use_revision_range();
    // The revision, and the oldest readable one if it has been compacted.
    let state = Memo::new(move |_| {
        let (revision, (oldest, latest)) = context.url.with(|url| url.revision).zip(range.get())?;
        (revision <= latest).then_some((revision, (revision < oldest).then_some(oldest)))
    });

    let href = move |revision| {
        context.url.with(|url| {
            KeysUrl {
                revision,
                ..url.latest()
            }
            .href()
        })
    };
    move || {
        let (revision, oldest) = state.get()?;
        let content = match oldest {
            Some(oldest) => view! {
                <span>
                    "Revision "<b>{format::signed(revision)}</b>" has been compacted. The oldest available revision is "
                    <b>{format::signed(oldest)}</b>". Older data exists only in backups."
                </span>
                <a href=move || href(Some(oldest)) class="button">"View oldest"</a>
            }
            .into_any(),
            None => view! {
                <span>
                    "Viewing keys as of revision "<b>{format::signed(revision)}</b><WriteTime revision/>
                    ". Later changes are not shown."
                </span>
                <a href=move || href(None) class="button">"Go to latest"</a>
            }
            .into_any(),
        };
        Some(view! { <p class="banner past" role="status">{content}</p> })
    }
}

/// Time of a revision. Empty if it is unknown.
#[component]
fn WriteTime(revision: i64) -> impl IntoView {
    let found = use_async_value(
        Memo::new(move |_| revision),
        RwSignal::new(0),
        |revision| async move { requests::revision(&format!("revision={revision}")).await },
    );

    move || {
        let unix_s = found.with(|found| found.value?.unix_s)?;
        Some(view! { ", written at "<Timestamp unix_ms=unix_s * 1000/> })
    }
}
