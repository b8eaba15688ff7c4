//! Cluster-wide stat tiles at the top of the page, with their recent trend.

use kvorum_admin_api::{MetricsSample, RequestRates, format};
use leptos::prelude::*;

use crate::live_context::use_live;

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
                <dd class="stat" style=("--length", move || value().unwrap_or_default().len().to_string())>{value}</dd>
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
            {tile("Requests per second", |sample| format::rate(sample.cluster.requests.total()), request_types)}
            {tile("Errors per second", |sample| format::rate(sample.cluster.errors_per_s), top_error)}
            {tile("Watchers", |sample| format::count(sample.cluster.watchers), members)}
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
    // A starting member replays its log, which is not a change of the cluster.
    let first = samples.iter().find(|sample| !sample.is_starting);
    let (Some(first), Some(last)) = (first, samples.last()) else {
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

/// Names the two most frequent request types.
fn request_types(samples: &[MetricsSample]) -> String {
    let requests = samples.last().map(|sample| sample.cluster.requests);
    let mut rates = requests.unwrap_or_default().to_array();
    let mut names = Vec::new();
    for _ in 0..2 {
        let types = rates.iter_mut().zip(RequestRates::NAMES);
        let highest = types.max_by(|a, b| a.0.total_cmp(b.0));
        if let Some((rate, name)) = highest.filter(|(rate, _)| **rate > 0.0) {
            names.push(format!("{} {name}", format::rate(std::mem::take(rate))));
        }
    }

    if names.is_empty() {
        members(samples)
    } else {
        names.join(" · ")
    }
}

fn top_error(samples: &[MetricsSample]) -> String {
    let error = samples.last().and_then(|sample| sample.cluster.top_error);
    error.map_or_else(|| members(samples), |error| error.name().to_owned())
}

/// Says how many members the cluster-wide values include.
fn members(samples: &[MetricsSample]) -> String {
    let members = samples.last().map_or(0, |sample| sample.cluster.members);
    format!("on {}", format::plural(members.into(), "member", "members"))
}

#[cfg(test)]
mod tests {
    use kvorum_admin_api::StoreStatus;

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
    fn names_most_frequent_request_types() {
        let mut sample = sample(0, 0);
        sample.cluster.members = 3;
        assert_eq!(request_types(&[sample]), "on 3 members");
        sample.cluster.requests = RequestRates::from_array([7.0, 1.0, 45.0, 0.0, 0.0, 0.0, 0.0]);
        assert_eq!(request_types(&[sample]), "45 delete · 7 range");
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

        let starting = MetricsSample {
            is_starting: true,
            ..sample(0, 0)
        };
        assert_eq!(trend(&[starting, sample(1000, 6098)], keys), "no change");
    }
}
