//! Field for the lease that the editor attaches to a key.

use kvorum_admin_api::{LeaseId, LeaseSummary, format};
use kvorum_ui_logic::components::form::sentence;
use kvorum_ui_logic::pages::keys::editor::lease_choice::{DEFAULT_TTL_S, LeaseChoice};
use leptos::prelude::*;

use crate::api;
use crate::loader::use_loader;

/// Lease picker. `current` is the ID of the key's lease.
#[component]
pub(super) fn LeaseField(choice: RwSignal<LeaseChoice>, current: Option<LeaseId>) -> impl IntoView {
    let leases = use_loader(|| (), |()| api::leases(""));
    let options = move || {
        let listed = leases.get().unwrap_or_default();
        let chosen = choice.get_untracked();
        let option = |(choice, label): (LeaseChoice, String)| {
            let is_selected = choice.option() == chosen.option();
            view! { <option value=choice.option() selected=is_selected>{label}</option> }
        };
        options(current, &chosen, &listed.leases)
            .into_iter()
            .map(option)
            .collect_view()
    };

    let is_new = Memo::new(move |_| matches!(choice.get(), LeaseChoice::New(_)));
    let hint = move || {
        let failure = leases
            .status
            .failure
            .get()
            .map(|failure| sentence(&failure.message));
        choice.with(LeaseChoice::describe).or(failure)
    };

    view! {
        <div class="lease-fields">
            <div class="field">
                <label for="key-lease">"Lease"</label>
                <select
                    id="key-lease"
                    on:change=move |event| choice.set(LeaseChoice::from_option(&event_target_value(&event)))
                >
                    {options}
                </select>
            </div>
            {move || is_new.get().then(|| ttl_field(choice))}
            {move || hint().map(|hint| view! { <p class="muted small">{hint}</p> })}
        </div>
    }
    .into_any()
}

fn ttl_field(choice: RwSignal<LeaseChoice>) -> AnyView {
    let initial = match choice.get_untracked() {
        LeaseChoice::New(ttl_s) => ttl_s,
        _ => DEFAULT_TTL_S,
    };
    let on_input = move |event| {
        let ttl_s = event_target_value(&event).parse().unwrap_or_default();
        choice.set(LeaseChoice::New(ttl_s));
    };

    view! {
        <div class="field">
            <label for="key-ttl">"TTL (seconds)"</label>
            <input id="key-ttl" type="number" min="1" required value=initial.to_string() on:input=on_input/>
        </div>
    }
    .into_any()
}

/// Returns the choices with their labels.
fn options(
    current: Option<LeaseId>,
    chosen: &LeaseChoice,
    leases: &[LeaseSummary],
) -> Vec<(LeaseChoice, String)> {
    let mut options = match current {
        None => vec![(LeaseChoice::Keep, "No lease".to_owned())],
        Some(id) => vec![
            (LeaseChoice::Keep, format!("Keep {id}")),
            (LeaseChoice::Detach, "No lease".to_owned()),
        ],
    };
    options.push((LeaseChoice::New(DEFAULT_TTL_S), "New lease".to_owned()));

    for lease in leases.iter().filter(|lease| Some(lease.id) != current) {
        let ttl = format::duration(lease.ttl_s.saturating_mul(1000));
        let keys = format::plural(lease.key_count, "key", "keys");
        let label = format!("{} · TTL {ttl} · {keys}", lease.id);
        options.push((LeaseChoice::Existing(lease.id), label));
    }

    // The lease of a draft may have expired.
    if let LeaseChoice::Existing(id) = chosen
        && options.iter().all(|(choice, _)| choice != chosen)
    {
        options.push((chosen.clone(), id.to_string()));
    }
    options
}
