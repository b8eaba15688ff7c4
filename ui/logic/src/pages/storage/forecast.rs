//! When a member's disk or quota will be full.
//!
//! Usage rises and falls with each compaction and each temporary file, and an import raises it once. Only *steady* growth
//! therefore counts: the period is divided into three parts, and the lowest usage must rise from each part to the next. The
//! smaller of the two rises is the rate. Growth that is not steady yet gives no forecast, and no promise either.

use kvorum_admin_api::{DiskReport, HistoryPoint};

/// Shortest period that gives a forecast. It is also tried alone, because a leak may have begun only recently.
pub(super) const PERIOD_MIN_S: u64 = 3600;
/// How many periods a forecast reaches ahead.
pub(super) const HORIZON_PERIODS: u64 = 30;

/// What will be full.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Limit {
    Disk,
    Quota,
}

/// Ordered by urgency, most urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Forecast {
    Full {
        in_s: u64,
        limit: Limit,
        period_s: u64,
    },
    /// Usage has reached a new high in the last hour, at a rate that would break a promise if it continued.
    RecentRise,
    TooLittleData,
    /// The database grows, but not the number of keys, and a compaction is not yet due.
    OnlyHistoryGrows,
    /// Nothing will be full within the horizon.
    Enough {
        period_s: u64,
    },
}

/// `points` are those of one member, oldest first, and `end_s` is the present.
pub(super) fn forecast(disk: &DiskReport, points: &[HistoryPoint], end_s: u64) -> Forecast {
    let recorded_s = points
        .first()
        .map_or(0, |first| end_s.saturating_sub(first.unix_s));
    if recorded_s < PERIOD_MIN_S {
        return Forecast::TooLittleData;
    }

    let [long, short] =
        [recorded_s, PERIOD_MIN_S].map(|period_s| over(disk, points, end_s, period_s));
    let steady = match (long, short) {
        (_, Forecast::Full { .. }) => long.min(short),
        (Forecast::TooLittleData, _) => short,
        _ => long,
    };

    match steady {
        Forecast::Enough { period_s } if has_risen(disk, points, end_s, period_s) => {
            Forecast::RecentRise
        }
        _ => steady,
    }
}

/// Returns `true` if the usage exceeds all before the last hour by so much that this rate would use up the space within
/// the horizon of `period_s`.
fn has_risen(disk: &DiskReport, points: &[HistoryPoint], end_s: u64, period_s: u64) -> bool {
    let earlier = || (points.iter()).filter(|point| point.unix_s + PERIOD_MIN_S <= end_s);
    let hours = HORIZON_PERIODS * period_s / PERIOD_MIN_S;

    let largest = earlier().map(|point| point.db_size).max();
    let grown = largest.map_or(0, |largest| disk.db_size.saturating_sub(largest));
    let quota_left = disk.quota_bytes.saturating_sub(disk.db_size);

    let free = earlier().map(|point| point.disk_free_bytes);
    let least_free = free.filter(|bytes| *bytes > 0).min();
    let used = least_free.map_or(0, |least| least.saturating_sub(disk.disk_free_bytes));

    disk.quota_bytes > 0 && grown * hours > quota_left || used * hours > disk.disk_free_bytes
}

fn over(disk: &DiskReport, points: &[HistoryPoint], end_s: u64, period_s: u64) -> Forecast {
    let growth = |usage| steady_growth(points, end_s, period_s, usage);
    let Some(database) = growth(|point| Some(point.db_size as f64)) else {
        return Forecast::TooLittleData;
    };
    let used = growth(|point| (point.disk_free_bytes > 0).then(|| -(point.disk_free_bytes as f64)));
    let keys = growth(|point| Some(point.keys.into()));

    // By default, the history may grow to half of the quota before it is compacted. Its file takes up to twice its size.
    let is_history = keys == Some(0.0) && disk.db_size < disk.quota_bytes / 2;
    let history = if is_history { database } else { 0.0 };
    let quota_left = (disk.quota_bytes > 0).then(|| disk.quota_bytes.saturating_sub(disk.db_size));

    let full = |limit, left_bytes: u64, per_s: f64| {
        let in_s = (per_s > 0.0).then(|| (left_bytes as f64 / per_s) as u64)?;
        (in_s <= HORIZON_PERIODS * period_s).then_some(Forecast::Full {
            in_s,
            limit,
            period_s,
        })
    };
    let of_disk =
        used.and_then(|used| full(Limit::Disk, disk.disk_free_bytes, used - 2.0 * history));
    let of_quota = quota_left.and_then(|left| full(Limit::Quota, left, database));
    let of_quota = of_quota.map(|full| {
        if is_history {
            Forecast::OnlyHistoryGrows
        } else {
            full
        }
    });

    let found = of_disk.into_iter().chain(of_quota).min();
    found.unwrap_or(Forecast::Enough { period_s })
}

/// Returns the growth per second, or `None` if a part of the period has no measurement.
fn steady_growth(
    points: &[HistoryPoint],
    end_s: u64,
    period_s: u64,
    usage: fn(&HistoryPoint) -> Option<f64>,
) -> Option<f64> {
    let part_s = period_s / 3;
    let lowest = |parts_ago: u64| {
        let is_in_part =
            |point: &&HistoryPoint| end_s.saturating_sub(point.unix_s) / part_s == parts_ago;
        points
            .iter()
            .filter(is_in_part)
            .filter_map(usage)
            .reduce(f64::min)
    };

    let [first, second, third] = [lowest(2)?, lowest(1)?, lowest(0)?];
    Some((second - first).min(third - second).max(0.0) / part_s as f64)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: u64 = 1_000_000;

    /// `state` returns the keys, the database's megabytes and the free megabytes at a minute.
    fn after(minutes: u64, state: fn(u64) -> (u64, u64, u64)) -> Forecast {
        let point = |minute| {
            let (keys, database, free) = state(minute);
            HistoryPoint {
                unix_s: minute * 60,
                keys: keys as u32,
                db_size: database * MB,
                disk_free_bytes: free * MB,
                ..HistoryPoint::default()
            }
        };
        let points = Vec::from_iter((0..=minutes).map(point));
        let disk = DiskReport {
            db_size: point(minutes).db_size,
            disk_free_bytes: point(minutes).disk_free_bytes,
            quota_bytes: 2000 * MB,
            ..DiskReport::default()
        };
        forecast(&disk, &points, minutes * 60)
    }

    fn minutes_left(forecast: Forecast) -> Option<(Limit, u64)> {
        let Forecast::Full { in_s, limit, .. } = forecast else {
            return None;
        };
        Some((limit, (in_s + 30) / 60))
    }

    #[test]
    fn extrapolates_steady_growth() {
        let leak = |minute| (minute, minute, 50_000);
        assert_eq!(minutes_left(after(600, leak)), Some((Limit::Quota, 1400)));
        assert_eq!(after(59, leak), Forecast::TooLittleData);

        let recent_log = |minute: u64| (5, 10, 5000 - 10 * minute.saturating_sub(1300));
        assert_eq!(
            minutes_left(after(1400, recent_log)),
            Some((Limit::Disk, 400))
        );
    }

    #[test]
    fn promises_nothing_while_a_leak_may_have_begun() {
        let keys = |minute: u64| {
            let leaked = minute.saturating_sub(1435);
            (leaked, 10 + 300 * leaked, 50_000)
        };
        assert_eq!(after(1440, keys), Forecast::RecentRise);

        let log = |minute: u64| (5, 10, 5000 - 800 * minute.saturating_sub(1435));
        assert_eq!(after(1440, log), Forecast::RecentRise);

        let little = |minute: u64| (minute / 1435, 10 + minute / 1435, 5000);
        assert_eq!(after(1440, little), Forecast::Enough { period_s: 86_400 });
    }

    #[test]
    fn does_not_extrapolate_imports_compactions_or_young_history() {
        let enough = Forecast::Enough { period_s: 36_000 };
        assert_eq!(
            after(600, |minute| (minute / 530, 10 + minute / 530 * 1500, 5000)),
            enough
        );
        assert_eq!(
            after(600, |minute| (5, 1200 + minute % 30 * 10, 5000)),
            enough
        );
        assert_eq!(
            after(600, |minute| (5, minute, 5000 - 2 * minute)),
            Forecast::OnlyHistoryGrows
        );
    }
}
