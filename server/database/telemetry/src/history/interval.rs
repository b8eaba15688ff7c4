//! Aggregates per-second samples into the metrics of an interval.

use kvorum_admin_api::{
    CommitStages, ErrorRate, HistoryPoint, Latency, LatencyQuantiles, NetworkRates, Pressure, Rate,
    RequestRates, RoundTrip, STATUS_CODE_NAMES,
};

use super::point_slot::{ERROR_CODES, ROUND_TRIPS};
use crate::metrics::latency::LatencyCounts;

/// Counters and latencies of one second.
#[derive(Debug, Default)]
pub(crate) struct SecondTotals {
    pub(crate) puts: u64,
    pub(crate) gets: u64,
    pub(crate) watch_events: u64,
    pub(crate) written_bytes: u64,
    pub(crate) commit: LatencyCounts,
    pub(crate) stages: CommitStages<LatencyCounts>,
    pub(crate) sync: LatencyCounts,
    /// Successful requests by type.
    pub(crate) requests: [u64; RequestRates::NAMES.len()],
    /// Failed requests by status code.
    pub(crate) errors: [u64; STATUS_CODE_NAMES.len()],
    pub(crate) read: LatencyCounts,
    pub(crate) cpu_us: u64,
    /// Time in which the member waited for a CPU, and tasks of its host for I/O; `None` if the kernel does not report it.
    pub(crate) stalled_us: Option<[u64; 2]>,
    /// Bytes received and sent.
    pub(crate) client_bytes: [u64; 2],
    pub(crate) peer_bytes: [u64; 2],
    pub(crate) round_trips: Vec<RoundTrip>,
}

/// State at the end of an interval.
#[derive(Clone, Debug, Default)]
pub struct Gauges {
    pub is_leader: bool,
    pub watchers: u32,
    pub keys: u32,
    pub db_size: u64,
    pub db_size_in_use: u64,
    /// `None` if the operating system did not report it, as for the memory.
    pub disk_free_bytes: Option<u64>,
    pub memory_bytes: Option<u64>,
}

/// Sum of the per-second samples in an interval.
#[derive(Debug, Default)]
pub(super) struct IntervalTotals {
    seconds: u64,
    sum: SecondTotals,
}

impl IntervalTotals {
    pub(super) fn add(&mut self, second: &SecondTotals, elapsed_s: u64) {
        let sum = &mut self.sum;
        self.seconds += elapsed_s;
        sum.puts += second.puts;
        sum.gets += second.gets;
        sum.watch_events += second.watch_events;
        sum.written_bytes += second.written_bytes;
        sum.cpu_us += second.cpu_us;
        add_each(&mut sum.requests, &second.requests);
        add_each(&mut sum.errors, &second.errors);
        add_each(&mut sum.client_bytes, &second.client_bytes);
        add_each(&mut sum.peer_bytes, &second.peer_bytes);
        sum.round_trips = slowest(sum.round_trips.iter().chain(&second.round_trips));
        if let Some(stalled_us) = &second.stalled_us {
            add_each(sum.stalled_us.get_or_insert([0; 2]), stalled_us);
        }

        for (sum, counts) in [
            (&mut sum.commit, &second.commit),
            (&mut sum.read, &second.read),
            (&mut sum.sync, &second.sync),
            (&mut sum.stages.waiting, &second.stages.waiting),
            (&mut sum.stages.log_sync, &second.stages.log_sync),
            (&mut sum.stages.replication, &second.stages.replication),
            (&mut sum.stages.apply, &second.stages.apply),
        ] {
            sum.add(counts);
        }
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.seconds == 0
    }

    /// Returns the point for the interval of `step_s` seconds that ends at `unix_s`.
    pub(super) fn finish(self, unix_s: u64, step_s: u64, gauges: &Gauges) -> HistoryPoint {
        let sum = self.sum;
        let covered_s = self.seconds as f64;
        let per_second = |total: u64| {
            let count = total as f64;
            Rate { count, covered_s }.per_s().unwrap_or(0.0)
        };
        let percent = |us: u64| (per_second(us) / 1e4).min(100.0);
        let commit = sum.commit.quantiles();
        let sync = sum.sync.quantiles();
        let [client_received_bytes_per_s, client_sent_bytes_per_s] =
            sum.client_bytes.map(per_second);
        let [peer_received_bytes_per_s, peer_sent_bytes_per_s] = sum.peer_bytes.map(per_second);

        HistoryPoint {
            unix_s,
            resolution_s: u32::try_from(self.seconds).unwrap_or(u32::MAX),
            missing_share: missing_share(covered_s, step_s),
            is_leader: gauges.is_leader,
            puts_per_s: per_second(sum.puts),
            gets_per_s: per_second(sum.gets),
            watchers: gauges.watchers,
            watch_events_per_s: per_second(sum.watch_events),
            keys: gauges.keys,
            commit,
            stages: CommitStages {
                waiting: sum.stages.waiting.quantiles(),
                log_sync: sum.stages.log_sync.quantiles(),
                replication: sum.stages.replication.quantiles(),
                apply: sum.stages.apply.quantiles(),
            },
            commit_counts: match commit {
                Some(_) => sum.commit.by_doubling().into(),
                None => Vec::new(),
            },
            sync,
            sync_counts: match sync {
                Some(_) => sum.sync.by_doubling().into(),
                None => Vec::new(),
            },
            syncs_per_s: per_second(sum.sync.by_doubling().into_iter().map(u64::from).sum()),
            written_bytes_per_s: per_second(sum.written_bytes),
            db_size: gauges.db_size,
            db_size_in_use: gauges.db_size_in_use,
            // The API and the file have 0 for a value that was not measured.
            disk_free_bytes: gauges.disk_free_bytes.map_or(0, |bytes| bytes.max(1)),
            memory_bytes: gauges.memory_bytes.unwrap_or(0),
            requests: RequestRates::from_array(sum.requests.map(per_second)),
            errors_per_s: per_second(sum.errors.iter().sum()),
            errors: most_frequent(sum.errors.map(per_second)),
            read: sum.read.quantiles(),
            cpu_percent: per_second(sum.cpu_us) / 1e4,
            pressure: sum.stalled_us.map(|[cpu_us, io_us]| Pressure {
                cpu_percent: percent(cpu_us),
                io_percent: percent(io_us),
            }),
            network: NetworkRates {
                client_received_bytes_per_s,
                client_sent_bytes_per_s,
                peer_received_bytes_per_s,
                peer_sent_bytes_per_s,
            },
            round_trips: sum.round_trips,
        }
    }
}

fn add_each(sums: &mut [u64], counts: &[u64]) {
    for (sum, count) in sums.iter_mut().zip(counts) {
        *sum += count;
    }
}

/// Returns the highest of the rates by status code.
fn most_frequent(rates: [f64; STATUS_CODE_NAMES.len()]) -> Vec<ErrorRate> {
    let mut errors: Vec<_> = (0..)
        .zip(rates)
        .map(|(code, per_s)| ErrorRate { code, per_s })
        .filter(|error| error.per_s > 0.0)
        .collect();
    errors.sort_by(|a, b| b.per_s.total_cmp(&a.per_s));
    errors.truncate(ERROR_CODES);
    errors
}

/// Returns the longest round trip to each peer, slowest first.
fn slowest<'a>(round_trips: impl Iterator<Item = &'a RoundTrip>) -> Vec<RoundTrip> {
    let mut all: Vec<RoundTrip> = round_trips.copied().collect();
    all.sort_by(|a, b| a.peer.cmp(&b.peer).then(b.ms.total_cmp(&a.ms)));
    all.dedup_by_key(|round_trip| round_trip.peer);
    all.sort_by(|a, b| b.ms.total_cmp(&a.ms));
    all.truncate(ROUND_TRIPS);
    all
}

/// Returns the average of each of the `rates` over the time that points of `unit_s` seconds cover.
fn means<const N: usize>(
    points: &[HistoryPoint],
    unit_s: u64,
    rates: impl Fn(&HistoryPoint) -> [f64; N],
) -> [f64; N] {
    let mut totals = [Rate::default(); N];
    for point in points {
        for (total, per_s) in totals.iter_mut().zip(rates(point)) {
            *total = total.followed_by(Rate::from_average(per_s, point.covered_s(unit_s)));
        }
    }

    totals.map(|total| round(total.per_s().unwrap_or(0.0)))
}

fn missing_share(covered_s: f64, step_s: u64) -> f64 {
    (1.0 - covered_s / step_s as f64).max(0.0)
}

fn error_rates(point: &HistoryPoint) -> [f64; STATUS_CODE_NAMES.len()] {
    std::array::from_fn(|code| {
        let error = point
            .errors
            .iter()
            .find(|error| usize::from(error.code) == code);
        error.map_or(0.0, |error| error.per_s)
    })
}

/// Rounds to keep the JSON short. A small value keeps more decimals, so that one request in an hour is not lost.
fn round(value: f64) -> f64 {
    let scale = if value < 0.1 { 1e6 } else { 1e3 };
    (value * scale).round() / scale
}

/// Returns the sum of histograms, bucket by bucket.
fn sum_counts<'a>(histograms: impl Iterator<Item = &'a Vec<u32>>) -> Vec<u32> {
    let mut sums: Vec<u32> = Vec::new();
    for counts in histograms {
        sums.resize(sums.len().max(counts.len()), 0);
        for (sum, count) in sums.iter_mut().zip(counts) {
            *sum = sum.saturating_add(*count);
        }
    }

    sums
}

/// Merges points of `unit_s` seconds each into an interval that ends at a multiple of `step_s`.
pub(super) fn merge(points: &[HistoryPoint], unit_s: u64, step_s: u64) -> HistoryPoint {
    let Some(last) = points.last() else {
        return HistoryPoint::default();
    };

    let mean = |field: fn(&HistoryPoint) -> f64| {
        let [mean] = means(points, unit_s, |point| [field(point)]);
        mean
    };
    let latency = |latency: Latency| {
        let quantiles = latency.over(points, unit_s)?;
        Some(LatencyQuantiles {
            p50_ms: round(quantiles.p50_ms),
            p99_ms: round(quantiles.p99_ms),
        })
    };

    // A histogram of only some of the points would pass for that of the whole interval.
    let lacks_counts = |point: &HistoryPoint| point.sync.is_some() && point.sync_counts.is_empty();
    let sync_counts = if points.iter().any(lacks_counts) {
        Vec::new()
    } else {
        sum_counts(points.iter().map(|point| &point.sync_counts))
    };

    let requests = means(points, unit_s, |point| point.requests.to_array());
    let network = means(points, unit_s, |point| point.network.to_array());
    let covered_s = points.iter().map(|point| point.covered_s(unit_s)).sum();
    let resolutions = points.iter().map(|point| point.resolution_s);

    HistoryPoint {
        unix_s: last.unix_s.next_multiple_of(step_s),
        resolution_s: resolutions.fold(u32::try_from(step_s).unwrap_or(u32::MAX), u32::max),
        // The longest step has thousands of seconds, and a single one of them must still count.
        missing_share: (missing_share(covered_s, step_s) * 1e6).round() / 1e6,
        requests: RequestRates::from_array(requests),
        errors_per_s: mean(|point| point.errors_per_s),
        errors: most_frequent(means(points, unit_s, error_rates)),
        read: latency(Latency::Read),
        cpu_percent: mean(|point| point.cpu_percent),
        pressure: Pressure::mean(points),
        network: NetworkRates::from_array(network),
        round_trips: slowest(points.iter().flat_map(|point| &point.round_trips)),
        puts_per_s: mean(|point| point.puts_per_s),
        gets_per_s: mean(|point| point.gets_per_s),
        watch_events_per_s: mean(|point| point.watch_events_per_s),
        syncs_per_s: mean(|point| point.syncs_per_s),
        written_bytes_per_s: mean(|point| point.written_bytes_per_s),
        commit: latency(Latency::Commit),
        stages: CommitStages {
            waiting: latency(Latency::Waiting),
            log_sync: latency(Latency::LogSync),
            replication: latency(Latency::Replication),
            apply: latency(Latency::Apply),
        },
        sync: latency(Latency::Fsync),
        commit_counts: sum_counts(points.iter().map(|point| &point.commit_counts)),
        sync_counts,
        ..last.clone()
    }
}
