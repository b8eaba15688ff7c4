//! Timeline of recent leader changes and their causes.

use kvorum_admin_api::{LeaderChange, explain, format};
use leptos::prelude::*;

use crate::components::{PolledView, Timestamp};
use crate::last_response;
use crate::leader_changes::LeaderChanges;

/// Number of changes shown before the list is expanded.
const COLLAPSED_LEN: usize = 6;

#[component]
pub(super) fn LeaderCard() -> impl IntoView {
    let changes: LeaderChanges = expect_context();
    let status = last_response::status(changes.state);
    let response = last_response::response(changes.state);

    // The memo ignores identical responses, so that an expanded list stays expanded.
    let history: Memo<Vec<LeaderChange>> = Memo::new(move |_| {
        let response = response.get();
        response.map_or_else(Vec::new, |changes| changes.to_vec())
    });

    view! {
        <section class="card half leaders">
            <h2>"Leader changes"</h2>
            <PolledView status refresh=changes.refresh lines=4>
                {move || history.with(|history| timeline(history))}
            </PolledView>
        </section>
    }
    .into_any()
}

fn timeline(changes: &[LeaderChange]) -> AnyView {
    if changes.is_empty() {
        return view! {
            <p class="muted">"No leader changes recorded."</p>
        }
        .into_any();
    }

    let (latest, older) = changes.split_at(changes.len().min(COLLAPSED_LEN));
    let older = (!older.is_empty()).then(|| {
        let count = format::plural(older.len() as u64, "older change", "older changes");
        view! { <details class="more"><summary>{count}</summary>{list(older)}</details> }
    });
    view! { {list(latest)} {older} }.into_any()
}

fn list(changes: &[LeaderChange]) -> impl IntoView + use<> {
    let line = |change: &LeaderChange| {
        view! {
            <li>
                <Timestamp unix_ms=change.unix_ms/>
                <span>{explain::explain_leader_change(change)}</span>
                <small>{format!("term {}", change.term)}</small>
            </li>
        }
    };
    view! { <ol class="timeline changes">{changes.iter().map(line).collect_view()}</ol> }
}
