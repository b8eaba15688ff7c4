//! Rendering of a `Form`.

use std::sync::Arc;

use kvorum_ui_logic::api::ApiError;
use kvorum_ui_logic::components::dialogs::confirm::form::{
    CHECKED, FieldKind, Form, FormField, FormOutcome, FormValues,
};
use kvorum_ui_logic::components::form::sentence;
use kvorum_ui_logic::json;
use leptos::ev::{Event, MouseEvent, SubmitEvent};
use leptos::html;
use leptos::prelude::*;
use leptos::task::spawn_local;

use crate::components::{CommandLine, ConfirmContext, FormError, with_code};
use crate::tab_storage;

/// Input of a form: a list of values for each field.
type Input = RwSignal<Vec<Vec<String>>>;

/// State of the form's requests.
#[derive(Clone, Copy)]
struct Progress {
    busy: RwSignal<bool>,
    failure: RwSignal<Option<ApiError>>,
    /// Result of the secondary action.
    message: RwSignal<Option<String>>,
}

impl Progress {
    /// Returns `false` if a request is already in flight.
    fn start(self) -> bool {
        if self.busy.get_untracked() {
            return false;
        }

        self.busy.set(true);
        self.failure.set(None);
        self.message.set(None);
        true
    }

    /// Shows the error, if any. Returns `false` if the dialog has been closed in the meantime.
    fn finish(self, error: Option<&ApiError>) -> bool {
        let _ = self.failure.try_set(error.cloned());
        self.busy.try_set(false).is_none()
    }
}

/// Returns the session storage key for the draft of the form with this title.
pub(super) fn draft_key(title: &str) -> String {
    format!("form.{title}")
}

/// Renders the fields and buttons of a form. Increments `refresh` after a successful submit.
pub(super) fn form_view(
    form: Arc<Form>,
    confirm: ConfirmContext,
    refresh: RwSignal<u32>,
) -> AnyView {
    let input = create_input(&form);
    let form = StoredValue::new(form);
    let values = Memo::new(move |_| input.with(|input| form.get_value().values(input)));
    let progress = Progress {
        busy: RwSignal::new(false),
        failure: RwSignal::new(None),
        message: RwSignal::new(None),
    };

    let submit = move |event: SubmitEvent| {
        event.prevent_default();
        if !progress.start() {
            return;
        }

        let request = (form.get_value().submit)(values.get_untracked());
        spawn_local(async move {
            let result = request.await;
            let is_open = progress.finish(result.as_ref().err());
            let Ok(outcome) = result else { return };
            let _ = refresh.try_update(|count| *count += 1);
            match outcome {
                // A result can hold a secret that is returned only once, so it reopens the dialog.
                FormOutcome::View(title, view) => confirm.show_result(title, view),
                FormOutcome::Next(next) if is_open => confirm.open(next),
                FormOutcome::Close if is_open => confirm.close(),
                _ => {}
            }
        });
    };

    let element = NodeRef::<html::Form>::new();
    Effect::new(move || focus_first_field(element));

    let form = form.get_value();
    let fields = form
        .fields
        .iter()
        .cloned()
        .enumerate()
        .map(|(index, field)| conditional_field(field, index, input, values));
    let text =
        (!form.text.is_empty()).then(|| view! { <p class="confirm-text">{form.text.clone()}</p> });
    let message = move || {
        let text = progress.message.get()?;
        Some(view! { <p class="form-success">{sentence(&text)}</p> })
    };

    let submit_label = form.submit_label;
    let busy = progress.busy;
    view! {
        {text}
        <form class="form" node_ref=element on:submit=submit on:input=move |_| progress.message.set(None)>
            {fields.collect_view()}
            <FormError failure=progress.failure/>
            <div role="status">{message}</div>
            <div class="form-buttons" aria-busy=move || busy.get().to_string()>
                {secondary_button(&form, element, values, progress)}
                <button type="button" on:click=move |_| confirm.close()>"Cancel"</button>
                <button class="primary" type="submit" disabled=busy>
                    {submit_label}
                </button>
            </div>
        </form>
        {command_line(&form, values)}
    }
    .into_any()
}

/// Creates the input signal, from the saved draft if there is one.
fn create_input(form: &Arc<Form>) -> Input {
    let input = RwSignal::new(form.initial_input());
    if !form.keeps_draft {
        return input;
    }

    let key = draft_key(&form.title);
    let saved: Option<Vec<Vec<String>>> =
        tab_storage::load(&key).and_then(|text| json::parse(&text));
    if let Some(saved) = saved.filter(|saved| saved.len() == form.fields.len()) {
        input.set(saved);
    }

    let form = Arc::clone(form);
    Effect::new(move || {
        let draft = input.with(|input| form.draft(input));
        tab_storage::save(&key, &serde_json::to_string(&draft).unwrap_or_default());
    });
    input
}

/// Focuses the first field when the form replaces another one in a dialog that is already open.
fn focus_first_field(element: NodeRef<html::Form>) {
    use wasm_bindgen::JsCast as _;

    let Some(form) = element.get() else { return };
    let first = form.query_selector("input, select, textarea, button");
    if let Ok(Some(first)) = first {
        let _ = first.unchecked_into::<web_sys::HtmlElement>().focus();
    }
}

fn secondary_button(
    form: &Form,
    element: NodeRef<html::Form>,
    values: Memo<FormValues>,
    progress: Progress,
) -> Option<AnyView> {
    let (label, run) = form.secondary.clone()?;
    let on_click = move |_: MouseEvent| {
        let is_valid = element
            .get_untracked()
            .is_some_and(|form| form.report_validity());
        if !is_valid || !progress.start() {
            return;
        }

        let request = run(values.get_untracked());
        spawn_local(async move {
            let result = request.await;
            progress.finish(result.as_ref().err());
            let _ = progress.message.try_set(result.ok());
        });
    };

    // Not disabled while busy, because a disabled button loses the focus.
    Some(
        view! { <button type="button" class="form-secondary" on:click=on_click>{label}</button> }
            .into_any(),
    )
}

fn command_line(form: &Form, values: Memo<FormValues>) -> Option<AnyView> {
    let command = form.command.clone()?;
    let line = move || {
        let text = values.with(|values| command(values));
        (!text.is_empty()).then(|| {
            view! {
                <p class="muted small command-label">"Equivalent command:"</p>
                <CommandLine text/>
            }
        })
    };
    Some(line.into_any())
}

fn conditional_field(
    field: FormField,
    index: usize,
    input: Input,
    values: Memo<FormValues>,
) -> AnyView {
    let condition = field.clone();
    let is_shown = Memo::new(move |_| values.with(|values| condition.is_shown(values)));
    (move || {
        is_shown
            .get()
            .then(|| field_view(field.clone(), index, input))
    })
    .into_any()
}

fn field_view(field: FormField, index: usize, input: Input) -> AnyView {
    let id = format!("field-{index}");
    let hint_id = (!field.hint.is_empty()).then(|| format!("{id}-hint"));
    let hint = hint_id
        .clone()
        .map(|id| view! { <p class="muted small" id=id>{field.hint.clone()}</p> });

    // A memo, so that typing in one field does not rewrite the others.
    let value =
        Memo::new(move |_| input.with(|input| input[index].first().cloned().unwrap_or_default()));
    let change =
        move |event: Event| input.update(|input| input[index] = vec![event_target_value(&event)]);

    let control = match field.kind {
        FieldKind::Note => {
            return view! { <p class="callout">{with_code(&field.label)}</p> }.into_any();
        }
        FieldKind::Checkbox => {
            let checkbox = checkbox(CHECKED.to_owned(), field.label, index, input);
            return view! { <div class="field">{checkbox}{hint}</div> }.into_any();
        }
        FieldKind::Picker => {
            let options = field
                .options
                .into_iter()
                .map(|(value, label)| checkbox(value, label, index, input));
            return view! {
                <fieldset class="field">
                    <legend>{field.label}</legend>
                    <div class="picker">{options.collect_view()}</div>
                    {hint}
                </fieldset>
            }
            .into_any();
        }
        FieldKind::Select => {
            let current = value.get_untracked();
            let option = |(value, label): (String, String)| {
                let is_selected = value == current;
                view! { <option value=value selected=is_selected>{label}</option> }
            };
            let options = field.options.into_iter().map(option).collect_view();
            view! { <select id=id.clone() aria-describedby=hint_id on:change=change>{options}</select> }.into_any()
        }
        FieldKind::Multiline => view! {
            <textarea
                id=id.clone()
                rows="4"
                spellcheck="false"
                placeholder=field.placeholder
                required=field.is_required
                aria-describedby=hint_id
                prop:value=value
                on:input=change
            ></textarea>
        }
        .into_any(),
        FieldKind::Input(input_type) => view! {
            <input
                id=id.clone()
                type=input_type
                autocomplete=field.autocomplete
                autocapitalize="none"
                spellcheck="false"
                placeholder=field.placeholder
                required=field.is_required
                aria-describedby=hint_id
                prop:value=value
                on:input=change
            />
        }
        .into_any(),
    };

    view! { <div class="field"><label for=id>{field.label}</label>{control}{hint}</div> }.into_any()
}

/// Renders a checkbox that adds `value` to the field's values, or removes it.
fn checkbox(value: String, label: String, index: usize, input: Input) -> AnyView {
    let is_checked = input.with_untracked(|input| input[index].contains(&value));
    let toggle = move |event: Event| {
        input.update(|input| {
            input[index].retain(|other| !other.is_empty() && *other != value);
            if event_target_checked(&event) {
                input[index].push(value.clone());
            }
        });
    };

    view! { <label class="check"><input type="checkbox" checked=is_checked on:change=toggle/>{label}</label> }
        .into_any()
}
