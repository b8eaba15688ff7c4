//! Large statistics at the top, with their course during the last minutes.

use kvorum_console_api::MetricsSample;
use kvorum_console_api::format;
use leptos::prelude::*;

use crate::live_context::use_live;

/// Note on figures that only the member of this console knows.
const LOCAL: &str = "of this member";

#[component]
pub(super) fn Tiles() -> impl IntoView {
    let live = use_live().live;
    let shown =
        Memo::new(move |_| live.with(|live| live.samples.iter().copied().collect::<Vec<_>>()));
    let tile = move |name: &'static str,
                     value: fn(&MetricsSample) -> String,
                     note: fn(&[MetricsSample]) -> String| {
        let value = move || shown.with(|shown| shown.last().map(value));
        let note = move || shown.with(|shown| note(shown));
        view! {
            <div class="tile">
                <dt>{name}</dt>
                <dd class="figure">{value}</dd>
                <dd class="quiet small">{note}</dd>
            </div>
        }
    };

    view! {
        <dl class="card tiles">
            {tile("Revision", |now| format::signed(now.store.revision), |shown| compaction(shown.last()))}
            {tile("Keys", |now| format::count(now.store.keys), |shown| change(shown, |s| s.store.keys))}
            {tile("Puts per second", |now| format::rate(now.puts_per_s), |shown| peak(shown, |s| s.puts_per_s))}
            {tile("Gets per second", |now| format::rate(now.gets_per_s), |_| LOCAL.to_owned())}
            {tile("Watchers", |now| format::count(now.watchers), |_| LOCAL.to_owned())}
            {tile("Leases", |now| format::count(now.leases), |shown| change(shown, |s| s.leases))}
        </dl>
    }
}

fn compaction(now: Option<&MetricsSample>) -> String {
    match now.map_or(-1, |now| now.store.compact_revision) {
        revision if revision > 0 => format!("compacted to {}", format::signed(revision)),
        _ => "never compacted".to_owned(),
    }
}

fn change(shown: &[MetricsSample], of: fn(&MetricsSample) -> u64) -> String {
    let (Some(first), Some(last)) = (shown.first(), shown.last()) else {
        return String::new();
    };

    let change = of(last) as i64 - of(first) as i64;
    let minutes = (last.unix_ms.saturating_sub(first.unix_ms) / 60_000).max(1);
    match change {
        0 => "steady".to_owned(),
        change if change > 0 => format!("+{} in {minutes} min", format::signed(change)),
        change => format!("{} in {minutes} min", format::signed(change)),
    }
}

fn peak(shown: &[MetricsSample], of: fn(&MetricsSample) -> f64) -> String {
    format!(
        "peak {}",
        format::rate(shown.iter().map(of).fold(0.0, f64::max))
    )
}

#[cfg(test)]
mod tests {
    use kvorum_console_api::StoreStatus;

    use super::*;

    fn sample(unix_ms: u64, keys: u64) -> MetricsSample {
        MetricsSample {
            unix_ms,
            store: StoreStatus {
                keys,
                ..StoreStatus::default()
            },
            ..MetricsSample::default()
        }
    }

    #[test]
    fn a_note_tells_the_change_over_the_last_minutes() {
        let keys: fn(&MetricsSample) -> u64 = |sample| sample.store.keys;
        assert_eq!(
            change(&[sample(0, 5), sample(300_000, 1205)], keys),
            "+1,200 in 5 min"
        );
        assert_eq!(
            change(&[sample(0, 5), sample(1000, 2)], keys),
            "−3 in 1 min"
        );
        assert_eq!(change(&[sample(0, 5)], keys), "steady");
        assert_eq!(change(&[], keys), "");
    }
}
