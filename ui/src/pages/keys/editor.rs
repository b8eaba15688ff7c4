//! Key editor. It shows the diff of the edit, and both sides of a write conflict.

use std::time::Duration;

use kvorum_admin_api::{
    ByteString, ChangeKind, ErrorCode, KeyVersion, PutKeyRequest, endpoints, format,
};
use kvorum_key_files::FileError;
use kvorum_key_files::syntax::Syntax;
use kvorum_ui_logic::api::ApiError;
use kvorum_ui_logic::components::dialogs::confirm::Confirmation;
use kvorum_ui_logic::components::form::sentence;
use kvorum_ui_logic::icons::IconName;
use kvorum_ui_logic::keys_url::KeysUrl;
use kvorum_ui_logic::text::bytes::{self, is_kubernetes_key};
use kvorum_ui_logic::text::value_text::{self, InvalidHex, Notation};
use leptos::ev::{KeyboardEvent, SubmitEvent};
use leptos::html::Textarea;
use leptos::prelude::*;
use leptos::task::spawn_local;
use leptos_router::NavigateOptions;
use leptos_router::hooks::use_navigate;
use wasm_bindgen::JsCast as _;
use web_sys::HtmlElement;

use super::KeysContext;
use super::code::{CodeEditor, go_to_line};
use super::draft::{self, Draft};
use super::lease_field::{LeaseChoice, LeaseField};
use super::masking::MaskedValue;
use super::version_diff::{ValueDiff, Version, version};
use super::watchers::WatchedBy;
use crate::api;
use crate::async_value::use_async_value;
use crate::auth::use_auth;
use crate::components::{
    CommandLine, ConfirmContext, ErrorView, Field, FormError, Icon, Skeleton, SubmitButton,
};

/// Number of changes that are searched for the author of a conflicting one.
const CONFLICT_HISTORY: i64 = 5;
/// A text of more than this size is compared, checked and written to session storage only after a pause in the typing.
const INSTANT_BYTES_MAX: usize = 4096;
const TYPING_PAUSE: Duration = Duration::from_millis(400);

#[derive(Clone, Debug, PartialEq)]
enum EditorStep {
    /// Editing the value.
    Write,

    /// The key was modified concurrently. Holds their change and our value.
    Conflict(TheirChange, Vec<u8>),
}

/// The change that a save has run into.
#[derive(Clone, Debug, PartialEq)]
struct TheirChange {
    version: Version,
    /// Who made it; `None` if the history does not say.
    author: Option<String>,
}

#[derive(Clone, Copy)]
struct EditorState {
    url: StoredValue<KeysUrl>,
    new_key: RwSignal<String>,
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
    base: RwSignal<Version>,
    /// Key that `base` is a version of.
    base_key: RwSignal<Vec<u8>>,
    step: RwSignal<EditorStep>,
    busy: RwSignal<bool>,
    failure: RwSignal<Option<ApiError>>,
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

    // Use a separate signal, so that refreshing the listing does not reset the editor.
    let refresh = RwSignal::new(0);
    let request = Memo::new(move |_| (params.get(), context.is_revealed()));
    let opened = use_async_value(request, refresh, |(url, reveal)| async move {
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
            {move || opened.with(|opened| match (&opened.value, &opened.failure) {
                (Some((_, None)), _) => view! { <MaskedValue/> }.into_any(),
                (Some((url, Some(draft))), _) => {
                    view! { <Form url=url.clone() draft=draft.clone()/> }.into_any()
                }
                (None, Some(failure)) => {
                    view! { <ErrorView failure=failure.clone() refresh latest=String::new()/> }
                        .into_any()
                }
                (None, None) => view! { <Skeleton lines=6/> }.into_any(),
            })}
        </article>
    }
}

#[component]
fn Form(url: KeysUrl, draft: Draft) -> impl IntoView {
    let state = EditorState {
        base_key: RwSignal::new(url.key.clone().unwrap_or_default()),
        url: StoredValue::new(url),
        new_key: RwSignal::new(draft.new_key),
        text: RwSignal::new(draft.text),
        settled: Trigger::new(),
        previous_syntax: Syntax::of_value(&draft.base.value),
        notation: RwSignal::new(draft.notation),
        lease: RwSignal::new(draft.lease),
        start: StoredValue::new(draft.start),
        is_kept: draft.is_kept,
        base: RwSignal::new(draft.base),
        step: RwSignal::new(EditorStep::Write),
        busy: RwSignal::new(false),
        failure: RwSignal::new(None),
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
        state.step.track();
        // Saving disables the form, which drops the focus, so a failure restores it.
        state.failure.track();
        if before.is_some() || !state.is_new() {
            // The new step is not in the DOM until the next frame.
            request_animation_frame(focus_step);
        }
    });

    let save = state.save_callback();
    move || match state.step.get() {
        EditorStep::Write => view! { <Write state save/> }.into_any(),

        EditorStep::Conflict(theirs, ours) => {
            view! { <Conflict state save theirs ours/> }.into_any()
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
            text: self.text.get_untracked(),
            notation: self.notation.get(),
            lease: self.lease.get(),
            start: self.start.get_value(),
            base: self.base.get(),
            is_kept: self.is_kept,
        }
    }

    fn key(self) -> Vec<u8> {
        let opened = self.url.with_value(|url| url.key.clone());
        opened.unwrap_or_else(|| self.new_key.get_untracked().into_bytes())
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
        let is_owned = Memo::new(move |_| {
            self.new_key.track();
            self.is_kubernetes()
        });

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
        self.new_key.track();
        Syntax::of_name(&self.key()).or(self.previous_syntax)
    }

    fn syntax_error(self) -> Option<FileError> {
        self.syntax()?.check(&self.value().ok()?).err()
    }

    /// Saves the value, after a confirmation if it has a syntax error.
    fn submit(self, confirm: ConfirmContext, save: Callback<Vec<u8>>) {
        self.failure.set(None);
        let value = match self.value() {
            Ok(value) => value,
            Err(error) => return self.set_error(ErrorCode::InvalidArgument, error.to_string()),
        };
        let error = self.syntax_error().filter(|_| !self.is_unchanged(&value));
        let Some((syntax, error)) = self.syntax().zip(error) else {
            return save.run(value);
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
                save.run(value.clone());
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

    /// Returns `true` if saving would only add a revision, and wake the key's watchers.
    fn is_unchanged(self, value: &[u8]) -> bool {
        self.expected_revision() != 0
            && self.lease.get_untracked() == LeaseChoice::Keep
            && self.base.with_untracked(|base| base.value == value)
    }

    /// Returns the expected mod revision, or 0 if the key must not exist.
    fn expected_revision(self) -> i64 {
        if self.base_key.get_untracked() == self.key() {
            self.base.with_untracked(|base| base.revision)
        } else {
            0
        }
    }

    fn set_error(self, code: ErrorCode, message: String) {
        self.failure.set(Some(ApiError {
            code: Some(code),
            message,
            request_id: None,
        }));
    }

    /// Returns a callback that saves a value and then navigates to the key.
    fn save_callback(self) -> Callback<Vec<u8>> {
        let context: KeysContext = expect_context();
        let navigate = StoredValue::new_local(use_navigate());
        Callback::new(move |value: Vec<u8>| {
            self.busy.set(true);
            self.failure.set(None);
            let key = self.key();
            let is_revealed = untrack(|| self.draft().is_revealed());
            let lease = self.lease.get_untracked();
            let request = PutKeyRequest {
                key: ByteString::new(&key),
                value: ByteString::new(&value),
                expected_revision: self.expected_revision(),
                lease: None,
                replace_masked: is_revealed,
            };
            let url = self.url.get_value();
            let is_unchanged = self.is_unchanged(&value);

            spawn_local(async move {
                let result = if is_unchanged {
                    Ok(None)
                } else {
                    put(request, lease).await
                };
                if matches!(result, Ok(None)) {
                    draft::discard(&url);
                    let _ = context.refresh.try_update(|count| *count += 1);
                }

                // `try_set` returns the value if the editor has been unmounted in the meantime.
                if self.busy.try_set(false).is_some() {
                    return;
                }

                match result {
                    Ok(None) => {
                        let open = context
                            .url
                            .with_untracked(|url| url.latest_version().open(&key));
                        let options = NavigateOptions {
                            scroll: false,
                            ..NavigateOptions::default()
                        };
                        navigate.with_value(|navigate| navigate(&open.href(), options));
                    }
                    Ok(Some(theirs)) => {
                        self.step.set(EditorStep::Conflict(theirs, value));
                    }
                    Err(error) => self.failure.set(Some(error)),
                }
            });
        })
    }
}

/// Writes a key. Returns the other change if there is a conflict.
async fn put(
    mut request: PutKeyRequest,
    lease: LeaseChoice,
) -> Result<Option<TheirChange>, ApiError> {
    request.lease = lease.resolve().await?;
    let conflict = match api::call(endpoints::PutKey, &request).await {
        Err(error) if error.code == Some(ErrorCode::Conflict) => error,
        other => return other.map(|_| None),
    };

    let key = request.key.bytes();
    let theirs = version(&key, None, request.replace_masked).await?;
    let version = theirs.ok_or(ApiError {
        message:
            "this key already exists and its value is masked; open the key and reveal it to edit it"
                .to_owned(),
        ..conflict
    })?;

    // The key may have changed again since it was read.
    let is_theirs = |change: &&KeyVersion| match change.change {
        ChangeKind::Put { .. } => change.revision == version.revision,
        ChangeKind::Delete => version.revision == 0,
    };
    let history = api::history(&key, None, CONFLICT_HISTORY).await?;
    let author = history
        .versions
        .iter()
        .find(is_theirs)
        .map(|change| change.author.to_string());
    Ok(Some(TheirChange { version, author }))
}

/// Renders a note on how the text represents the value, or the switch for indenting compact JSON.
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
        Notation::Text => return ().into_any(),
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
fn Write(state: EditorState, save: Callback<Vec<u8>>) -> impl IntoView {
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
        view! { <Field id="new-key" label="Key" value=state.new_key autocomplete="off" focus=true/> }
    });
    let current_lease = state.base.with_untracked(|base| base.lease);
    let draft_notice = state.is_kept.then(|| {
        view! { <p class="callout">"Unsaved draft restored. Discard it to see the stored value."</p> }
    });
    let auth = use_auth();

    let overwrite_warning = move || {
        // Only the server knows, because a role may also grant a range.
        let is_listed = |key: &str| {
            auth.readable()
                .iter()
                .any(|prefix| key.as_bytes().starts_with(&prefix.bytes()))
        };
        let may_be_unreadable = state
            .new_key
            .with(|key| !key.is_empty() && !auth.can_read_all() && !is_listed(key));
        (state.is_new() && may_be_unreadable).then(|| {
            view! { <p class="callout">"If you cannot read this key and it exists, it will be overwritten."</p> }
        })
    };

    let command = move || {
        state.new_key.track();
        let key = Some(state.key()).filter(|key| !key.is_empty())?;
        let lease = state.lease.get().flag(state.expected_revision() != 0);
        let text = value_text::put_command(&key, &state.value().ok()?, &lease);
        Some(view! { <p class="muted small">"Equivalent command:"</p> <CommandLine text/> })
    };

    view! {
        <form class="edit" class:long=is_long on:submit=submit on:keydown=on_ctrl_enter(proceed)>
            <fieldset class="form" disabled=state.busy>
                <div class="form">
                    {draft_notice}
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
                        <FormError failure=state.failure/>
                        <div class="form-buttons">
                            <span class="muted small shortcut"><kbd>"Ctrl"</kbd><kbd>"Enter"</kbd></span>
                            <Discard state/>
                            <SubmitButton label busy=state.busy/>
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
        Some(view! { <ValueDiff before=state.base.get() after label="Your change"/> })
    };
    view! { <div class="field"><h3>"Your change"</h3>{diff}</div> <WatchedBy key=state.key()/> }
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
fn Conflict(
    state: EditorState,
    save: Callback<Vec<u8>>,
    theirs: TheirChange,
    ours: Vec<u8>,
) -> impl IntoView {
    let TheirChange {
        version: theirs,
        author,
    } = theirs;
    let base = state.base.get_untracked();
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
    let overwrite = move |_| {
        state.base.set(new_base.clone());
        state.base_key.set(state.key());
        save.run(value.clone());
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
            <FormError failure=state.failure/>
            <div class="form-buttons">
                <Discard state/>
                <button class="destructive" disabled=state.busy on:click=overwrite>"Overwrite"</button>
                <button class="primary" disabled=state.busy on:click=move |_| state.step.set(EditorStep::Write)>"Continue editing"</button>
            </div>
        </div>
    }
}
