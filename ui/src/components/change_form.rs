//! Forms described as data, one view for all of them.

use leptos::ev::SubmitEvent;
use leptos::prelude::*;
use leptos::task::spawn_local;

use crate::components::{ChangeFuture, CommandLine, FormError, SubmitButton};
use crate::tab_storage;

/// Field of a form.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct FormField {
    /// Unique within the page.
    pub(crate) id: &'static str,
    pub(crate) label: &'static str,
    /// Explanation below the field, or empty.
    pub(crate) hint: &'static str,
    pub(crate) kind: FieldKind,
}

/// Kind of a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FieldKind {
    /// Text that must not be empty.
    Text,
    /// Text that may be empty.
    Optional,
    /// New password.
    Password,
    /// One of these values, each with its label.
    Choice(&'static [(&'static str, &'static str)]),
}

/// Form behind a summary line. It shows the command that makes the same change with what is typed so far, and
/// increments `again` after the change. The first fields begin with the values in `given`. What is typed, except for
/// passwords, stays in the browser's tab until the change is made, so that an expired login loses nothing.
#[component]
pub(crate) fn ChangeForm(
    summary: &'static str,
    fields: Vec<FormField>,
    #[prop(optional)] given: Vec<String>,
    yes: &'static str,
    command: fn(&[String]) -> String,
    run: fn(Vec<String>) -> ChangeFuture,
    again: RwSignal<u32>,
) -> impl IntoView {
    let first = |(index, field): (usize, &FormField)| match (given.get(index), field.kind) {
        (Some(value), _) => value.clone(),
        (None, FieldKind::Choice([(value, _), ..])) => (*value).to_owned(),
        (None, _) => String::new(),
    };
    let initial: Vec<String> = fields.iter().enumerate().map(first).collect();
    let slot = format!("form.{summary}.{}", given.join("."));
    let kept = load(&slot).filter(|kept| kept.len() == fields.len());
    let is_kept = kept.is_some();
    let typed = RwSignal::new(kept.unwrap_or_else(|| initial.clone()));
    keep_typed(slot, typed, initial.clone(), &fields);

    let busy = RwSignal::new(false);
    let failure = RwSignal::new(None);
    let submit = move |event: SubmitEvent| {
        event.prevent_default();
        if busy.get_untracked() {
            return;
        }

        busy.set(true);
        failure.set(None);
        let running = run(typed.get_untracked());
        let initial = initial.clone();

        spawn_local(async move {
            let answer = running.await;
            // Without effect if the page no longer exists.
            let _ = busy.try_set(false);
            match answer {
                Ok(()) => {
                    let _ = typed.try_set(initial);
                    let _ = again.try_update(|again| *again += 1);
                }
                Err(refused) => {
                    let _ = failure.try_set(Some(refused));
                }
            }
        });
    };

    let fields = fields.into_iter().enumerate();
    let fields = fields
        .map(|(index, field)| view_field(field, index, typed))
        .collect_view();
    let line = move || {
        let text = typed.with(|typed| command(typed));
        (!text.is_empty()).then(|| {
            view! {
                <p class="quiet small ask-same">"The same in a shell:"</p>
                <CommandLine text/>
            }
        })
    };

    view! {
        <details class="more" open=is_kept>
            <summary>{summary}</summary>
            <form class="form" on:submit=submit>
                {fields}
                <FormError failure/>
                <SubmitButton label=yes busy/>
                {line}
            </form>
        </details>
    }
    .into_any()
}

/// Returns what was typed into a form earlier.
fn load(slot: &str) -> Option<Vec<String>> {
    serde_json::from_str(&tab_storage::load(slot)?).ok()
}

/// Stores what is typed whenever it changes, and nothing while it is as in the beginning.
fn keep_typed(
    slot: String,
    typed: RwSignal<Vec<String>>,
    initial: Vec<String>,
    fields: &[FormField],
) {
    let kinds: Vec<FieldKind> = fields.iter().map(|field| field.kind).collect();
    Effect::new(move || {
        let kept = typed.with(|typed| without_passwords(typed, &kinds));
        match serde_json::to_string(&kept) {
            Ok(text) if kept != initial => tab_storage::keep(&slot, &text),
            _ => tab_storage::remove(&slot),
        }
    });
}

fn without_passwords(typed: &[String], kinds: &[FieldKind]) -> Vec<String> {
    let fields = typed.iter().zip(kinds);
    let keep = |(value, kind): (&String, &FieldKind)| match kind {
        FieldKind::Password => String::new(),
        _ => value.clone(),
    };
    fields.map(keep).collect()
}

fn view_field(field: FormField, index: usize, typed: RwSignal<Vec<String>>) -> AnyView {
    let FormField {
        id,
        label,
        hint,
        kind,
    } = field;

    let value = move || typed.with(|typed| typed.get(index).cloned().unwrap_or_default());
    let change = move |event| {
        typed.update(|typed| {
            if let Some(place) = typed.get_mut(index) {
                *place = event_target_value(&event);
            }
        });
    };

    let (input_type, fills) = match kind {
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
                autocomplete=fills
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
            {(!hint.is_empty()).then(|| view! { <p class="quiet small">{hint}</p> })}
        </div>
    }
    .into_any()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_are_not_stored() {
        let typed = ["ada", "secret", "app"].map(str::to_owned);
        let kinds = [FieldKind::Text, FieldKind::Password, FieldKind::Optional];
        assert_eq!(without_passwords(&typed, &kinds), ["ada", "", "app"]);
    }
}
