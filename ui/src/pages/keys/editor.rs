//! Key editor. It shows the diff of the edit, and both sides of a write conflict.

use std::sync::Arc;
use std::time::Duration;

use kvorum_admin_api::format;
use kvorum_key_files::FileError;
use kvorum_key_files::syntax::Syntax;
use kvorum_ui_logic::api::ApiError;
use kvorum_ui_logic::components::dialogs::confirm::Confirmation;
use kvorum_ui_logic::components::form::sentence;
use kvorum_ui_logic::icons::IconName;
use kvorum_ui_logic::keys_url::KeysUrl;
use kvorum_ui_logic::pages::keys::editor::lease_choice::LeaseChoice;
use kvorum_ui_logic::pages::keys::editor::save::{Edit, SaveOutcome};
use kvorum_ui_logic::pages::keys::editor::version::Version;
use kvorum_ui_logic::pages::keys::editor::{Conflict, Editor, EditorStep};
use kvorum_ui_logic::text::bytes::{self, is_kubernetes_key};
use kvorum_ui_logic::text::value_text::{self, InvalidHex, Notation};
use leptos::ev::{KeyboardEvent, SubmitEvent};
use leptos::html::Textarea;
use leptos::prelude::*;
use leptos_router::NavigateOptions;
use leptos_router::hooks::use_navigate;
use wasm_bindgen::JsCast as _;
use web_sys::HtmlElement;

use super::KeysContext;
use super::code::{CodeEditor, go_to_line};
use super::draft::{self, Draft};
use super::editor_store::MemberStore;
use super::lease_field::LeaseField;
use super::masking::MaskedValue;
use super::version_diff::ValueDiff;
use super::watchers::WatchedBy;
use crate::auth::use_auth;
use crate::components::{
    CommandLine, ConfirmContext, Field, FormError, Icon, Loaded, SubmitButton,
};
use crate::loader::{use_edits, use_loader};
use crate::submit::{Submit, use_submit};

/// A text of more than this size is compared, checked and written to session storage only after a pause in the typing.
const INSTANT_BYTES_MAX: usize = 4096;
const TYPING_PAUSE: Duration = Duration::from_millis(400);

#[derive(Clone, Copy)]
struct EditorState {
    url: StoredValue<KeysUrl>,
    new_key: RwSignal<String>,
    key_notation: RwSignal<Notation>,
    text: RwSignal<String>,
    /// Notified after changes of `text`, for the work that is too slow for each keystroke.
    settled: Trigger,
    /// Syntax of the value that is replaced.
    previous_syntax: Option<Syntax>,
    notation: RwSignal<Notation>,
    lease: RwSignal<LeaseChoice>,
    /// Version from which the text was derived.
    start: StoredValue<Version>,
    is_kept: bool,
    /// Version that the edit replaces. Only "Overwrite" replaces another one.
    base: StoredValue<Version>,
    editor: RwSignal<Editor>,
    request: Submit,
}

/// Editor for the selected key or a new key.
#[component]
pub(super) fn KeyEditor() -> impl IntoView {
    let context: KeysContext = expect_context();
    let params = Memo::new(move |_| {
        context.url.with(|url| KeysUrl {
            key: url.key.clone(),
            at: url.at,
            prefix: url.prefix.clone(),
            ..KeysUrl::default()
        })
    });

    // It is not reloaded after edits, which would reset the editor.
    let request = move || (params.get(), context.is_revealed());
    let opened = use_loader(request, |(url, reveal)| async move {
        let draft = Draft::open(&url, reveal).await?;
        Ok((url, draft))
    });
    let title = move || {
        params.with(|params| match &params.key {
            Some(key) => format!("Edit {}", bytes::escaped(key)),
            None => "New key".to_owned(),
        })
    };

    let close = move || context.url.with(|url| url.closed().href());
    view! {
        <article class="card panel" aria-labelledby="key-name">
            <header>
                <h2 id="key-name">{title}</h2>
                <span class="spacer"></span>
                <a href=close class="ghost square" aria-label="Close" title="Close and keep draft" data-noscroll="">
                    <Icon shape=IconName::Close/>
                </a>
            </header>
            <Loaded loader=opened lines=6 let:opened>
                {match Arc::unwrap_or_clone(opened) {
                    (url, Some(draft)) => view! { <Form url draft/> }.into_any(),
                    (_, None) => view! { <MaskedValue/> }.into_any(),
                }}
            </Loaded>
        </article>
    }
}

#[component]
fn Form(url: KeysUrl, draft: Draft) -> impl IntoView {
    let editor = RwSignal::new(Editor::default());
    let step = Memo::new(move |_| editor.with(|editor| editor.step.clone()));
    let state = EditorState {
        url: StoredValue::new(url),
        new_key: RwSignal::new(draft.new_key),
        key_notation: RwSignal::new(draft.key_notation),
        text: RwSignal::new(draft.text),
        settled: Trigger::new(),
        previous_syntax: Syntax::of_value(&draft.base.value),
        notation: RwSignal::new(draft.notation),
        lease: RwSignal::new(draft.lease),
        start: StoredValue::new(draft.start),
        is_kept: draft.is_kept,
        base: StoredValue::new(draft.base),
        editor,
        request: use_submit(),
    };
    Effect::new(move |pending: Option<Option<TimeoutHandle>>| {
        let is_edited = pending.is_some();
        if let Some(pending) = pending.flatten() {
            pending.clear();
        }
        if state.text.with(String::len) <= INSTANT_BYTES_MAX {
            state.settled.notify();
            return None;
        }

        // The user may leave before the pause.
        if is_edited {
            state
                .url
                .with_value(|url| untrack(|| state.draft()).hold(url));
        }
        set_timeout_with_handle(move || state.settled.notify(), TYPING_PAUSE).ok()
    });
    Effect::new(move || {
        state.settled.track();
        state.url.with_value(|url| state.draft().save(url));
    });
    Effect::new(move |before: Option<()>| {
        // Saving disables the form, which drops the focus, so a failure restores it.
        step.with(|_| state.request.failure.with(|_| ()));
        if before.is_some() || !state.is_new() {
            // The new step is not in the DOM until the next frame.
            request_animation_frame(focus_step);
        }
    });

    let save = state.save_callback();
    move || match step.get() {
        EditorStep::Write => view! { <Write state save/> }.into_any(),
        EditorStep::Conflict(conflict) => view! { <ConflictView state save conflict/> }.into_any(),
        EditorStep::Saved => {
            let text = format!("Saved {}.", bytes::escaped(&untrack(|| state.key())));
            view! { <div class="form edit"><p class="form-success" role="status" tabindex="-1" data-first="">{text}</p></div> }.into_any()
        }
    }
}

/// Moves the focus to the start of the new step, because the previously focused button has been removed.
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
            key_notation: self.key_notation.get(),
            text: self.text.get_untracked(),
            notation: self.notation.get(),
            lease: self.lease.get(),
            start: self.start.get_value(),
            base: self.base.get_value(),
            is_kept: self.is_kept,
        }
    }

    fn key(self) -> Vec<u8> {
        let opened = self.url.with_value(|url| url.key.clone());
        opened.or_else(|| self.new_name().ok()).unwrap_or_default()
    }

    fn new_name(self) -> Result<Vec<u8>, InvalidHex> {
        self.key_notation.get().read(&self.new_key.get(), b"")
    }

    /// Returns the value that the text represents.
    fn value(self) -> Result<Vec<u8>, InvalidHex> {
        self.settled.track();
        let (notation, text) = (self.notation.get(), self.text.get_untracked());
        self.start
            .with_value(|start| notation.read(&text, &start.value))
    }

    /// Returns an edited value for a diff. Its decoded form is known only if it equals the starting version.
    fn edited(self, value: Vec<u8>) -> Version {
        let start = self.start.get_value();
        if start.value == value {
            start
        } else {
            Version {
                value,
                ..Version::default()
            }
        }
    }

    /// Renders a warning if Kubernetes owns the key.
    fn kubernetes_warning(self) -> AnyView {
        let is_owned = Memo::new(move |_| self.is_kubernetes());

        let text = "This key is managed by Kubernetes. A write here skips validation and admission control, and an \
                    invalid value can break the API server. Use kubectl instead.";
        (move || {
            is_owned
                .get()
                .then(|| view! { <p class="callout">{text}</p> })
        })
        .into_any()
    }

    /// Returns the syntax that the value should have, by the key's name or else by its previous value.
    fn syntax(self) -> Option<Syntax> {
        Syntax::of_name(&self.key()).or(self.previous_syntax)
    }

    fn syntax_error(self) -> Option<FileError> {
        self.syntax()?.check(&self.value().ok()?).err()
    }

    /// Saves the value, after a confirmation if it has a syntax error.
    fn submit(self, confirm: ConfirmContext, save: Callback<Edit>) {
        let edit = match self.new_name().and(self.value()) {
            Ok(value) => self.edit(value, self.base.get_value()),
            Err(error) => {
                let failure = ApiError::invalid_input(&error.to_string());
                return self.request.send(async { Err(failure) });
            }
        };
        let error = self.syntax_error().filter(|_| !edit.is_unchanged());
        let Some((syntax, error)) = self.syntax().zip(error) else {
            return save.run(edit);
        };

        let title = format!("Save invalid {}?", syntax.name());
        let text = sentence(&error.to_string())
            + " Applications may fail to parse it. If the value is a template, you can ignore this.";
        confirm.open(Confirmation::new(
            title,
            text,
            "Save anyway",
            String::new(),
            move || {
                save.run(edit.clone());
                async { Ok(()) }
            },
        ));
    }

    /// Returns `true` if Kubernetes owns the key.
    fn is_kubernetes(self) -> bool {
        self.start.with_value(|start| start.yaml.is_some()) || is_kubernetes_key(&self.key())
    }

    fn is_new(self) -> bool {
        self.url.with_value(|url| url.key.is_none())
    }

    /// Returns the edit that replaces `base` with `value`.
    fn edit(self, value: Vec<u8>, base: Version) -> Edit {
        Edit {
            key: self.key(),
            value,
            lease: self.lease.get(),
            is_revealed: self.draft().is_revealed(),
            base,
        }
    }

    /// Returns a callback that saves an edit, and then navigates to the key if the user may read it.
    fn save_callback(self) -> Callback<Edit> {
        let context: KeysContext = expect_context();
        let (auth, edits) = (use_auth(), use_edits());
        let navigate = StoredValue::new_local(use_navigate());

        Callback::new(move |edit: Edit| {
            let mut attempts = self.editor.read_untracked().attempts.clone();
            let url = self.url.get_value();

            self.request.send(async move {
                let result = attempts.save(&MemberStore, &edit).await;
                let is_saved = result == Ok(SaveOutcome::Saved);
                if is_saved {
                    draft::discard(&url);
                    edits.notify();
                }

                // The editor may have been unmounted in the meantime.
                let finished = self
                    .editor
                    .try_update(|editor| editor.finish_save(attempts, edit.value, result));
                if finished.is_some() && is_saved && auth.readable().has_key(&edit.key) {
                    let open = context
                        .url
                        .with_untracked(|url| url.latest_version().open(&edit.key));
                    let options = NavigateOptions {
                        scroll: false,
                        ..NavigateOptions::default()
                    };
                    navigate.with_value(|navigate| navigate(&open.href(), options));
                }
                finished.unwrap_or(Ok(()))
            });
        })
    }
}

/// Renders the switch between text and hex digits. Bytes that are not text stay hex.
fn hex_switch(text: RwSignal<String>, notation: RwSignal<Notation>, is_name: bool) -> AnyView {
    let is_hex = move || notation.get() == Notation::Hex;
    let content = move || text.with(|text| notation.get().read(text, b"")).ok();
    let is_binary = move || {
        is_hex()
            && content()
                .is_none_or(|content| Notation::text_or_hex(&content, is_name) == Notation::Hex)
    };
    let toggle = move |event| {
        let chosen = if event_target_checked(&event) {
            Notation::Hex
        } else {
            Notation::Text
        };
        if let Some(content) = untrack(content) {
            notation.set(chosen);
            text.set(chosen.write(&content));
        }
    };

    view! {
        <label class="check">
            <input type="checkbox" prop:checked=is_hex disabled=is_binary on:change=toggle/>
            {if is_name { "Enter the name as hex" } else { "Enter as hex" }}
        </label>
    }
    .into_any()
}

/// Renders a note on how the text represents the value, or the switch to another notation.
fn notation_hint(state: EditorState) -> AnyView {
    let notation = state
        .start
        .with_value(|start| Notation::for_editing(&start.value));
    let toggle = move |event| {
        let is_checked = event_target_checked(&event);
        let notation = if is_checked {
            Notation::CompactJson
        } else {
            Notation::Text
        };
        if let Ok(value) = untrack(|| state.value()) {
            state.notation.set(notation);
            state.text.set(notation.write(&value));
        }
    };

    let hint = match notation {
        Notation::Text => return hex_switch(state.text, state.notation, false),
        Notation::DosText => "Lines are saved with CRLF endings, as before.",
        Notation::MixedText => "Each line keeps its line ending.",
        Notation::Hex => "Binary value, edited as hex.",
        Notation::CompactJson => {
            let is_checked = state.notation.get_untracked() == notation;
            return view! {
                <label class="check">
                    <input type="checkbox" checked=is_checked on:change=toggle/>
                    "Indent while editing, and save as compact JSON"
                </label>
            }
            .into_any();
        }
    };
    view! { <p class="muted small">{hint}</p> }.into_any()
}

/// Edit step: the value beside its diff, and the name of a new key.
#[component]
fn Write(state: EditorState, save: Callback<Edit>) -> impl IntoView {
    let confirm: ConfirmContext = expect_context();
    let proceed = move || untrack(|| state.submit(confirm, save));
    let submit = move |event: SubmitEvent| {
        event.prevent_default();
        proceed();
    };

    let error = Memo::new(move |_| state.syntax_error());
    let label = Signal::derive(move || match error.get() {
        Some(_) => "Save with the error…",
        None if state.is_new() => "Create",
        None => "Save",
    });
    // It does not shrink again, which would move the text under the cursor.
    let is_long = Memo::new(move |was_long: Option<&bool>| {
        was_long == Some(&true) || state.text.with(|text| value_text::is_long(text))
    });

    let name = state.is_new().then(|| {
        view! {
            <Field id="new-key" label="Key" value=state.new_key autocomplete="off" focus=true/>
            <div class="field">{hex_switch(state.new_key, state.key_notation, true)}</div>
        }
    });
    let current_lease = state.base.with_value(|base| base.lease);
    let draft_notice = state.is_kept.then(|| {
        view! { <p class="callout">"Unsaved draft restored. Discard it to see the stored value."</p> }
    });

    let selected = expect_context::<KeysContext>().selected;
    let base_revision = state.base.with_value(|base| base.revision);
    let change_notice = move || {
        let has_changed =
            base_revision != 0 && selected.with(|selected| selected.last_change > base_revision);
        has_changed.then(|| view! { <p class="callout">"This key has changed since you opened it. Saving shows both changes first."</p> })
    };

    let readable = use_auth().readable();
    let overwrite_warning = move || {
        let key = state.key();
        let is_unreadable = !key.is_empty() && !readable.has_key(&key);
        (state.is_new() && is_unreadable).then(|| {
            view! { <p class="callout">"You may not read this key. If it exists, it will be overwritten."</p> }
        })
    };

    let command = move || {
        let key = Some(state.key()).filter(|key| !key.is_empty())?;
        let lease = state.lease.get().flag(base_revision != 0);
        let text = value_text::put_command(&key, &state.value().ok()?, &lease);
        Some(view! { <p class="muted small">"Equivalent command:"</p> <CommandLine text/> })
    };

    view! {
        <form class="edit" class:long=is_long on:submit=submit on:keydown=on_ctrl_enter(proceed)>
            <fieldset class="form" disabled=state.request.is_busy>
                <div class="form">
                    {draft_notice}
                    {change_notice}
                    {name}
                    {overwrite_warning}
                    {state.kubernetes_warning()}
                    {value_field(state, error)}
                </div>
                <div class="form">
                    {(!state.is_new()).then(|| consequences(state))}
                    <LeaseField choice=state.lease current=current_lease/>
                    {move || state.lease.get().describe().map(|note| view! { <p class="callout">{note}</p> })}
                    <div class="edit-actions">
                        <FormError failure=state.request.failure/>
                        <div class="form-buttons">
                            <span class="muted small shortcut"><kbd>"Ctrl"</kbd><kbd>"Enter"</kbd></span>
                            <Discard state/>
                            <SubmitButton label busy=state.request.is_busy/>
                        </div>
                    </div>
                    {command}
                </div>
            </fieldset>
        </form>
    }
}

/// Renders the text, and below it its first error, its syntax and its size.
fn value_field(state: EditorState, error: Memo<Option<FileError>>) -> AnyView {
    let area = NodeRef::<Textarea>::new();
    let error_line = Signal::derive(move || Some(error.get()?.line));
    let show_line = move |_| {
        if let Some((area, line)) = area.get_untracked().zip(error_line.get_untracked()) {
            go_to_line(&area, line);
        }
    };
    let problem = move || {
        let FileError { line, problem } = error.get()?;
        Some(view! { <button type="button" on:click=show_line>"Line "{line}</button>": "{problem} })
    };
    let summary = move || match (state.value(), state.syntax()) {
        (Ok(value), Some(syntax)) => {
            format!("{} · {}", syntax.name(), format::bytes(value.len() as u64))
        }
        (Ok(value), None) => format::bytes(value.len() as u64),
        (Err(error), _) => sentence(&error.to_string()),
    };

    view! {
        <div class="field">
            <label for="new-value">"Value"</label>
            <CodeEditor id="new-value" text=state.text area error_line/>
            <p class="editor-status small"><span class="syntax-error" role="status">{problem}</span><span class="muted">{summary}</span></p>
            {notation_hint(state)}
        </div>
    }
    .into_any()
}

/// Renders what the edit changes, and whom that will reach.
fn consequences(state: EditorState) -> AnyView {
    let value = Memo::new(move |_| state.value().ok());
    let diff = move || {
        let after = state.edited(value.get()?);
        Some(view! { <ValueDiff before=state.base.get_value() after label="Your change"/> })
    };
    view! { <div class="field"><h3>"Your change"</h3>{diff}</div> <WatchedBy key=untrack(|| state.key())/> }
        .into_any()
}

/// Returns a key handler that calls `action` on Ctrl+Enter, or Command+Enter on a Mac.
fn on_ctrl_enter(action: impl Fn() + 'static) -> impl Fn(KeyboardEvent) {
    move |event| {
        if event.key() == "Enter" && (event.ctrl_key() || event.meta_key()) && !event.repeat() {
            event.prevent_default();
            action();
        }
    }
}

/// Link that discards the draft.
#[component]
fn Discard(state: EditorState) -> impl IntoView {
    let context: KeysContext = expect_context();
    let back = move || {
        context.url.with(|url| {
            KeysUrl {
                edit: false,
                ..url.clone()
            }
            .href()
        })
    };
    view! {
        <a href=back class="button" data-noscroll="" on:click=move |_| state.url.with_value(draft::discard)>"Discard"</a>
    }
}

/// Conflict step: their change and ours, each diffed against the common base.
///
/// Continuing to edit keeps that base, so every save returns here. Only "Overwrite" writes over their change.
#[component]
fn ConflictView(state: EditorState, save: Callback<Edit>, conflict: Conflict) -> impl IntoView {
    let Conflict {
        theirs,
        author,
        ours,
    } = conflict;
    let base = state.base.get_value();
    let author = author.unwrap_or_else(|| "another client".to_owned());
    let revision = format::signed(theirs.revision);
    let message = match theirs.revision {
        0 => format!("This key was deleted by {author} while you were editing it."),
        _ if base.revision == 0 && state.is_new() => {
            format!("This key already exists. It was written by {author} at revision {revision}.")
        }
        _ => format!(
            "This key was modified by {author} at revision {revision} while you were editing it."
        ),
    };

    let before = base.clone();
    let original = Notation::of(&base.value).write(&base.value);
    let (new_base, value) = (theirs.clone(), ours.clone());
    let overwrite = move |_| save.run(untrack(|| state.edit(value.clone(), new_base.clone())));

    let continue_editing = move |_| {
        state.request.clear();
        state.editor.update(Editor::continue_editing);
    };

    view! {
        <div class="form edit">
            <p class="callout" role="alert" tabindex="-1" data-first="">{message}</p>
            <h3>"Their change"</h3>
            <ValueDiff before after=theirs label="Their change"/>
            <h3>"Your change"</h3>
            <ValueDiff before=base after=state.edited(ours) label="Your change"/>
            <details><summary>"Original value"</summary><pre tabindex="0">{original}</pre></details>
            <p class="muted small">"Overwrite replaces the other change with your value. To keep that change, add it to your value first."</p>
            <FormError failure=state.request.failure/>
            <div class="form-buttons">
                <Discard state/>
                <button class="destructive" disabled=state.request.is_busy on:click=overwrite>"Overwrite"</button>
                <button class="primary" disabled=state.request.is_busy on:click=continue_editing>"Continue editing"</button>
            </div>
        </div>
    }
}
