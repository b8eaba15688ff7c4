//! Choice of the lease that the editor attaches to a key.

use kvorum_admin_api::{LeaseId, LeaseSummary, format};
use kvorum_ui_logic::api::ApiError;
use kvorum_ui_logic::components::form::sentence;
use leptos::prelude::*;
use serde::{Deserialize, Serialize};

use crate::api;
use crate::async_value::use_async_value;

/// TTL that is suggested for a new lease, in seconds.
const DEFAULT_TTL_S: i64 = 3600;

/// Lease of the key after saving.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum LeaseChoice {
    /// The current lease, if there is one.
    #[default]
    Keep,
    Detach,
    /// The lease with this ID.
    Existing(LeaseId),
    /// A new lease with this TTL in seconds.
    New(i64),
}

impl LeaseChoice {
    /// Returns the value of the `option` element.
    fn option(&self) -> String {
        match self {
            Self::Keep => "keep".to_owned(),
            Self::Detach => "none".to_owned(),
            Self::Existing(id) => id.to_string(),
            Self::New(_) => "new".to_owned(),
        }
    }

    fn from_option(option: &str) -> Self {
        match option {
            "keep" => Self::Keep,
            "none" => Self::Detach,
            "new" => Self::New(DEFAULT_TTL_S),
            id => id.parse().map(Self::Existing).unwrap_or_default(),
        }
    }

    /// Returns the `lease` field of the put request. Grants the lease if it is new.
    pub(super) async fn resolve(self) -> Result<Option<LeaseId>, ApiError> {
        Ok(match self {
            Self::Keep => None,
            Self::Detach => Some(LeaseId(0)),
            Self::Existing(id) => Some(id),
            Self::New(ttl_s) => Some(api::grant_lease(ttl_s).await?.id),
        })
    }

    /// Returns the option of `etcdctl put` with its leading space.
    pub(super) fn flag(&self, key_exists: bool) -> String {
        match self {
            Self::Keep if key_exists => " --ignore-lease".to_owned(),
            Self::Keep | Self::Detach => String::new(),
            Self::Existing(id) => format!(" --lease={id}"),
            Self::New(ttl_s) => format!(" --lease=$(etcdctl lease grant {ttl_s} | cut -d' ' -f2)"),
        }
    }

    /// Describes the consequence of the choice; `None` if nothing changes.
    pub(super) fn describe(&self) -> Option<String> {
        match self {
            Self::Keep => None,
            Self::Detach => {
                Some("The key is detached from its lease and no longer expires.".to_owned())
            }
            Self::Existing(id) => Some(format!(
                "The key is deleted when lease {id} expires or is revoked."
            )),
            Self::New(ttl_s) => {
                let ttl = format::duration(ttl_s.unsigned_abs().saturating_mul(1000));
                Some(format!(
                    "The key is deleted after {ttl} unless its new lease is renewed."
                ))
            }
        }
    }
}

/// Lease picker. `current` is the ID of the key's lease.
#[component]
pub(super) fn LeaseField(choice: RwSignal<LeaseChoice>, current: Option<LeaseId>) -> impl IntoView {
    let leases = use_async_value(Memo::new(|_| ()), RwSignal::new(0), |()| api::leases(""));
    let options = move || {
        let listed = leases
            .with(|leases| leases.value.clone())
            .unwrap_or_default();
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
            .with(|leases| leases.failure.clone())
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
        let remaining = format::duration(lease.remaining_ms);
        let keys = format::plural(lease.key_count, "key", "keys");
        let label = format!("{} · {remaining} left · {keys}", lease.id);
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
