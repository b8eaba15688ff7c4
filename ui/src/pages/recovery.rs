//! Recovery page: the members' logs, the newest backup, and the options for a cluster without a quorum.

use std::sync::Arc;

use kvorum_admin_api::recovery::{
    RecoveryAction, RecoveryMember, RecoveryOption, RecoveryPlan, RecoveryStep,
};
use kvorum_admin_api::{base64, endpoints};
use kvorum_ui_logic::components::tables::data_tables::{Cell, DataTable, TableRow};
use leptos::prelude::*;

use crate::components::{CodeBlock, ConfirmContext, PageHeader, PolledView, table_card, with_code};
use crate::loader::{Loader, use_get};

const REFRESH_MS: u32 = 3000;

type SharedPlan = Option<Arc<RecoveryPlan>>;

#[component]
pub(crate) fn RecoveryPage() -> impl IntoView {
    let Loader {
        last: response,
        status,
    } = use_get(endpoints::GetRecoveryPlan).poll(REFRESH_MS);

    // Compared by value, so that a refresh keeps the selection and the scroll positions.
    let plan: Memo<SharedPlan> = Memo::new(move |_| response.get());
    let followed = Memo::new(move |previous: Option<&SharedPlan>| {
        followed_plan(previous.cloned().flatten(), plan.get())
    });
    let choice = RwSignal::new(None);

    let download = move || {
        let text = base64::encode(followed.get()?.to_text().as_bytes());
        let href = format!("data:text/plain;base64,{text}");
        Some(view! { <a class="button" href=href download="recovery-plan.txt">"Download plan"</a> })
    };
    let summary = move || plan.get().map(|plan| summary(&plan));
    let members = Signal::derive(move || plan.get().map(|plan| members_table(&plan)));
    let confirm = ConfirmContext::provide();
    let is_resolved = Memo::new(move |_| plan.get().is_some_and(|plan| plan.options.is_empty()));
    let options = move || {
        let plan = followed.get()?;
        if is_resolved.get() {
            remaining_steps(&plan, choice.get())
        } else {
            Some(options(plan, choice))
        }
    };

    view! {
        <div class="page recovery">
            <PageHeader help="What to do when the cluster has lost its quorum.">{download}</PageHeader>
            <PolledView status lines=6>{summary}{table_card(members, false, confirm)}{options}</PolledView>
        </div>
    }
    .into_any()
}

/// Returns the plan whose steps are shown. The steps themselves stop the members and form a new, healthy cluster before
/// the other members have rejoined, so the earlier plan is kept once the cluster ID changes.
fn followed_plan(previous: SharedPlan, current: SharedPlan) -> SharedPlan {
    let current = current?;
    if current.options.is_empty() {
        previous.filter(|previous| previous.cluster_id != current.cluster_id)
    } else {
        Some(current)
    }
}

fn summary(plan: &RecoveryPlan) -> AnyView {
    let level = if plan.options.is_empty() {
        "good"
    } else {
        "critical"
    };

    view! {
        <section class="card recovery-status" data-level=level>
            <h2>{plan.title.clone()}</h2>
            <p>{with_code(&plan.advice)}</p>
        </section>
    }
    .into_any()
}

fn members_table(plan: &RecoveryPlan) -> DataTable {
    let row = |member: &RecoveryMember| {
        let [name, role, state, log @ .., last_contact] = member.cells();
        let is_online = member.log.is_some() && member.last_contact_unix_ms.is_none();
        let state = Cell::Badge(
            if is_online { "good" } else { "critical" },
            state,
            String::new(),
        );
        let last_contact = member
            .last_contact_unix_ms
            .map_or(Cell::text(last_contact), Cell::Time);

        let mut cells = vec![Cell::text(&name), Cell::text(role), state];
        // An empty cell takes no line on a phone.
        let known = |text| {
            Cell::text(if member.log.is_some() {
                text
            } else {
                String::new()
            })
        };
        cells.extend(log.map(known).into_iter().chain([last_contact]));
        TableRow {
            id: name,
            cells,
            actions: Vec::new(),
        }
    };

    DataTable {
        title: "Members and backup".to_owned(),
        notes: vec![format!("Backup: {}", plan.backup)],
        columns: &RecoveryMember::COLUMNS,
        rows: plan.members.iter().map(row).collect(),
        ..DataTable::default()
    }
}

/// Shows all options side by side, and the steps of the chosen one, which is the recommended one at first.
fn options(plan: Arc<RecoveryPlan>, choice: RwSignal<Option<RecoveryAction>>) -> AnyView {
    let actions: Vec<RecoveryAction> = plan.options.iter().map(|option| option.action).collect();
    let selected = Memo::new(move |_| {
        let chosen = choice.get();
        actions
            .iter()
            .position(|action| Some(*action) == chosen)
            .unwrap_or_default()
    });

    let card = |(index, option): (usize, &RecoveryOption)| {
        let action = option.action;
        let is_selected = move || (selected.get() == index).to_string();
        view! {
            <button class="recovery-option" aria-pressed=is_selected on:click=move |_| choice.set(Some(action))>
                <span><b>{option.title.clone()}</b>{(index == 0).then(|| view! { <span class="badge">"Recommended"</span> })}</span>
                <span class="muted small"><b>"Loses: "</b>{option.loss.clone()}</span>
            </button>
        }
    };
    let cards = plan.options.iter().enumerate().map(card).collect_view();
    let steps = move || Some(steps(plan.options.get(selected.get())?, &plan.warnings));

    view! { <div class="recovery-options" role="group" aria-label="Options">{cards}</div>{steps} }
        .into_any()
}

/// Shows the steps that formed the new cluster, because the other members may still have to rejoin.
fn remaining_steps(plan: &RecoveryPlan, choice: Option<RecoveryAction>) -> Option<AnyView> {
    let chosen = plan
        .options
        .iter()
        .find(|option| Some(option.action) == choice);
    let option = chosen.or(plan.options.first())?;
    let note = [
        "The new cluster is running. Continue with the steps that add the other members."
            .to_owned(),
    ];
    (option.action != RecoveryAction::Wait).then(|| steps(option, &note))
}

fn steps(option: &RecoveryOption, warnings: &[String]) -> AnyView {
    let warnings = if option.action == RecoveryAction::Wait {
        &[]
    } else {
        warnings
    };
    let warning =
        |text: &String| view! { <p class="inline-notice"><span>{with_code(text)}</span></p> };

    view! {
        <section class="card table-card">
            <header><h2>{option.title.clone()}</h2></header>
            {warnings.iter().map(warning).collect_view()}
            {step_list(&option.steps)}
        </section>
    }
    .into_any()
}

/// Renders numbered steps, each with its host and its commands.
pub(super) fn step_list(steps: &[RecoveryStep]) -> AnyView {
    let step = |step: &RecoveryStep| {
        let text = step.commands.join("\n");
        let commands = (!text.is_empty()).then(|| view! { <CodeBlock text subject="commands"/> });
        view! {
            <li>
                <h3>"On "{step.host.clone()}</h3>
                <p class="muted">{with_code(&step.text)}</p>
                {commands}
            </li>
        }
    };
    view! { <ol class="recovery-steps">{steps.iter().map(step).collect_view()}</ol> }.into_any()
}
