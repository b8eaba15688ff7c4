//! Diff between the displayed version of a key and another version.

use std::sync::Arc;

use kvorum_admin_api::changes::{Hunk, KeyDiff, ValuePreview};
use kvorum_admin_api::{ErrorCode, format};
use kvorum_ui_logic::api::ApiError;
use kvorum_ui_logic::keys_url::KeysUrl;
use kvorum_ui_logic::pages::keys::editor::version::Version;
use kvorum_ui_logic::pages::keys::kubernetes::fold_managed_fields;
use kvorum_ui_logic::pages::keys::selected_key::Reveal;
use kvorum_ui_logic::text::value_text;
use leptos::prelude::*;

use super::KeysContext;
use crate::api;
use crate::components::{Diff, Loaded};
use crate::loader::use_loader;

/// Key and revision of the displayed version, and whether the user has revealed it.
type ValueRequest = ((Vec<u8>, Option<i64>), bool);

/// Fetches a version of a key. Returns `None` if its value is masked and `reveal` is not set.
///
/// # Errors
/// Returns an error if the revision is compacted, or the value is too large for the console.
pub(super) async fn version(
    key: &[u8],
    revision: Option<i64>,
    reveal: bool,
) -> Result<Option<Version>, ApiError> {
    match api::key(key, revision, reveal).await? {
        Some(detail) if detail.summary.is_masked => Ok(None),
        Some(detail) if detail.is_value_truncated => Err(ApiError {
            code: Some(ErrorCode::TooLarge),
            message: format!(
                "the value ({}) is too large for the console, whose limit is {}; use etcdctl",
                format::bytes(detail.summary.value_bytes),
                format::bytes(detail.value.bytes().len() as u64)
            ),
            request_id: None,
        }),
        detail => Ok(Some(detail.map(Version::from).unwrap_or_default())),
    }
}

/// Shows the diff against the revision in the URL, if any.
#[component]
pub(super) fn VersionDiff(params: Memo<ValueRequest>) -> impl IntoView {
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

/// Diff from the version at `revision` to the requested one.
#[component]
pub(super) fn DiffBody(params: Memo<ValueRequest>, revision: i64) -> impl IntoView {
    let context: KeysContext = expect_context();
    let values = use_loader(
        move || params.get(),
        move |((key, at), reveal)| async move {
            let before = version(&key, Some(revision), reveal).await?;
            Ok(before.zip(version(&key, at, reveal).await?))
        },
    );
    // Only the latest version changes.
    let reloads = move || {
        params
            .read()
            .0
            .1
            .is_none()
            .then(|| context.selected.read().reloads)
    };
    values.after_edits().reload_on(reloads);

    let reveal = move |_| context.set_reveal(Reveal::Revealed);

    let diff = move |values: Arc<Option<(Version, Version)>>| match Arc::unwrap_or_clone(values) {
        Some((before, after)) => view! { <ValueDiff before after label="Diff"/> }.into_any(),
        None => view! {
            <div class="masked-value">
                <p class="muted">"These versions are masked."</p>
                <button on:click=reveal>"Reveal changes"</button>
            </div>
        }
        .into_any(),
    };
    view! { <Loaded loader=values lines=3 children=diff/> }
}

/// Diffs two values as the viewer shows them.
#[component]
pub(super) fn ValueDiff(before: Version, after: Version, label: &'static str) -> impl IntoView {
    let decoded = |side: &Version| {
        side.yaml
            .clone()
            .or(side.value.is_empty().then(String::new))
    };
    // Different bytes can have the same decoded form.
    let decoded = decoded(&before).zip(decoded(&after));
    let (before, after) = decoded
        .filter(|(before, after)| before != after)
        .unwrap_or_else(|| value_text::comparable(&before.value, &after.value));

    let folded = [&before, &after].map(|yaml| fold_managed_fields(yaml));
    let [before_folded, after_folded] = match folded {
        [None, None] => return view! { <Diff before after label/> }.into_any(),
        [old, new] => [
            old.unwrap_or_else(|| before.clone()),
            new.unwrap_or_else(|| after.clone()),
        ],
    };

    // They start unfolded if they are all that has changed.
    let is_shown = RwSignal::new(before_folded == after_folded);
    let diff = move || {
        let (before, after) = if is_shown.get() {
            (&before, &after)
        } else {
            (&before_folded, &after_folded)
        };
        view! { <Diff before=before.clone() after=after.clone() label/> }
    };
    view! {
        {diff}
        <label class="managed-fields muted small">
            <input type="checkbox" prop:checked=is_shown on:change=move |event| is_shown.set(event_target_checked(&event))/>
            "Show managedFields"
        </label>
    }
    .into_any()
}

/// Diffs the two versions in a response, which may be masked or cut off.
pub(super) fn key_diff(diff: &KeyDiff) -> AnyView {
    let note = |text: &'static str| view! { <p class="empty-text">{text}</p> }.into_any();
    let values = || diff.before.iter().chain(&diff.after);
    if diff.is_masked {
        return note("This value is masked.");
    }
    if diff.before.is_none() && diff.after.is_none() {
        return note("Created and deleted again.");
    }

    // A decoded Kubernetes object is complete, and easier to read than its bytes.
    let yaml = [&diff.before, &diff.after].map(|value| value.as_ref()?.yaml.as_ref());
    let is_decoded = values().all(|value| value.yaml.is_some()) && yaml[0] != yaml[1];
    let is_cut = !is_decoded && values().any(ValuePreview::is_cut);

    let hunks = diff.hunks.as_ref().filter(|_| is_cut);
    if hunks.map_or(diff.before == diff.after, Vec::is_empty) {
        return note("The value is the same as before.");
    }
    if let Some(hunks) = hunks {
        let more = diff
            .is_shortened
            .then(|| note("The rest of the difference is not shown."));
        return view! { {hunks.iter().map(hunk).collect_view()}{more} }.into_any();
    }
    if values().all(|value| value.bytes == 0) {
        return note("Empty value.");
    }

    let version = |value: Option<&ValuePreview>| Version {
        value: value.map(|value| value.start.bytes()).unwrap_or_default(),
        yaml: value.and_then(|value| value.yaml.clone()),
        ..Version::default()
    };
    let (before, after) = (version(diff.before.as_ref()), version(diff.after.as_ref()));
    view! {
        {is_cut.then(|| note("Only the start of the value is shown."))}
        <ValueDiff before after label="Diff"/>
    }
    .into_any()
}

fn hunk(hunk: &Hunk) -> AnyView {
    let (before, after) = value_text::comparable(&hunk.before.bytes(), &hunk.after.bytes());
    view! {
        <p class="muted small hunk-line">"From line "{format::count(hunk.line)}</p>
        <Diff before after label="Diff"/>
    }
    .into_any()
}
