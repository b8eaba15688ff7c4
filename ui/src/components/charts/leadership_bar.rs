//! Bars of the leadership timeline. They need the contexts [`HistoryContext`] and [`LeaderChanges`].

use kvorum_admin_api::{LeaderChange, MemberId, explain, format};
use kvorum_ui_logic::charts::leadership::{self, Period};
use kvorum_ui_logic::charts::outages::{self, HostPeriods};
use kvorum_ui_logic::charts::plot::TimeRange;
use leptos::prelude::*;

use crate::charts::history::HistoryContext;
use crate::leader_changes::LeaderChanges;
use crate::live_context::use_live;
use crate::time_zone;

/// Share of the range that a term needs for a label to fit.
const LABELED_PERCENT_MIN: f64 = 22.0;

/// One host's lane: since when it is a member, when it led, why that ended, and when it was down.
#[component]
pub(crate) fn LeadershipBar(member_id: MemberId) -> impl IntoView {
    let member = use_live().select(move |overview| {
        let mut members = overview.members.iter();
        let member = members.find(|member| member.id == member_id)?;
        Some((member.name.clone(), member.unreachable_since_unix_ms))
    });
    lane(member.into())
}

/// The lane of a member that has been removed.
#[component]
pub(crate) fn FormerLeadershipBar(name: String) -> impl IntoView {
    lane(Signal::stored(Some((name, None))))
}

/// `member` is the name, and the time since which it has been offline.
fn lane(member: Signal<Option<(String, Option<u64>)>>) -> AnyView {
    let history: HistoryContext = expect_context();
    let terms = use_terms();

    let parts = move || {
        let (name, offline_since_ms) = member.get()?;
        let (time, latest) = (history.time.get(), history.latest.get()?);
        let availability = history.availability.get();
        let now_ms = latest.response.end_unix_s * 1000;
        let host = HostPeriods::new(availability.as_deref(), &name, offline_since_ms, now_ms);
        let outages = availability
            .as_deref()
            .map(outages::periods)
            .unwrap_or_default();

        // Later parts cover earlier ones.
        let mut parts = Vec::new();
        if let Some(period) = host.member {
            parts.extend(segment("follower", "Follower".to_owned(), "", period, time));
        }

        let mut markers = Vec::new();
        let terms = terms.get();
        let successors = terms.iter().skip(1).map(Some).chain([None]);
        for ((_, period), next) in terms
            .iter()
            .zip(successors)
            .filter(|((change, _), _)| change.leader == name)
        {
            for part in outages::without(*period, &outages) {
                parts.extend(segment("leader", describe("Leader", part), "", part, time));
            }
            markers.extend(next.and_then(|(change, _)| marker(change, *period, time)));
        }
        for period in host.down {
            parts.extend(segment("down", describe("Down", period), "", period, time));
        }

        parts.append(&mut markers);
        Some(parts)
    };
    view! { <span class="lane">{parts}</span> }.into_any()
}

/// All terms in one bar, each with the name of its leader, and the outages.
#[component]
pub(crate) fn LeaderTerms() -> impl IntoView {
    let history: HistoryContext = expect_context();
    let terms = use_terms();

    let parts = move || {
        let time = history.time.get();
        let mut parts = Vec::new();
        for (change, period) in terms.get() {
            let title = describe(&change.leader, period);
            parts.extend(segment("term", title, &change.leader, period, time));
        }

        let availability = history.availability.get();
        for period in availability
            .as_deref()
            .map(outages::periods)
            .unwrap_or_default()
        {
            parts.extend(segment(
                "down",
                describe("Outage", period),
                "",
                period,
                time,
            ));
        }
        parts
    };
    view! { <span class="lane terms" aria-hidden="true">{parts}</span> }.into_any()
}

/// Returns the recorded terms that reach into the displayed range, oldest first.
fn use_terms() -> Memo<Vec<(LeaderChange, Period)>> {
    let history: HistoryContext = expect_context();
    let changes = expect_context::<LeaderChanges>().0.last;
    let has_leader = use_live().select(|overview| overview.raft.leader_id.is_some());

    Memo::new(move |_| {
        let (Some(changes), Some(latest)) = (changes.get(), history.latest.get()) else {
            return Vec::new();
        };

        // Without a successor, only the metrics show when the last leader stepped down.
        let time = latest.time();
        let points = latest
            .response
            .members
            .iter()
            .filter_map(|member| member.report())
            .flatten();
        let last_led_ms = points
            .filter(|point| point.is_leader)
            .map(|point| point.unix_s * 1000)
            .max();
        let end_ms = if has_leader.get() {
            time.end_ms
        } else {
            last_led_ms.unwrap_or(0)
        };

        let terms = leadership::terms(&changes, end_ms).into_iter();
        let visible = terms.filter(|(_, period)| leadership::position(*period, time).is_some());
        visible
            .map(|(change, period)| (change.clone(), period))
            .collect()
    })
}

fn describe(subject: &str, (from_ms, to_ms): Period) -> String {
    let length = format::duration(to_ms.saturating_sub(from_ms));
    format!(
        "{subject} from {}, for {length}",
        time_zone::moment(from_ms.cast_signed())
    )
}

fn segment(
    phase: &'static str,
    title: String,
    text: &str,
    period: Period,
    time: TimeRange,
) -> Option<AnyView> {
    let (left, width) = leadership::position(period, time)?;
    let text = if width >= LABELED_PERCENT_MIN {
        text
    } else {
        ""
    };
    let (left, width) = (format!("{left:.2}%"), format!("{width:.2}%"));
    Some(view! { <i data-phase=phase title=title style:left=left style:width=width>{text.to_owned()}</i> }.into_any())
}

/// Marks the end of a term. Shape and color show whether the `change` was planned, a host was lost, or the leader crashed.
fn marker(change: &LeaderChange, term: Period, time: TimeRange) -> Option<AnyView> {
    let (left, width) = leadership::position(term, time)
        .filter(|_| leadership::concerns_previous(&change.cause))?;
    let level = explain::leader_change_severity(&change.cause).word();
    let title = explain::explain_leader_change(change);
    let pause = change
        .leaderless_ms
        .map(|_| format!(" · {} pause", explain::describe_pause(change)));
    let label = (width >= LABELED_PERCENT_MIN).then(
        || view! { <b>"Ended: "{leadership::kind(&change.cause).to_ascii_lowercase()}{pause}</b> },
    );

    let left = format!("{:.2}%", left + width);
    Some(view! { <span class="election" data-level=level title=title style:left=left><i class="dot"></i>{label}</span> }.into_any())
}
