//! Form components: labeled field, submit button with progress, and error message.

use leptos::html::Input;
use leptos::prelude::*;

use crate::api::ApiError;
use crate::tab_storage;

/// Text field. `kind` and `fills` are the HTML attributes `type` and `autocomplete`. With `kept`, what is typed stays in
/// the browser's tab until its account signs out.
#[component]
pub(crate) fn Field(
    id: &'static str,
    label: &'static str,
    value: RwSignal<String>,
    #[prop(default = "text")] kind: &'static str,
    fills: &'static str,
    #[prop(optional)] hint: &'static str,
    #[prop(optional)] focus: bool,
    #[prop(optional)] fixed: bool,
    #[prop(optional)] may_be_empty: bool,
    #[prop(optional)] kept: bool,
) -> impl IntoView {
    let input = NodeRef::<Input>::new();
    if focus {
        Effect::new(move || {
            if let Some(input) = input.get() {
                let _ = input.focus();
            }
        });
    }

    let slot = kept.then(|| format!("field.{id}"));
    if let Some(earlier) = slot.as_deref().and_then(tab_storage::load) {
        value.set(earlier);
    }

    let typed = move |event| {
        let text = event_target_value(&event);
        if let Some(slot) = &slot {
            tab_storage::keep(slot, &text);
        }
        value.set(text);
    };

    let hint_id = format!("{id}-hint");
    let described = (!hint.is_empty()).then(|| hint_id.clone());
    let hint = (!hint.is_empty()).then(|| view! { <p class="quiet small" id=hint_id>{hint}</p> });
    view! {
        <div class="field">
            <label for=id>{label}</label>
            <input
                id=id
                node_ref=input
                type=kind
                autocomplete=fills
                autocapitalize="none"
                spellcheck="false"
                required=!may_be_empty
                readonly=fixed
                aria-describedby=described
                prop:value=value
                on:input=typed
            />
            {hint}
        </div>
    }
}

/// Submit button, disabled until the response arrives.
#[component]
pub(crate) fn SubmitButton(
    #[prop(into)] label: Signal<&'static str>,
    busy: RwSignal<bool>,
) -> impl IntoView {
    view! {
        <button class="primary" type="submit" disabled=busy aria-busy=move || busy.get().to_string()>
            {move || if busy.get() { "One moment" } else { label.get() }}
        </button>
    }
}

/// Error message of a form, announced by screen readers.
#[component]
pub(crate) fn FormError(failure: RwSignal<Option<ApiError>>) -> impl IntoView {
    let text = move || failure.get().map(|failure| sentence(&failure.message));
    view! {
        <div role="alert">
            {move || text().map(|text| view! { <p class="refused">{text}</p> })}
        </div>
    }
}

/// Formats an error of the server as a sentence, with a capital letter and a full stop.
pub(crate) fn sentence(message: &str) -> String {
    let mut text = message.to_owned();
    // Only ASCII letters: the tables for others are large, and the messages are English.
    if let Some(first) = text.get_mut(..1) {
        first.make_ascii_uppercase();
    }
    if !text.ends_with(['.', '!', '?']) {
        text.push('.');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::sentence;

    #[test]
    fn a_refusal_reads_as_a_sentence() {
        assert_eq!(sentence("the name is wrong"), "The name is wrong.");
        assert_eq!(sentence("Élan."), "Élan.");
    }
}
