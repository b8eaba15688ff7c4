//! The state of the cluster in a word or two, and how many more failures it tolerates.

use kvorum_admin_api::Overview;
use kvorum_admin_api::health::{self, HealthSummary, Severity};
use kvorum_admin_api::quorum::Quorum;
use leptos::prelude::*;

use crate::live_context::use_live;

/// Heading of the page. `children` continue the sentence beside it.
#[component]
pub(super) fn Verdict(children: Children) -> impl IntoView {
    let context = use_live();
    let verdict = Memo::new(move |_| {
        let summary = context.summary.get()?;
        context.live.with(|live| match &live.overview {
            Some(overview) if !live.is_outdated(context.clock_ms.get()) => {
                Some(verdict(overview, summary))
            }
            _ => Some(summary),
        })
    });

    view! {
        <div class="health-summary" data-level=move || verdict.get().map(|verdict| verdict.severity.word())>
            <h1 tabindex="-1"><span class="sr-only">"Overview: "</span>{move || verdict.get().map(|verdict| verdict.title)}</h1>
            <p><span>{move || verdict.get().map(|verdict| verdict.reason)}</span>{children()}</p>
        </div>
    }
}

/// Replaces the description of a failing check, which the banner shows, with its effect on the quorum.
fn verdict(overview: &Overview, summary: HealthSummary) -> HealthSummary {
    let quorum = Quorum::of(&overview.members);
    let has_alert = super::attention::alerts(&overview.checks).next().is_some();
    if !has_alert {
        return summary;
    }

    let title = match summary.severity {
        Severity::Warning if quorum.online < quorum.voters => "Degraded".to_owned(),
        Severity::Warning => "Needs attention".to_owned(),
        Severity::Good | Severity::Critical => summary.title,
    };
    let reason = health::describe_tolerance(overview);
    HealthSummary {
        title,
        reason,
        ..summary
    }
}
