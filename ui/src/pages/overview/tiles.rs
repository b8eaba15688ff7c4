//! Stat tiles at the top of the page, with their recent trend.

use kvorum_console_api::MetricsSample;
use kvorum_console_api::format;
use leptos::prelude::*;

use crate::live_context::use_live;

/// Caption for metrics that cover only the member serving the console.
const LOCAL: &str = "this member only";

#[component]
pub(super) fn Tiles() -> impl IntoView {
    let live = use_live().live;
    let samples =
        Memo::new(move |_| live.with(|live| live.samples.iter().copied().collect::<Vec<_>>()));
    let tile = move |name: &'static str,
                     value: fn(&MetricsSample) -> String,
                     note: fn(&[MetricsSample]) -> String| {
        let value = move || samples.with(|samples| samples.last().map(value));
        let note = move || samples.with(|samples| note(samples));
        view! {
            <div class="tile">
                <dt>{name}</dt>
                <dd class="stat">{value}</dd>
                <dd class="muted small">{note}</dd>
            </div>
        }
    };

    view! {
        <dl class="card tiles">
            {tile("Revision", |sample| format::signed(sample.store.revision), |samples| compaction(samples.last()))}
            {tile(
                "Keys",
                |sample| format::count(sample.store.keys),
                |samples| trend(samples, |sample| sample.store.keys),
            )}
            {tile(
                "Puts per second",
                |sample| format::rate(sample.puts_per_s),
                |samples| peak(samples, |sample| sample.puts_per_s),
            )}
            {tile("Gets per second", |sample| format::rate(sample.gets_per_s), |_| LOCAL.to_owned())}
            {tile("Watchers", |sample| format::count(sample.watchers), |_| LOCAL.to_owned())}
            {tile("Leases", |sample| format::count(sample.leases), |samples| trend(samples, |sample| sample.leases))}
        </dl>
    }
}

fn compaction(sample: Option<&MetricsSample>) -> String {
    match sample.map_or(-1, |sample| sample.store.compact_revision) {
        revision if revision > 0 => format!("compacted to {}", format::signed(revision)),
        _ => "never compacted".to_owned(),
    }
}

fn trend(samples: &[MetricsSample], metric: fn(&MetricsSample) -> u64) -> String {
    let (Some(first), Some(last)) = (samples.first(), samples.last()) else {
        return String::new();
    };

    let trend = metric(last) as i64 - metric(first) as i64;
    let minutes = (last.unix_ms.saturating_sub(first.unix_ms) / 60_000).max(1);
    match trend {
        0 => "no change".to_owned(),
        trend if trend > 0 => format!("+{} in {minutes} min", format::signed(trend)),
        trend => format!("{} in {minutes} min", format::signed(trend)),
    }
}

fn peak(samples: &[MetricsSample], metric: fn(&MetricsSample) -> f64) -> String {
    format!(
        "peak {}",
        format::rate(samples.iter().map(metric).fold(0.0, f64::max))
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
    fn describes_recent_trend() {
        let keys: fn(&MetricsSample) -> u64 = |sample| sample.store.keys;
        assert_eq!(
            trend(&[sample(0, 5), sample(300_000, 1205)], keys),
            "+1,200 in 5 min"
        );
        assert_eq!(trend(&[sample(0, 5), sample(1000, 2)], keys), "−3 in 1 min");
        assert_eq!(trend(&[sample(0, 5)], keys), "no change");
        assert_eq!(trend(&[], keys), "");
    }
}
