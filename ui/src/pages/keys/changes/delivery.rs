//! To which watching instances an entry was delivered.

use kvorum_admin_api::changes::ChangeDetail;
use kvorum_admin_api::deliveries::WatchedRange;
use kvorum_admin_api::{endpoints, format};
use kvorum_ui_logic::pages::watches::delivery::{self, DELIVERED_HELP};
use kvorum_ui_logic::text::bytes;
use leptos::prelude::*;

use crate::auth::use_auth;
use crate::components::{PolledView, status_text};
use crate::loader::{Loader, use_get};

const REFRESH_MS: u32 = 3000;
/// Number of instances that are listed for one range. Those that lack the change come first.
const INSTANCES_MAX: usize = 100;

/// Renders nothing for a user who may not see the Watches page.
pub(super) fn deliveries(detail: &ChangeDetail) -> AnyView {
    if !use_auth().can_read_all() {
        return ().into_any();
    }

    let Loader {
        last: response,
        status,
    } = use_get(endpoints::ListDeliveries).poll(REFRESH_MS);

    let keys = Vec::from_iter(detail.diffs.iter().map(|diff| diff.key.bytes()));
    let has_all_keys = keys.len() as u64 == detail.entry.key_count();
    let revision = detail.entry.last_revision;
    let watched = Memo::new(move |_| {
        let deliveries = response.get().unwrap_or_default();
        let ranges = deliveries.ranges.iter();
        let ranges = ranges.filter(|range| keys.iter().any(|key| delivery::covers(range, key)));
        (Vec::from_iter(ranges.cloned()), deliveries.is_complete)
    });

    // A signal, so that a new response does not collapse the lists.
    let is_expanded = RwSignal::new(false);
    let ranges = move || {
        let (ranges, is_complete) = watched.get();
        let range = |range| range_view(range, revision, is_complete, is_expanded.get());
        ranges.iter().map(range).collect_view()
    };
    let is_watched = move || watched.with(|(ranges, _)| !ranges.is_empty());
    let note = move || match watched.with(|(ranges, is_complete)| (ranges.is_empty(), *is_complete))
    {
        _ if !has_all_keys => "Only the watches on the keys shown below are listed.",
        (true, true) => "No client watches these keys.",
        (true, false) => "Not all watches were reported.",
        (false, _) => "",
    };
    let known_time = move || {
        let deliveries = response.get().filter(|_| is_watched());
        deliveries.map(|deliveries| delivery::describe_known_time(deliveries.known_ms))
    };

    view! {
        <section class="deliveries" aria-label="Delivered to">
            <header>
                <h3 title=DELIVERED_HELP>"Delivered to"</h3>
                <button class="ghost" hidden=move || !is_watched() on:click=move |_| is_expanded.update(|is| *is = !*is)>
                    {move || if is_expanded.get() { "Show only problems" } else { "Show all instances" }}
                </button>
            </header>
            <PolledView status lines=1>{ranges}<p class="muted small">{note}" "{known_time}</p></PolledView>
        </section>
    }
    .into_any()
}

fn range_view(
    range: &WatchedRange,
    last_revision: i64,
    is_complete: bool,
    is_expanded: bool,
) -> AnyView {
    // The entry may end with changes of other keys.
    let revision = range
        .latest
        .as_ref()
        .map_or(last_revision, |latest| latest.revision.min(last_revision));

    let mut instances = delivery::instances(range, revision);
    instances.retain(|(_, status)| is_expanded || status.verdict.is_bad());
    let unlisted = instances.len().saturating_sub(INSTANCES_MAX) as u64;
    let more = (unlisted > 0).then(
        || view! { <li class="muted">{format!("and {} more", format::count(unlisted))}</li> },
    );
    let rows = instances.into_iter().take(INSTANCES_MAX).map(|(instance, status)| {
        let user = bytes::escaped(instance.user.as_bytes());
        view! { <li><span><code>{instance.address.clone()}</code>" "{user}</span>{status_text(status, DELIVERED_HELP)}</li> }
    });

    let summary = status_text(
        delivery::summary(range, revision, is_complete),
        DELIVERED_HELP,
    );
    view! { <ul><li><code>{delivery::range_name(range)}</code>{summary}</li>{rows.collect_view()}{more}</ul> }.into_any()
}
