//! Declarative forms, all rendered by one component.

use leptos::ev::SubmitEvent;
use leptos::prelude::*;
use leptos::task::spawn_local;

use crate::components::{ChangeFuture, CommandLine, FormError, SubmitButton};
use crate::tab_storage;

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct FormField {
    /// Unique within the page.
    pub(crate) id: &'static str,
    pub(crate) label: &'static str,
    /// Help text below the field. May be empty.
    pub(crate) hint: &'static str,
    pub(crate) kind: FieldKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FieldKind {
    /// Required text.
    Text,
    /// Optional text.
    Optional,
    /// New password.
    Password,
    /// Drop-down list of values and their labels.
    Choice(&'static [(&'static str, &'static str)]),
}

/// Collapsible form that shows the equivalent CLI command and increments `refresh` after a successful submit.
///
/// `prefill` prefills the leading fields. Input other than passwords is saved in session storage until it is submitted,
/// so that it survives a session expiry.
#[component]
pub(crate) fn ChangeForm(
    summary: &'static str,
    fields: Vec<FormField>,
    #[prop(optional)] prefill: Vec<String>,
    submit_label: &'static str,
    command: fn(&[String]) -> String,
    run: fn(Vec<String>) -> ChangeFuture,
    refresh: RwSignal<u32>,
) -> impl IntoView {
    let initial_value = |(index, field): (usize, &FormField)| match (prefill.get(index), field.kind)
    {
        (Some(value), _) => value.clone(),
        (None, FieldKind::Choice([(value, _), ..])) => (*value).to_owned(),
        (None, _) => String::new(),
    };
    let initial: Vec<String> = fields.iter().enumerate().map(initial_value).collect();
    let storage_key = format!("form.{summary}.{}", prefill.join("."));
    let saved = load(&storage_key).filter(|saved| saved.len() == fields.len());
    let has_saved_input = saved.is_some();
    let values = RwSignal::new(saved.unwrap_or_else(|| initial.clone()));
    save_on_change(storage_key, values, initial.clone(), &fields);

    let busy = RwSignal::new(false);
    let failure = RwSignal::new(None);
    let submit = move |event: SubmitEvent| {
        event.prevent_default();
        if busy.get_untracked() {
            return;
        }

        busy.set(true);
        failure.set(None);
        let pending = run(values.get_untracked());
        let initial = initial.clone();

        spawn_local(async move {
            let result = pending.await;
            // No-op if the component has been unmounted.
            let _ = busy.try_set(false);
            match result {
                Ok(()) => {
                    let _ = values.try_set(initial);
                    let _ = refresh.try_update(|count| *count += 1);
                }
                Err(error) => {
                    let _ = failure.try_set(Some(error));
                }
            }
        });
    };

    let fields = fields.into_iter().enumerate();
    let fields = fields
        .map(|(index, field)| view_field(field, index, values))
        .collect_view();
    let line = move || {
        let text = values.with(|values| command(values));
        (!text.is_empty()).then(|| {
            view! {
                <p class="muted small command-label">"Equivalent command:"</p>
                <CommandLine text/>
            }
        })
    };

    view! {
        <details class="more" open=has_saved_input>
            <summary>{summary}</summary>
            <form class="form" on:submit=submit>
                {fields}
                <FormError failure/>
                <SubmitButton label=submit_label busy/>
                {line}
            </form>
        </details>
    }
    .into_any()
}

/// Loads the saved input of a form.
fn load(storage_key: &str) -> Option<Vec<String>> {
    serde_json::from_str(&tab_storage::load(storage_key)?).ok()
}

/// Saves the input whenever it changes, and deletes the saved copy when it equals the initial values.
fn save_on_change(
    storage_key: String,
    values: RwSignal<Vec<String>>,
    initial: Vec<String>,
    fields: &[FormField],
) {
    let kinds: Vec<FieldKind> = fields.iter().map(|field| field.kind).collect();
    Effect::new(move || {
        let saved = values.with(|values| without_passwords(values, &kinds));
        match serde_json::to_string(&saved) {
            Ok(text) if saved != initial => tab_storage::save(&storage_key, &text),
            _ => tab_storage::remove(&storage_key),
        }
    });
}

fn without_passwords(values: &[String], kinds: &[FieldKind]) -> Vec<String> {
    let fields = values.iter().zip(kinds);
    let redact = |(value, kind): (&String, &FieldKind)| match kind {
        FieldKind::Password => String::new(),
        _ => value.clone(),
    };
    fields.map(redact).collect()
}

fn view_field(field: FormField, index: usize, values: RwSignal<Vec<String>>) -> AnyView {
    let FormField {
        id,
        label,
        hint,
        kind,
    } = field;

    let value = move || values.with(|values| values.get(index).cloned().unwrap_or_default());
    let change = move |event| {
        values.update(|values| {
            if let Some(value) = values.get_mut(index) {
                *value = event_target_value(&event);
            }
        });
    };

    let (input_type, autocomplete) = match kind {
        FieldKind::Password => ("password", "new-password"),
        _ => ("text", "off"),
    };
    let input = match kind {
        FieldKind::Choice(choices) => {
            let option = |(value, label): &(&'static str, &'static str)| {
                view! { <option value=*value>{*label}</option> }
            };
            let options = choices.iter().map(option).collect_view();
            view! { <select id=id prop:value=value on:change=change>{options}</select> }.into_any()
        }
        _ => view! {
            <input
                id=id
                type=input_type
                autocomplete=autocomplete
                autocapitalize="none"
                spellcheck="false"
                required=kind != FieldKind::Optional
                prop:value=value
                on:input=change
            />
        }
        .into_any(),
    };

    view! {
        <div class="field">
            <label for=id>{label}</label>
            {input}
            {(!hint.is_empty()).then(|| view! { <p class="muted small">{hint}</p> })}
        </div>
    }
    .into_any()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_are_not_stored() {
        let values = ["ada", "secret", "app"].map(str::to_owned);
        let kinds = [FieldKind::Text, FieldKind::Password, FieldKind::Optional];
        assert_eq!(without_passwords(&values, &kinds), ["ada", "", "app"]);
    }
}
