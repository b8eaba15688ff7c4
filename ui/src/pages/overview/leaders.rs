//! Timeline of the last leader changes, with their reasons.

use kvorum_console_api::{LeaderChange, explain, format};
use leptos::prelude::*;

use crate::components::{Answered, Moment};
use crate::last_answer;
use crate::leader_changes::LeaderChanges;

/// Number of changes that are shown at once.
const SHOWN: usize = 6;

#[component]
pub(super) fn LeaderCard() -> impl IntoView {
    let changes: LeaderChanges = expect_context();
    let status = last_answer::status(changes.state);
    let answer = last_answer::answer(changes.state);

    // An answer with the same changes leaves the list, and what was opened in it, as it is.
    let known: Memo<Vec<LeaderChange>> = Memo::new(move |_| {
        let answer = answer.get();
        answer.map_or_else(Vec::new, |changes| changes.to_vec())
    });

    view! {
        <section class="card half leaders">
            <h2>"Leader changes"</h2>
            <Answered status again=changes.again lines=4>
                {move || known.with(|known| timeline(known))}
            </Answered>
        </section>
    }
    .into_any()
}

fn timeline(changes: &[LeaderChange]) -> AnyView {
    if changes.is_empty() {
        return view! {
            <p class="quiet">"None yet. When another member takes over, this list says when, from whom and why."</p>
        }
        .into_any();
    }

    let (newest, older) = changes.split_at(changes.len().min(SHOWN));
    let older = (!older.is_empty()).then(|| {
        let count = format::plural(older.len() as u64, "older change", "older changes");
        view! { <details class="more"><summary>{count}</summary>{list(older)}</details> }
    });
    view! { {list(newest)} {older} }.into_any()
}

fn list(changes: &[LeaderChange]) -> impl IntoView + use<> {
    let line = |change: &LeaderChange| {
        view! {
            <li>
                <Moment unix_ms=change.unix_ms/>
                <span>{explain::explain_leader_change(change)}</span>
                <small>{format!("term {}", change.term)}</small>
            </li>
        }
    };
    view! { <ol class="timeline changes">{changes.iter().map(line).collect_view()}</ol> }
}
