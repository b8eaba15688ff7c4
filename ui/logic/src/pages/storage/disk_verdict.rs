//! Whether the disks are all right: their speed, their space, and how much is written to them.

use kvorum_admin_api::{
    DiskReport, HistoryPoint, HistoryResponse, Latency, MemberId, MemberReport, Rate, format,
};

use super::forecast::{Forecast, HORIZON_PERIODS, Limit, PERIOD_MIN_S, forecast};
use crate::charts::lines::member_name;
use crate::charts::pressure::SLOW_MS;
use crate::components::status::Status;

/// Length of the history from which growth and writes are computed, whatever range the charts show.
pub const DAY_S: u64 = 86_400;
/// Shortest record from which a day's writes are extrapolated. In a shorter one, a single flush would dominate.
const WRITES_RECORD_MIN_S: u64 = 600;

/// What the verdict is based on.
#[derive(Clone, Copy)]
pub struct Disks<'a> {
    /// The present state of the members that the verdict is about.
    pub members: &'a [&'a MemberReport<DiskReport>],
    pub stalled: &'a [MemberId],
    /// Text of the health check `quota`, if it is failing.
    pub quota_warning: Option<&'a str>,
    /// Metrics of the displayed range.
    pub range: &'a HistoryResponse,
    /// Metrics of the last day.
    pub day: &'a HistoryResponse,
}

/// One sentence, and the three findings behind it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verdict {
    pub headline: Status,
    pub speed: Status,
    pub space: Status,
    pub writes: Status,
}

impl<'a> Disks<'a> {
    pub fn verdict(self) -> Verdict {
        let (speed, space) = (self.speed(), self.space());
        let missing = self.members.iter().find(|member| member.report().is_none());
        let worst = |level| {
            let findings = [(&speed, "too slow"), (&space, "running out of space")];
            let problems = Vec::from_iter(
                findings
                    .iter()
                    .filter(|(finding, _)| finding.level == level)
                    .map(|(_, problem)| *problem),
            );
            (!problems.is_empty())
                .then(|| status(level, format!("Storage is {}.", problems.join(" and "))))
        };

        let headline = worst("critical")
            .or_else(|| worst("warning"))
            .unwrap_or_else(|| match missing {
                Some(member) => status(
                    "unknown",
                    format!(
                        "The state of the disk of {} is unknown.",
                        member_name(member)
                    ),
                ),
                None if self.members.len() == 1 => {
                    status("good", "The disk is all right.".to_owned())
                }
                None => status("good", "The disks are all right.".to_owned()),
            });
        Verdict {
            headline,
            speed,
            space,
            writes: self.writes(),
        }
    }

    fn speed(self) -> Status {
        // A write that has not completed is in no latency.
        if let Some(member) = self
            .members
            .iter()
            .find(|member| self.stalled.contains(&member.member_id))
        {
            return status(
                "critical",
                format!("The disk of {} is stalled.", member_name(member)),
            );
        }

        let p99 = |id| {
            Some(
                Latency::Fsync
                    .over(points(self.range, id), self.range.step_s.into())?
                    .p99_ms,
            )
        };
        let Some((member, p99_ms)) = self.highest(&p99) else {
            return status("unknown", "Nothing was written in this range.".to_owned());
        };
        let (level, judgment) = if p99_ms > SLOW_MS {
            ("warning", "Slow")
        } else {
            ("good", "Fast enough")
        };
        let name = member_name(member);
        let (p99, limit) = (format::millis(p99_ms), format::millis(SLOW_MS));
        status(
            level,
            format!(
                "{judgment}: the highest fsync p99 in this range is {p99}, on {name}. The threshold is {limit}."
            ),
        )
    }

    fn space(self) -> Status {
        let reports = || {
            self.members
                .iter()
                .filter_map(|member| Some((*member, member.report()?)))
        };
        if let Some((member, disk)) = reports()
            .filter(|(_, disk)| disk.is_full || disk.is_low)
            .max_by_key(|(_, disk)| disk.is_full)
        {
            let own = disk.data_dir_bytes;
            let [left, own, others] = [
                disk.disk_free_bytes,
                own,
                disk.disk_used_bytes.saturating_sub(own),
            ]
            .map(format::bytes);
            let text = format!(
                "{} has {left} left. Other files use {others} of its disk, and kvorum {own}.",
                member_name(member)
            );
            return status(if disk.is_full { "critical" } else { "warning" }, text);
        }
        if reports().any(|(_, disk)| disk.has_alarm) {
            return status(
                "critical",
                "Writes are rejected, because the alarm NOSPACE is active.".to_owned(),
            );
        }

        let forecasts = reports().map(|(member, disk)| {
            (
                forecast(
                    disk,
                    points(self.day, member.member_id),
                    self.day.end_unix_s,
                ),
                member,
            )
        });
        let Some((soonest, member)) = forecasts.min_by_key(|(forecast, _)| *forecast) else {
            return status("unknown", "No member has reported its disk.".to_owned());
        };
        match self.quota_warning {
            Some(warning) if !matches!(soonest, Forecast::Full { .. }) => {
                status("warning", warning.to_owned())
            }
            _ => describe(soonest, &member_name(member)),
        }
    }

    fn writes(self) -> Status {
        let daily = |id| Some(written_per_day(self.day, id)? as f64);
        let Some((member, bytes)) = self.highest(&daily) else {
            return status(
                "unknown",
                format!("Unknown until {} are recorded.", about(WRITES_RECORD_MIN_S)),
            );
        };

        let (bytes, name) = (format::bytes(bytes as u64), member_name(member));
        let recorded = about(write_rate(self.day, member.member_id).covered_s as u64);
        status(
            "unknown",
            format!(
                "Up to {bytes} per day, on {name}, at the average rate of the last {recorded} that it ran."
            ),
        )
    }

    /// Returns the member with the highest value, and that value.
    fn highest(
        self,
        value: &dyn Fn(MemberId) -> Option<f64>,
    ) -> Option<(&'a MemberReport<DiskReport>, f64)> {
        let values = self
            .members
            .iter()
            .filter_map(|member| Some((*member, value(member.member_id)?)));
        values.max_by(|first, second| first.1.total_cmp(&second.1))
    }
}

/// Returns the bytes that a member writes in a day; `None` if too little of the last day is recorded.
pub fn written_per_day(day: &HistoryResponse, member: MemberId) -> Option<u64> {
    let rate = write_rate(day, member);
    let per_s = rate
        .per_s()
        .filter(|_| rate.covered_s >= WRITES_RECORD_MIN_S as f64)?;
    Some((per_s * DAY_S as f64) as u64)
}

fn write_rate(day: &HistoryResponse, member: MemberId) -> Rate {
    Rate::of(points(day, member), day.step_s.into(), &|point| {
        Some(point.written_bytes_per_s)
    })
}

fn describe(forecast: Forecast, name: &str) -> Status {
    match forecast {
        Forecast::Full { in_s, limit, period_s } => {
            let what = match limit {
                Limit::Disk => format!("the disk of {name}"),
                Limit::Quota => "the quota".to_owned(),
            };
            status("warning", format!("At the growth of the last {}, {what} will be full in about {}.", about(period_s), about(in_s)))
        }
        Forecast::RecentRise => status(
            "unknown",
            format!("The usage of {name} has risen in the last hour. There is no forecast until that has stopped or become steady."),
        ),
        Forecast::TooLittleData => status("unknown", format!("Enough for now. A forecast needs {} of metrics from {name}.", about(PERIOD_MIN_S))),
        Forecast::OnlyHistoryGrows => status(
            "unknown",
            "Enough for now. The database grows without new keys, so there is no forecast before its history is compacted.".to_owned(),
        ),
        Forecast::Enough { period_s } => status(
            "good",
            format!("At the growth of the last {}, neither a disk nor the quota will be full within {}.", about(period_s), about(HORIZON_PERIODS * period_s)),
        ),
    }
}

/// Formats a duration in one unit.
fn about(seconds: u64) -> String {
    let (unit_s, one, many) = match seconds {
        ..3600 => (60, "minute", "minutes"),
        3600..172_800 => (3600, "hour", "hours"),
        _ => (DAY_S, "day", "days"),
    };
    format::plural(((seconds + unit_s / 2) / unit_s).max(1), one, many)
}

fn points(history: &HistoryResponse, id: MemberId) -> &[HistoryPoint] {
    let member = history.members.iter().find(|member| member.member_id == id);
    member
        .and_then(MemberReport::report)
        .map_or(&[], Vec::as_slice)
}

const fn status(level: &'static str, text: String) -> Status {
    Status { level, text }
}

#[cfg(test)]
mod tests {
    use kvorum_admin_api::{LatencyQuantiles, MemberResponse};

    use super::*;

    fn report<T>(response: MemberResponse<T>) -> MemberReport<T> {
        MemberReport {
            member_id: MemberId::default(),
            member_name: "kv1".to_owned(),
            is_self: true,
            response,
        }
    }

    /// Returns the verdict after some minutes in which the disk lost a megabyte each.
    fn verdict(minutes: u64, p99_ms: f64, disk: MemberResponse<DiskReport>) -> Verdict {
        let point = |minute: u64| HistoryPoint {
            unix_s: minute * 60,
            resolution_s: 60,
            sync: Some(LatencyQuantiles {
                p50_ms: p99_ms,
                p99_ms,
            }),
            written_bytes_per_s: 1024.0,
            disk_free_bytes: (10_000 - minute) << 20,
            ..HistoryPoint::default()
        };
        let history = HistoryResponse {
            end_unix_s: minutes * 60,
            step_s: 60,
            members: vec![report(MemberResponse::Report(
                (0..=minutes).map(point).collect(),
            ))],
            unreachable: Vec::new(),
        };
        Disks {
            members: &[&report(disk)],
            stalled: &[],
            quota_warning: None,
            range: &history,
            day: &history,
        }
        .verdict()
    }

    fn disk(free_mib: u64) -> MemberResponse<DiskReport> {
        MemberResponse::Report(DiskReport {
            disk_free_bytes: free_mib << 20,
            ..DiskReport::default()
        })
    }

    #[test]
    fn headline_names_each_problem() {
        let bad = verdict(1440, 300.0, disk(3 * 1440));
        assert_eq!(
            bad.headline.text,
            "Storage is too slow and running out of space."
        );
        assert_eq!(
            bad.space.text,
            "At the growth of the last 24 hours, the disk of kv1 will be full in about 3 days."
        );
        assert!(
            bad.writes.text.starts_with("Up to 84.4 MiB per day"),
            "{bad:?}"
        );

        let good = verdict(1440, 2.0, disk(100_000));
        assert_eq!(good.headline.text, "The disk is all right.");
        assert!(good.space.text.ends_with("within 30 days."), "{good:?}");
    }

    #[test]
    fn claims_nothing_without_data() {
        let young = verdict(5, 2.0, disk(10));
        assert_eq!(young.space.level, "unknown");
        assert_eq!(young.writes.text, "Unknown until 10 minutes are recorded.");

        let missing = verdict(1440, 2.0, MemberResponse::Missing(String::new()));
        assert_eq!(missing.headline.level, "unknown");
    }
}
