//! The keys of a plan, each of which can be left out.

use kvorum_admin_api::plan::{KeyPlan, PlanAction, PlannedKey};
use kvorum_admin_api::{ByteString, format};
use kvorum_ui_logic::pages::keys::rows::preview_change;
use kvorum_ui_logic::text::bytes;
use leptos::prelude::*;

use super::job::Job;
use crate::pages::keys::version_diff::key_diff;
use crate::time_zone;

pub(super) fn table(job: &Job, plan: &KeyPlan, excluded: RwSignal<Vec<ByteString>>) -> AnyView {
    if plan.keys.is_empty() {
        return ().into_any();
    }

    let rows: Vec<_> = plan
        .keys
        .iter()
        .map(|key| row(job, key, excluded))
        .collect();
    let unlisted = plan.differing() - plan.keys.len() as u64;
    let more = (unlisted > 0).then(|| {
        let keys = format::plural(unlisted, "more key is", "more keys are");
        view! { <p class="muted">{keys}" not listed."</p> }
    });
    let last_column = if matches!(job, Job::RollBack(_)) {
        "Rolls back"
    } else {
        "Last change"
    };

    view! {
        <div class="plan-keys" tabindex="0" role="region" aria-label="Keys">
            <table>
                <thead>
                    <tr>
                        <td></td>
                        <th scope="col">"Key"</th>
                        <th scope="col">"Action"</th>
                        <th scope="col">"Difference"</th>
                        <th scope="col">{last_column}</th>
                    </tr>
                </thead>
                <tbody>{rows}</tbody>
            </table>
            {more}
        </div>
    }
    .into_any()
}

/// Returns the name by which the style sheet colors an action.
pub(super) const fn kind(action: PlanAction) -> &'static str {
    match action {
        PlanAction::Create => "added",
        PlanAction::Delete => "deleted",
        PlanAction::Overwrite => "changed",
        PlanAction::Keep => "kept",
    }
}

fn row(job: &Job, key: &PlannedKey, excluded: RwSignal<Vec<ByteString>>) -> AnyView {
    let name = bytes::escaped(bytes::last_segment(&key.diff.key.bytes(), job.parent()));
    let (action, action_name) = (key.action, job.action_name(key.action));
    let is_fixed = action == PlanAction::Keep || key.is_denied();
    let diff = StoredValue::new(key.diff.clone());

    let is_selected = Memo::new(move |_| {
        !is_fixed && diff.with_value(|diff| !excluded.with(|excluded| excluded.contains(&diff.key)))
    });
    let toggle = move |event| {
        let key = diff.with_value(|diff| diff.key.clone());
        excluded.update(|excluded| {
            excluded.retain(|other| *other != key);
            excluded.extend((!event_target_checked(&event)).then_some(key));
        });
    };
    let kind = move || {
        kind(if is_selected.get() {
            action
        } else {
            PlanAction::Keep
        })
    };
    let is_expanded = RwSignal::new(false);

    view! {
        <tr>
            <td><input type="checkbox" aria-label=format!("Include {name}") disabled=is_fixed prop:checked=is_selected on:change=toggle/></td>
            <th scope="row"><code>{name.clone()}</code></th>
            <td data-kind=kind>{move || if is_selected.get() { action_name } else { "Keep" }}</td>
            <td class="difference">
                <button title="Show the diff" aria-expanded=move || is_expanded.get().to_string() on:click=move |_| is_expanded.update(|is_open| *is_open = !*is_open)>
                    <code>{preview_change(&key.diff)}</code>
                </button>
            </td>
            <td class="undoes">{last_change(job, key)}</td>
        </tr>
        {move || is_expanded.get().then(|| view! { <tr class="expanded"><td colspan="5">{diff.with_value(key_diff)}</td></tr> })}
    }
    .into_any()
}

/// Says why a key is left out, or whose change would be overwritten.
fn last_change(job: &Job, key: &PlannedKey) -> AnyView {
    if key.is_denied() {
        return "no write permission".into_any();
    }
    let Some(change) = &key.last_change else {
        return ().into_any();
    };

    let author = change.author.name();
    let time = change.unix_ms.map(time_zone::short).unwrap_or_default();
    let is_later = match job {
        Job::RollBack(rollback) => (rollback.entry.as_ref()).is_some_and(|entry| {
            change.revision > entry.last_revision || change.author != entry.author
        }),
        _ => false,
    };
    if is_later {
        let text = format!("a later change by {author}");
        view! { <span class="badge" data-level="warning" title=time>{text}</span> }.into_any()
    } else {
        format!("{author}, {time}")
            .trim_end_matches(", ")
            .to_owned()
            .into_any()
    }
}
