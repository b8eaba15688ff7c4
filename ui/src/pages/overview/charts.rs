//! Bottom row of the page: the charts of commit latency and requests, and what happened last.

use kvorum_admin_api::Latency;
use kvorum_ui_logic::charts::lines::Quantile;
use kvorum_ui_logic::charts::plot::Unit;
use kvorum_ui_logic::pages::overview::tiles::writes_per_s;
use leptos::prelude::*;

use super::activity::{Activity, events};
use super::next_steps::NextSteps;
use crate::auth::use_auth;
use crate::charts::history::HistoryContext;
use crate::components::{Chart, HistoryCharts, leader_marks};

#[component]
pub(super) fn Charts() -> impl IntoView {
    let history: HistoryContext = expect_context();
    let latency = history.lines(|members| {
        vec![
            members.latency("p99", "a", Latency::Commit, Quantile::P99),
            members.latency("median", "c", Latency::Commit, Quantile::Median),
        ]
    });
    let marks = leader_marks(history);
    let requests = history.lines(|members| {
        members.smooth(vec![
            members.sum("reads", "a", &|point| Some(point.requests.range)),
            members.sum("writes", "c", &|point| Some(writes_per_s(point))),
            members.sum("errors", "e", &|point| Some(point.errors_per_s)),
        ])
    });

    let is_idle = use_auth().is_idle().get_untracked();
    let feeds = move || {
        if is_idle {
            events()
        } else {
            view! { <NextSteps/><Activity/> }.into_any()
        }
    };

    view! {
        <HistoryCharts label="Activity" is_quiet=true>
            <div class="third"><Chart title="Commit latency" lines=latency unit=Unit::Millis marks/></div>
            <div class="third"><Chart title="Requests" lines=requests unit=Unit::Frequency/></div>
            <div class="third card feeds"><div>{feeds()}</div></div>
        </HistoryCharts>
    }
}
