//! Rendering of a `Form`.

use std::sync::Arc;

use kvorum_ui_logic::components::dialogs::confirm::form::{
    CHECKED, FieldKind, Form, FormField, FormOutcome, FormValues,
};
use kvorum_ui_logic::components::form::sentence;
use leptos::ev::{Event, MouseEvent, SubmitEvent};
use leptos::html;
use leptos::prelude::*;

use crate::components::{CommandLine, ConfirmContext, FormError, with_code};
use crate::submit::{Submit, use_submit};
use crate::tab_storage;

/// Input of a form: a list of values for each field.
type Input = RwSignal<Vec<Vec<String>>>;

/// Returns the session storage key for the draft of the form with this title.
pub(super) fn draft_key(title: &str) -> String {
    format!("form.{title}")
}

/// Renders the fields and buttons of a form.
pub(super) fn form_view(form: Arc<Form>, confirm: ConfirmContext) -> AnyView {
    let input = create_input(&form);
    let form = StoredValue::new(form);
    let values = Memo::new(move |_| input.with(|input| form.get_value().values(input)));
    let request = use_submit();
    // Result of the secondary action.
    let success = RwSignal::new(None::<String>);

    let submit = move |event: SubmitEvent| {
        event.prevent_default();
        let (form, values) = (form.get_value(), values.get_untracked());
        success.set(None);
        request.send(async move {
            let result = (form.submit)(values.clone()).await;
            let outcome = result.map_err(|error| form.with_labels(error, &values))?;
            confirm.edits.notify();

            let is_open = request.is_mounted();
            match outcome {
                // A result can hold a secret that is returned only once, so it reopens the dialog.
                FormOutcome::View(title, view) => confirm.show_result(title, view),
                FormOutcome::Next(next) if is_open => confirm.open(next),
                FormOutcome::Close if is_open => confirm.close(),
                _ => {}
            }
            Ok(())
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
        let text = success.get()?;
        Some(view! { <p class="form-success">{sentence(&text)}</p> })
    };

    let submit_label = form.submit_label;
    let busy = request.is_busy;
    view! {
        {text}
        <form class="form" node_ref=element on:submit=submit on:input=move |_| success.set(None)>
            {fields.collect_view()}
            <FormError failure=request.failure/>
            <div role="status">{message}</div>
            <div class="form-buttons" aria-busy=move || busy.get().to_string()>
                {secondary_button(&form, element, values, request, success)}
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
        tab_storage::load(&key).and_then(|text| serde_json::from_str(&text).ok());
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
    form: &Arc<Form>,
    element: NodeRef<html::Form>,
    values: Memo<FormValues>,
    request: Submit,
    success: RwSignal<Option<String>>,
) -> Option<AnyView> {
    let (label, run) = form.secondary.clone()?;
    let form = Arc::clone(form);
    let on_click = move |_: MouseEvent| {
        let is_valid = element
            .get_untracked()
            .is_some_and(|form| form.report_validity());
        if !is_valid {
            return;
        }

        let (form, run, values) = (Arc::clone(&form), Arc::clone(&run), values.get_untracked());
        success.set(None);
        request.send(async move {
            let result = run(values.clone()).await;
            success.try_set(Some(
                result.map_err(|error| form.with_labels(error, &values))?,
            ));
            Ok(())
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
