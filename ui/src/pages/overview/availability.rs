//! Whether the site was down: a strip of the last 14 days, one sentence, and a dialog that lists the outages and rejections.

use kvorum_admin_api::availability::Interruption;
use kvorum_admin_api::health::{CheckName, CheckSeverity};
use kvorum_ui_logic::charts::outages;
use kvorum_ui_logic::pages::overview::tiles;
use leptos::prelude::*;

use crate::charts::history::HistoryContext;
use crate::components::{Dialog, Timestamp};
use crate::live_context::use_live;

/// Seconds before and after an outage that its link to the charts shows.
const CONTEXT_S: u64 = 120;

#[component]
pub(super) fn AvailabilityLine() -> impl IntoView {
    let availability = expect_context::<HistoryContext>().availability;
    let open = RwSignal::new(false);

    // The outages are polled, and the live state is ahead of them by up to a minute.
    let lacks_quorum = use_live().select(|overview| {
        let mut checks = overview.checks.iter();
        let is_critical = checks.any(|check| {
            check.name == CheckName::Quorum && check.severity == CheckSeverity::Critical
        });
        // The tiles say so before the check has ended its grace period.
        is_critical || tiles::lacks_quorum(overview)
    });
    let is_behind = Memo::new(move |_| {
        let is_listed = availability
            .get()
            .is_some_and(|known| known.outages.iter().any(|outage| outage.is_ongoing));
        lacks_quorum.get() && !is_listed
    });

    let days = move || {
        let mut days = outages::days(availability.get().as_deref());
        if is_behind.get() {
            days.pop();
            days.push("unknown");
        }
        days.into_iter()
            .map(|state| view! { <i data-day=state></i> })
            .collect_view()
    };
    let summary = move || match availability.get() {
        _ if is_behind.get() => "This member has no quorum now".to_owned(),
        Some(availability) => availability.summary(),
        None => "Availability is unknown".to_owned(),
    };

    // A memo, so that a refresh does not replace a link that has the focus.
    let listed = Memo::new(move |_| match availability.get() {
        Some(availability) => availability.interruptions(),
        None => Vec::new(),
    });

    view! {
        <div class="availability">
            <span class="days" title="The last 14 days" aria-hidden="true">{days}</span>
            <span>{summary}</span>
            <Show when=move || !listed.with(Vec::is_empty)>
                <button class="text-button" on:click=move |_| open.set(true)>"Outages"</button>
            </Show>
            <Dialog open title="Outages".to_owned() wide=true>
                <section class="attention">
                    <ul role="list">{move || listed.get().into_iter().rev().map(row).collect_view()}</ul>
                </section>
            </Dialog>
        </div>
    }
    .into_any()
}

fn row(Interruption { period, text }: Interruption) -> AnyView {
    let (unix_ms, end_s) = (period.0, period.1 / 1000);
    let from_s = (unix_ms / 1000).saturating_sub(CONTEXT_S);
    let href = format!("/metrics?from={from_s}&to={}", end_s + CONTEXT_S);

    view! {
        <li data-level="critical">
            <Timestamp unix_ms/>
            <p>{text}</p>
            <div class="attention-actions"><a class="button" href=href>"Charts"</a></div>
        </li>
    }
    .into_any()
}
