//! Disk usage, and a forecast of when the disk or the quota will be full.

use std::io;

use kvorum_admin_api::{DiskReport, HistoryPoint};
use kvorum_host::allocated_bytes;
use kvorum_storage::data_dir::{LOG, STATE};
use kvorum_types::Timestamp;

use super::Inspector;

/// Window over which growth is estimated, in seconds.
const WINDOW_S: u64 = 6 * 3600;
/// Minimum history needed for an estimate, in seconds.
const RECORDED_MIN_S: u64 = 600;
/// A forecast reaches at most this many times as far as the growth was observed.
const HORIZON_FACTOR: u64 = 4;
/// Longest interval between two points of the history, in seconds. The member was not running during a longer one.
const STEP_MAX_S: u64 = 60;
/// Recent growth must have lasted for this many spans of this length, in seconds, so that a burst does not count.
const RECENT_SPANS: u32 = 4;
const RECENT_SPAN_S: u64 = 300;
/// A value counts as low if it exceeds the minimum by at most this fraction of the range, or of the maximum.
const LOW_SHARE: f64 = 0.1;
const LOW_SHARE_OF_MAX: f64 = 0.01;

/// Growth of a value.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Trend {
    per_s: f64,
    /// Time for which it was observed, in seconds.
    observed_s: u64,
}

impl Trend {
    /// Returns how far the trend can be extrapolated, in seconds.
    const fn horizon_s(self) -> u64 {
        self.observed_s * HORIZON_FACTOR
    }

    /// Returns the seconds until the value has grown by `remaining`; `None` if that is not within the horizon.
    fn full_in_s(self, remaining: u64) -> Option<u64> {
        let seconds = remaining as f64 / self.per_s;
        (self.per_s > 0.0 && seconds <= self.horizon_s() as f64).then_some(seconds as u64)
    }
}

impl Inspector {
    /// Returns the disk usage. Accesses the file system, so it may block.
    ///
    /// # Errors
    /// Fails if the file system cannot be queried.
    pub fn disk_report(&self) -> io::Result<DiskReport> {
        let dir = &self.handle.options().data_dir;
        let status = self.handle.status();
        let space = self.handle.space_status();
        let bytes = |size: i64| size.max(0).unsigned_abs();

        // Some virtual file systems report no blocks. The API has a size of 0 for those.
        let fs = rustix::fs::statvfs(dir.as_path())?;
        let disk_size_bytes = fs.f_blocks * fs.f_frsize;
        let disk_free_bytes = fs.f_bavail.min(fs.f_blocks) * fs.f_frsize;

        let (_, points) = self
            .handle
            .telemetry()
            .history()
            .points(Timestamp::now(), WINDOW_S);
        let db_size = bytes(status.db_size);

        let quota = bytes(status.quota);
        let growth = trend(&points, |point| point.db_size as f64);
        let used =
            |point: &HistoryPoint| disk_size_bytes.saturating_sub(point.disk_free_bytes) as f64;
        let shrinkage = trend(&points, used);
        let horizon_s = |trend: Option<Trend>| trend.map(Trend::horizon_s);

        Ok(DiskReport {
            data_dir: dir.display().to_string(),
            disk_size_bytes,
            disk_free_bytes,
            log_bytes: allocated_bytes(&dir.join(LOG)),
            state_bytes: allocated_bytes(&dir.join(STATE)),
            db_size,
            db_size_in_use: bytes(status.db_size_in_use),
            quota_bytes: if status.quota == i64::MAX { 0 } else { quota },
            quota_full_in_s: growth
                .and_then(|growth| growth.full_in_s(quota.saturating_sub(db_size)))
                .filter(|_| status.quota != i64::MAX),
            disk_full_in_s: earliest_full_in_s(&points, used, disk_free_bytes),
            forecast_horizon_s: horizon_s(growth).min(horizon_s(shrinkage)),
            is_full: space.is_disk_full,
            is_compacting: space.is_compacting,
            has_alarm: space.has_alarm,
            is_growth_unknown: growth.is_none() || shrinkage.is_none(),
        })
    }
}

/// Returns the earlier of the forecasts from the long-term and the recent growth. After hours without growth, the
/// long-term estimate alone would notice a disk that fills within two hours only in the last minutes.
fn earliest_full_in_s(
    points: &[HistoryPoint],
    value: impl Fn(&HistoryPoint) -> f64 + Copy,
    remaining: u64,
) -> Option<u64> {
    let trends = [Some(trend(points, value)?), recent_trend(points, value)];
    let forecasts = trends
        .into_iter()
        .flatten()
        .filter_map(|trend| trend.full_in_s(remaining));
    forecasts.min()
}

/// Returns the slowest growth among the recent spans; `None` if the history is too short.
fn recent_trend(points: &[HistoryPoint], value: impl Fn(&HistoryPoint) -> f64) -> Option<Trend> {
    let mut end = points.last()?;
    let mut slowest = f64::INFINITY;
    for _ in 0..RECENT_SPANS {
        let start_s = end.unix_s.checked_sub(RECENT_SPAN_S)?;
        let start = points.iter().rfind(|point| point.unix_s <= start_s)?;
        slowest = slowest.min((value(end) - value(start)) / (end.unix_s - start.unix_s) as f64);
        end = start;
    }

    Some(Trend {
        per_s: slowest,
        observed_s: u64::from(RECENT_SPANS) * RECENT_SPAN_S,
    })
}

/// Estimates a value's growth by linear regression, as etcd's alert rules do. Returns `None` if the history
/// is too short.
fn trend(points: &[HistoryPoint], value: impl Fn(&HistoryPoint) -> f64 + Copy) -> Option<Trend> {
    let points = since_low(points, value);
    let first = points.first()?.unix_s;
    let step_s = |pair: &[HistoryPoint]| {
        pair[1]
            .unix_s
            .saturating_sub(pair[0].unix_s)
            .min(STEP_MAX_S)
    };
    let observed_s: u64 = points.windows(2).map(step_s).sum();
    if observed_s < RECORDED_MIN_S {
        return None;
    }

    let count = points.len() as f64;
    let seconds = |point: &HistoryPoint| (point.unix_s - first) as f64;
    let mean_s = points.iter().map(seconds).sum::<f64>() / count;
    let mean = points.iter().map(value).sum::<f64>() / count;
    let mut covariance = 0.0;
    let mut variance = 0.0;
    for point in points {
        let distance_s = seconds(point) - mean_s;
        covariance += distance_s * (value(point) - mean);
        variance += distance_s * distance_s;
    }

    Some(Trend {
        per_s: covariance / variance,
        observed_s,
    })
}

/// Returns the points from the first one that is near the minimum. A single large compaction thus restarts the
/// estimate, while regular compactions return to the minimum repeatedly and growth is measured across them.
fn since_low(
    points: &[HistoryPoint],
    value: impl Fn(&HistoryPoint) -> f64 + Copy,
) -> &[HistoryPoint] {
    let min = points.iter().map(value).fold(f64::INFINITY, f64::min);
    let max = points.iter().map(value).fold(0.0, f64::max);
    let low = min + ((max - min) * LOW_SHARE).max(max * LOW_SHARE_OF_MAX);
    let first = points.iter().position(|point| value(point) <= low);
    &points[first.unwrap_or_default()..]
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One point a minute.
    fn points(bytes: fn(u64) -> u64) -> Vec<HistoryPoint> {
        (0..60)
            .map(|n| HistoryPoint {
                unix_s: 1000 + 60 * n,
                db_size: bytes(n),
                ..HistoryPoint::default()
            })
            .collect()
    }

    fn size(point: &HistoryPoint) -> f64 {
        point.db_size as f64
    }

    fn growth(bytes: fn(u64) -> u64) -> Option<f64> {
        trend(&points(bytes), size).map(|trend| trend.per_s)
    }

    #[test]
    fn extrapolates_only_steady_growth() {
        let steady = points(|n| 5000 + 6000 * n + n % 2);
        let full = earliest_full_in_s(&steady, size, 1_000_000).expect("it grows");
        assert!(full.abs_diff(10_000) < 10, "{full} s");
        assert_eq!(earliest_full_in_s(&points(|_| 5000), size, 1_000_000), None);
        assert_eq!(trend(&steady[..5], size), None);
    }

    #[test]
    fn forecast_reaches_only_a_few_times_as_far_as_the_history() {
        // Another program writes 2 GiB within the first ten minutes.
        let mut history = points(|n| (2 << 30) / 10 * n.min(10));
        assert_eq!(earliest_full_in_s(&history[..11], size, 61 << 30), None);
        assert!(earliest_full_in_s(&history[..11], size, 4 << 30).is_some());

        // Hours in which the member did not run are no observation.
        history[10].unix_s += 3 * 3600;
        let trend = trend(&history[..11], size).expect("ten minutes");
        assert_eq!(trend.horizon_s(), 40 * 60);
    }

    #[test]
    fn recent_growth_counts_once_it_lasts() {
        let full_in_s = |bytes: fn(u64) -> u64| earliest_full_in_s(&points(bytes), size, 400_000);
        assert_eq!(full_in_s(|n| 6000 * n.saturating_sub(39)), Some(4000));
        assert_eq!(full_in_s(|n| 6000 * n.saturating_sub(49)), None);
    }

    #[test]
    fn large_compaction_restarts_estimate() {
        let compacted = growth(|n| 6000 * n + if n < 30 { 9_000_000 } else { 0 });
        assert!(compacted.is_some_and(|growth| (growth - 100.0).abs() < 1.0));
        let just_now = growth(|n| if n < 55 { 9_000_000 } else { 1000 });
        assert_eq!(just_now, None, "not enough history since the compaction");
        let regularly = growth(|n| 1_000_000 + 60_000 * (n % 5));
        assert!(regularly.is_some_and(|growth| growth.abs() < 20.0));
    }
}
