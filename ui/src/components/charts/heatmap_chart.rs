//! Commit latency heatmap for one member or for all members.

use kvorum_admin_api::format;
use kvorum_ui_logic::charts::heatmap::{Heatmap, SHADES};
use kvorum_ui_logic::charts::lines::Members;
use leptos::prelude::*;

use super::chart::{ChartFrame, ChartGroup};
use crate::charts::history::HistoryContext;

#[component]
pub(crate) fn HeatmapChart() -> impl IntoView {
    let history: HistoryContext = expect_context();
    let group: ChartGroup = expect_context();
    let map = Memo::new(move |_| {
        let member = history.member.get();
        history
            .latest
            .get()
            .map_or_else(Heatmap::default, |latest| {
                let points = Members::new(&latest.response, member.as_deref())
                    .reports()
                    .flatten();
                Heatmap::new(points, latest.time(), latest.response.step_s)
            })
    });

    let text = move || view! { <p>{move || map.with(|map| map.describe(group.cursor.get()))}</p> };
    let summary = Signal::derive(move || {
        format!(
            "Commit latency distribution. {}",
            map.with(|map| map.describe(None))
        )
    });
    let scale = Signal::derive(move || map.with(Heatmap::scale));
    let shades = move || {
        let shade = |(shade, path): (usize, String)| {
            view! { <path class="heat" data-shade=shade.to_string() d=path/> }
        };
        let paths = map.with(Heatmap::paths).into_iter();
        paths.enumerate().map(shade).collect_view()
    };

    let legend = view! {
        <div class="legends">
            <span class="legend heat-scale">
                "1"
                {(0..SHADES).map(|shade| view! { <i class="heat" data-shade=shade.to_string()></i> }).collect_view()}
                {move || format::plural(map.with(Heatmap::max_count), "write", "writes")}
            </span>
        </div>
    };

    view! {
        <ChartFrame
            title="Commit latency distribution"
            note="Writes by time (across) and latency (up, on a logarithmic scale)"
            tooltip=text
            summary
            scale
            legend=legend.into_any()
        >
            {shades}
        </ChartFrame>
    }
}
