//! Write latency heatmap for one member or for all members.

use kvorum_console_api::MemberReport;
use leptos::prelude::*;
use leptos_router::hooks::use_location;

use super::chart::{ChartFrame, ChartGroup};
use crate::charts::chart_span::replace_parameters;
use crate::charts::heatmap::Heatmap;
use crate::charts::history::{HistoryContext, member_name};
use crate::components::{LinkTab, LinkTabs};
use crate::query::use_query;

/// Query parameter that holds the selected member's name.
const MEMBER: &str = "member";

#[component]
pub(crate) fn HeatmapChart() -> impl IntoView {
    let history: HistoryContext = expect_context();
    let group: ChartGroup = expect_context();
    let query = use_query();
    let member = Memo::new(move |_| query.with(|query| query.get(MEMBER)));
    let map = Memo::new(move |_| {
        let member = member.get();
        history.latest.with(|latest| {
            let Some(latest) = latest else {
                return Heatmap::default();
            };
            let members = latest.response.members.iter();
            let selected = members.filter(|report| {
                member
                    .as_ref()
                    .is_none_or(|name| *name == member_name(report))
            });
            let points = selected.filter_map(MemberReport::report).flatten();
            Heatmap::new(points, latest.time(), latest.response.step_s)
        })
    });

    let text = move || map.with(|map| map.describe(group.cursor.get()));
    let summary = Signal::derive(move || {
        format!(
            "Write latency distribution. {}",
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
            <LinkTabs label="Member" choices=choices(history, member)/>
        </div>
    };

    view! {
        <ChartFrame
            title="Write latency distribution"
            note="Color intensity shows the number of writes"
            summary
            scale
            legend=legend.into_any()
        >
            {shades}
        </ChartFrame>
    }
}

/// Returns one tab for all members and one per member.
fn choices(history: HistoryContext, selected: Memo<Option<String>>) -> Memo<Vec<LinkTab<String>>> {
    let location = use_location();
    Memo::new(move |_| {
        let path = location.pathname.get();
        let search = location.search.get();
        let choice = |member: Option<String>| LinkTab {
            href: replace_parameters(&path, &search, &[(MEMBER, member.as_deref())]),
            selected: selected.with(|selected| *selected == member),
            label: member.unwrap_or_else(|| "All members".to_owned()),
        };

        let members = history.latest.with(|latest| {
            let members = latest.iter().flat_map(|latest| &latest.response.members);
            members.map(member_name).collect::<Vec<_>>()
        });
        let choices = std::iter::once(None).chain(members.into_iter().map(Some));
        choices.map(choice).collect()
    })
}
