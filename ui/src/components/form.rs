//! Form components: labeled field, submit button with progress, and error message.

use kvorum_ui_logic::api::ApiError;
use kvorum_ui_logic::components::form::sentence;
use leptos::html::Input;
use leptos::prelude::*;

use crate::tab_storage;

/// Labeled text input. `kind` is the HTML `type` attribute. With `persist`, the input is saved in session storage until
/// the user signs out.
#[component]
pub(crate) fn Field(
    id: &'static str,
    label: &'static str,
    value: RwSignal<String>,
    #[prop(default = "text")] kind: &'static str,
    autocomplete: &'static str,
    #[prop(optional)] hint: &'static str,
    #[prop(optional)] focus: bool,
    #[prop(optional)] readonly: bool,
    #[prop(optional)] optional: bool,
    #[prop(optional)] persist: bool,
) -> impl IntoView {
    let input = NodeRef::<Input>::new();
    if focus {
        Effect::new(move || {
            if let Some(input) = input.get() {
                let _ = input.focus();
            }
        });
    }

    let storage_key = persist.then(|| format!("field.{id}"));
    if let Some(saved) = storage_key.as_deref().and_then(tab_storage::load) {
        value.set(saved);
    }

    let on_input = move |event| {
        let text = event_target_value(&event);
        if let Some(storage_key) = &storage_key {
            tab_storage::save(storage_key, &text);
        }
        value.set(text);
    };

    let hint_id = format!("{id}-hint");
    let described = (!hint.is_empty()).then(|| hint_id.clone());
    let hint = (!hint.is_empty()).then(|| view! { <p class="muted small" id=hint_id>{hint}</p> });
    view! {
        <div class="field">
            <label for=id>{label}</label>
            <input
                id=id
                node_ref=input
                type=kind
                autocomplete=autocomplete
                autocapitalize="none"
                spellcheck="false"
                required=!optional
                readonly=readonly
                aria-describedby=described
                prop:value=value
                on:input=on_input
            />
            {hint}
        </div>
    }
}

/// Submit button, disabled until the response arrives.
#[component]
pub(crate) fn SubmitButton(
    #[prop(into)] label: Signal<&'static str>,
    #[prop(optional, into)] busy: Signal<bool>,
) -> impl IntoView {
    view! {
        <button class="primary" type="submit" disabled=busy aria-busy=move || busy.get().to_string()>
            {move || if busy.get() { "Please wait…" } else { label.get() }}
        </button>
    }
}

/// Error message of a form, announced by screen readers.
#[component]
pub(crate) fn FormError(#[prop(into)] failure: Signal<Option<ApiError>>) -> impl IntoView {
    let text = move || failure.get().map(|failure| sentence(&failure.message));
    view! {
        <div role="alert">
            {move || text().map(|text| view! { <p class="form-error">{text}</p> })}
        </div>
    }
}
