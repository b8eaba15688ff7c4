//! Heat map of the durations of writes, of one member or of all.

use kvorum_console_api::MemberReport;
use leptos::prelude::*;
use leptos_router::hooks::use_location;

use crate::charts::chart_span::replace_parameters;
use crate::charts::heat::HeatMap;
use crate::charts::history::{HistoryContext, member_name};
use crate::components::chart::{ChartFrame, ChartGroup};
use crate::components::{LinkTab, LinkTabs};
use crate::query::use_query;

/// Parameter of the address with the name of the member.
const MEMBER: &str = "member";

#[component]
pub(crate) fn HeatChart() -> impl IntoView {
    let (history, group): (HistoryContext, ChartGroup) = (expect_context(), expect_context());
    let query = use_query();
    let member = Memo::new(move |_| query.with(|query| query.get(MEMBER)));
    let map = Memo::new(move |_| {
        let member = member.get();
        history.shown.with(|shown| {
            let Some(shown) = shown else {
                return HeatMap::default();
            };
            let members = shown.response.members.iter();
            let chosen = members
                .filter(|report| member.as_ref().is_none_or(|it| *it == member_name(report)));
            let points = chosen.filter_map(MemberReport::report).flatten();
            HeatMap::new(points, shown.time(), shown.response.step_s)
        })
    });

    let text = move || map.with(|map| map.describe(group.cursor.get()));
    let summary = Signal::derive(move || {
        format!("Duration of writes. {}", map.with(|map| map.describe(None)))
    });
    let scale = Signal::derive(move || map.with(HeatMap::scale));
    let shades = move || {
        let shade = |(shade, path): (usize, String)| {
            view! { <path class="heat" data-shade=shade.to_string() d=path/> }
        };
        let paths = map.with(HeatMap::paths).into_iter();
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
            title="All writes by duration"
            note="the darker, the more writes took this long"
            summary
            scale
            legend=legend.into_any()
        >
            {shades}
        </ChartFrame>
    }
}

/// Returns links to the heat maps of all members together and of each one.
fn choices(history: HistoryContext, chosen: Memo<Option<String>>) -> Memo<Vec<LinkTab<String>>> {
    let location = use_location();
    Memo::new(move |_| {
        let path = location.pathname.get();
        let search = location.search.get();
        let choice = |member: Option<String>| LinkTab {
            href: replace_parameters(&path, &search, &[(MEMBER, member.as_deref())]),
            chosen: chosen.with(|chosen| *chosen == member),
            label: member.unwrap_or_else(|| "All members".to_owned()),
        };

        let members = history.shown.with(|shown| {
            let members = shown.iter().flat_map(|shown| &shown.response.members);
            members.map(member_name).collect::<Vec<_>>()
        });
        let choices = std::iter::once(None).chain(members.into_iter().map(Some));
        choices.map(choice).collect()
    })
}
