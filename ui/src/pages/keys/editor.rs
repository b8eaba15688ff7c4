//! Editor of a key. It shows the difference before it saves, and both sides of a conflict.

use kvorum_console_api::{ErrorCode, format};
use leptos::ev::SubmitEvent;
use leptos::prelude::*;
use leptos::task::spawn_local;
use leptos_router::NavigateOptions;
use leptos_router::hooks::use_navigate;
use wasm_bindgen::JsCast as _;
use web_sys::HtmlElement;

use super::KeysContext;
use super::difference::{ValueDiff, version};
use super::draft::{self, BaseVersion, Draft};
use crate::api::{self, ApiError};
use crate::async_value::use_async_value;
use crate::auth::use_auth;
use crate::components::{
    CommandLine, ErrorView, Field, FormError, Icon, IconName, Skeleton, SubmitButton,
};
use crate::keys_url::KeysUrl;
use crate::text::bytes;
use crate::text::value_text::{self, Notation};

/// What the editor shows.
#[derive(Clone, Debug, PartialEq)]
enum EditorStep {
    /// The text field.
    Write,
    /// The difference that would be saved.
    Review(Vec<u8>),
    /// The key was changed meanwhile: their version and ours.
    Conflict(BaseVersion, Vec<u8>),
}

/// State of the editor.
#[derive(Clone, Copy)]
struct EditorState {
    address: StoredValue<KeysUrl>,
    new_key: RwSignal<String>,
    text: RwSignal<String>,
    notation: Notation,
    is_kept: bool,
    base: RwSignal<BaseVersion>,
    /// Key that `base` is a version of.
    base_key: RwSignal<Vec<u8>>,
    step: RwSignal<EditorStep>,
    busy: RwSignal<bool>,
    failure: RwSignal<Option<ApiError>>,
}

/// Editor of the opened key, or of a new one.
#[component]
pub(super) fn KeyEditor() -> impl IntoView {
    let shown: KeysContext = expect_context();
    let question = Memo::new(move |_| {
        shown.address.with(|address| KeysUrl {
            key: address.key.clone(),
            at: address.at,
            prefix: address.prefix.clone(),
            ..KeysUrl::default()
        })
    });

    // A refresh of the listing must not open the editor again.
    let again = RwSignal::new(0);
    let opened = use_async_value(question, again, |address| async move {
        let draft = Draft::open(&address).await?;
        Ok((address, draft))
    });
    let title = move || {
        question.with(|it| match &it.key {
            Some(key) => format!("Edit {}", bytes::escaped(key)),
            None => "New key".to_owned(),
        })
    };

    let close = move || shown.address.with(|address| address.closed().href());
    view! {
        <article class="card panel" aria-labelledby="key-name">
            <header>
                <h2 id="key-name">{title}</h2>
                <span class="spring"></span>
                <a href=close class="ghost square" aria-label="Close" title="Close; the text stays in this tab">
                    <Icon shape=IconName::Close/>
                </a>
            </header>
            {move || opened.with(|opened| match (&opened.value, &opened.failure) {
                (Some((address, draft)), _) => {
                    view! { <Form address=address.clone() draft=draft.clone()/> }.into_any()
                }
                (None, Some(failure)) => {
                    view! { <ErrorView failure=failure.clone() again newest=String::new()/> }
                        .into_any()
                }
                (None, None) => view! { <Skeleton lines=6/> }.into_any(),
            })}
        </article>
    }
}

#[component]
fn Form(address: KeysUrl, draft: Draft) -> impl IntoView {
    // An old version that comes back needs no edit.
    let restored = (address.at.is_some() && !draft.is_kept)
        .then(|| draft.notation.read(&draft.text).ok())
        .flatten();
    let state = EditorState {
        base_key: RwSignal::new(address.key.clone().unwrap_or_default()),
        address: StoredValue::new(address),
        new_key: RwSignal::new(draft.new_key),
        text: RwSignal::new(draft.text),
        notation: draft.notation,
        is_kept: draft.is_kept,
        base: RwSignal::new(draft.base),
        step: RwSignal::new(restored.map_or(EditorStep::Write, EditorStep::Review)),
        busy: RwSignal::new(false),
        failure: RwSignal::new(None),
    };
    Effect::new(move |before: Option<Draft>| {
        let draft = state.draft();
        // What was only looked at is not stored.
        if before.is_some_and(|before| before != draft) {
            state.address.with_value(|address| draft.keep(address));
        }
        draft
    });
    Effect::new(move |before: Option<()>| {
        state.step.track();
        if before.is_some() {
            // The new step is in the document in the next frame.
            request_animation_frame(focus_step);
        }
    });

    let save = state.saver();
    move || match state.step.get() {
        EditorStep::Write => view! { <Write state save/> }.into_any(),
        EditorStep::Review(value) => view! { <Review state save value/> }.into_any(),
        EditorStep::Conflict(theirs, ours) => view! { <Conflict state theirs ours/> }.into_any(),
    }
}

/// Moves the focus to the beginning of a step, as its button is gone.
fn focus_step() {
    let found = document()
        .query_selector(".edit [data-first]")
        .ok()
        .flatten();
    if let Some(found) = found.and_then(|found| found.dyn_into::<HtmlElement>().ok()) {
        let _ = found.focus();
    }
}

impl EditorState {
    fn draft(self) -> Draft {
        Draft {
            new_key: self.new_key.get(),
            text: self.text.get(),
            notation: self.notation,
            base: self.base.get(),
            is_kept: self.is_kept,
        }
    }

    fn key(self) -> Vec<u8> {
        let opened = self.address.with_value(|address| address.key.clone());
        opened.unwrap_or_else(|| self.new_key.get_untracked().into_bytes())
    }

    fn is_new(self) -> bool {
        self.address.with_value(|address| address.key.is_none())
    }

    /// Returns the modification revision that may be replaced; 0 if the key must not exist.
    fn seen(self) -> i64 {
        if self.base_key.get_untracked() == self.key() {
            self.base.with_untracked(|base| base.revision)
        } else {
            0
        }
    }

    fn refuse(self, code: ErrorCode, message: String) {
        self.failure.set(Some(ApiError {
            code: Some(code),
            message,
            request_id: None,
        }));
    }

    /// Returns the function that saves a value and then shows the key.
    fn saver(self) -> Callback<Vec<u8>> {
        let shown: KeysContext = expect_context();
        let navigate = StoredValue::new_local(use_navigate());
        Callback::new(move |value: Vec<u8>| {
            self.busy.set(true);
            self.failure.set(None);
            let key = self.key();
            let seen = self.seen();
            let address = self.address.get_value();

            spawn_local(async move {
                let answer = match api::put(&key, &value, seen).await {
                    Err(refused) if refused.code == Some(ErrorCode::Conflict) => {
                        version(&key, None).await.map(Some)
                    }
                    other => other.map(|_| None),
                };
                if matches!(answer, Ok(None)) {
                    draft::discard(&address);
                    let _ = shown.again.try_update(|again| *again += 1);
                }

                // The signal returns the value if the editor was closed meanwhile.
                if self.busy.try_set(false).is_some() {
                    return;
                }

                match answer {
                    Ok(None) => {
                        let open = shown
                            .address
                            .with_untracked(|it| it.newest_version().open(&key));
                        navigate.with_value(|go| go(&open.href(), NavigateOptions::default()));
                    }
                    Ok(Some(theirs)) => {
                        self.step.set(EditorStep::Conflict(theirs.into(), value));
                    }
                    Err(refused) => self.failure.set(Some(refused)),
                }
            });
        })
    }
}

/// Text field, and the name of a new key.
#[component]
fn Write(state: EditorState, save: Callback<Vec<u8>>) -> impl IntoView {
    let submit = move |event: SubmitEvent| {
        event.prevent_default();
        state.failure.set(None);
        match state.notation.read(&state.text.get_untracked()) {
            Err(wrong) => state.refuse(ErrorCode::InvalidArgument, wrong),
            // There is nothing to compare a new key with.
            Ok(value) if state.seen() == 0 && state.is_new() => save.run(value),
            Ok(value) => state.step.set(EditorStep::Review(value)),
        }
    };

    let name = state.is_new().then(|| {
        view! { <Field id="new-key" label="Key" value=state.new_key fills="off" focus=true/> }
    });
    let hint = (state.notation == Notation::Hex).then(
        || view! { <p class="quiet small">"This value is not text, so it is edited as bytes."</p> },
    );
    let kept = state.is_kept.then(|| {
        view! { <p class="gate-note">"This is your unsaved text from before. Discard it to see what is stored."</p> }
    });
    let auth = use_auth();

    let blind = move || {
        let is_unseen = state
            .new_key
            .with(|key| !key.is_empty() && !auth.may_list(key.as_bytes()));
        (state.is_new() && is_unseen).then(|| {
            view! { <p class="gate-note">"You may not read this key. If it exists, this replaces its value."</p> }
        })
    };

    let label = if state.is_new() { "Create" } else { "Review" };
    let command = move || {
        let key = state.new_key.with(|key| key.clone().into_bytes());
        let value = state.notation.read(&state.text.get()).ok()?;
        (state.is_new() && !key.is_empty()).then(|| {
            let text = value_text::put_command(&key, &value, false);
            view! { <p class="quiet small">"The same in a shell:"</p> <CommandLine text/> }
        })
    };

    view! {
        <form class="edit" on:submit=submit>
            <fieldset class="form" disabled=state.busy>
            {kept}
            {name}
            {blind}
            <div class="field">
                <label for="new-value">"Value"</label>
                <textarea
                    id="new-value"
                    data-first=""
                    rows="14"
                    spellcheck="false"
                    autocapitalize="none"
                    prop:value=move || state.text.get()
                    on:input=move |event| state.text.set(event_target_value(&event))
                ></textarea>
                {hint}
            </div>
            <FormError failure=state.failure/>
            <div class="ask-buttons">
                <Discard state/>
                <SubmitButton label busy=state.busy/>
            </div>
            {command}
            </fieldset>
        </form>
    }
}

/// Link that drops the edit.
#[component]
fn Discard(state: EditorState) -> impl IntoView {
    let shown: KeysContext = expect_context();
    let back = move || {
        shown.address.with(|it| {
            KeysUrl {
                edit: false,
                ..it.clone()
            }
            .href()
        })
    };
    view! {
        <a href=back class="button" on:click=move |_| state.address.with_value(draft::discard)>"Discard"</a>
    }
}

/// Difference that would be saved.
#[component]
fn Review(state: EditorState, save: Callback<Vec<u8>>, value: Vec<u8>) -> impl IntoView {
    let base = state.base.get_untracked();
    let damage = value_text::json_damage(&base.value, &value)
        .map(|damage| view! { <p class="gate-note">{damage}</p> });
    let exists = state.seen() != 0;
    let command = value_text::put_command(&state.key(), &value, exists);
    let is_same = base.value == value && exists;
    let before = base.value;
    let after = value.clone();

    let submit = move |event: SubmitEvent| {
        event.prevent_default();
        save.run(value.clone());
    };
    view! {
        <form class="edit" on:submit=submit>
            <fieldset class="form" disabled=state.busy>
            <h3 tabindex="-1" data-first="">"Your change"</h3>
            <ValueDiff before after label="Your change"/>
            {damage}
            <FormError failure=state.failure/>
            <div class="ask-buttons">
                <button type="button" on:click=move |_| state.step.set(EditorStep::Write)>"Back"</button>
                {(!is_same).then(|| view! { <SubmitButton label="Save" busy=state.busy/> })}
            </div>
            <p class="quiet small">"The same in a shell:"</p>
            <CommandLine text=command/>
            </fieldset>
        </form>
    }
}

/// Both sides of a conflict.
#[component]
fn Conflict(state: EditorState, theirs: BaseVersion, ours: Vec<u8>) -> impl IntoView {
    let base = state.base.get_untracked();
    let what = match theirs.revision {
        revision if base.revision == 0 && state.is_new() => format!(
            "This key exists already, since revision {}.",
            format::signed(revision)
        ),
        0 => "Somebody deleted this key while you edited it.".to_owned(),
        revision => format!(
            "Somebody changed this key at revision {} while you edited it.",
            format::signed(revision)
        ),
    };

    let before = base.value.clone();
    let began = base.value.clone();
    let began = Notation::of(&began).write(&began);
    let later = theirs.clone();

    // The next review compares with their version, and saves over no other.
    let go_on = move |_| {
        state.base.set(later.clone());
        state.base_key.set(state.key());
        state.step.set(EditorStep::Write);
    };

    view! {
        <div class="form edit">
            <p class="gate-note" role="alert" tabindex="-1" data-first="">{what}</p>
            <h3>"Their change"</h3>
            <ValueDiff before after=theirs.value label="Their change"/>
            <h3>"Your change"</h3>
            <ValueDiff before=base.value after=ours label="Your change"/>
            <details><summary>"What both began with"</summary><pre tabindex="0">{began}</pre></details>
            <div class="ask-buttons">
                <Discard state/>
                <button class="primary" on:click=go_on>"Edit mine again"</button>
            </div>
        </div>
    }
}
