//! Commit latency heatmap for one member or for all members.

use leptos::prelude::*;

use super::chart::{ChartFrame, ChartGroup};
use crate::charts::heatmap::Heatmap;
use crate::charts::history::HistoryContext;
use crate::charts::lines::Members;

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

    let text = move || map.with(|map| map.describe(group.cursor.get()));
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
            <span class="legend heat-text">{text}</span>
        </div>
    };

    view! {
        <ChartFrame
            title="Commit latency distribution"
            note="Color intensity shows the number of writes"
            summary
            scale
            legend=legend.into_any()
        >
            {shades}
        </ChartFrame>
    }
}
