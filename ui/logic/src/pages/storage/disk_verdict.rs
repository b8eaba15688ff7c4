//! Whether the disks are all right: their speed, their space, and how much is written to them.

use kvorum_admin_api::health::HealthCheck;
use kvorum_admin_api::{
    DiskReport, Finding, HistoryPoint, HistoryResponse, MemberId, MemberReport, Rate, Verdict,
    format, slowness, space,
};

/// Length of the history from which the writes are computed, whatever range the charts show.
pub const DAY_S: u64 = 86_400;
/// Shortest record from which a day's writes are extrapolated. In a shorter one, a single flush would dominate.
const WRITES_RECORD_MIN_S: u64 = 600;

/// What the verdict is based on.
#[derive(Clone, Copy)]
pub struct Disks<'a> {
    /// The present state of all current members.
    pub members: &'a [MemberReport<DiskReport>],
    /// The member that the verdict is about, which may have been removed; `None` for all.
    pub selected: Option<MemberId>,
    pub stalled: &'a [MemberId],
    /// The health checks of the cluster.
    pub checks: &'a [HealthCheck],
    /// Metrics of the displayed range.
    pub range: &'a HistoryResponse,
    /// Metrics of the last day.
    pub day: &'a HistoryResponse,
}

/// One sentence, and the three findings behind it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DiskFindings {
    pub headline: Finding,
    pub speed: Finding,
    pub space: Finding,
    /// The amount is neither good nor bad.
    pub writes: String,
}

impl Disks<'_> {
    pub fn findings(self) -> DiskFindings {
        let mut members = self.members.to_vec();
        members.retain(|member| self.selected.is_none_or(|id| id == member.member_id));

        let speed = self.speed(&members);
        let space = if members.is_empty() {
            Verdict::Unknown.because("This member has been removed.")
        } else {
            space::verdict(&members, self.checks)
        };
        DiskFindings {
            headline: headline(speed.verdict, space.verdict, members.len()),
            speed,
            space,
            writes: self.writes(&members),
        }
    }

    fn speed(self, members: &[MemberReport<DiskReport>]) -> Finding {
        // A write that has not completed is in no latency.
        let mut members = members.iter();
        match members.find(|member| self.stalled.contains(&member.member_id)) {
            Some(member) => {
                Verdict::Critical.because(format!("The disk of {} is stalled.", member.label()))
            }
            None => slowness::disk_speed(self.range, self.selected),
        }
    }

    fn writes(self, members: &[MemberReport<DiskReport>]) -> String {
        let daily = |member: &MemberReport<_>| written_per_day(self.day, member.member_id);
        let known = (members.iter()).filter_map(|member| Some((member, daily(member)?)));
        let Some((member, bytes)) = known.max_by_key(|(_, bytes)| *bytes) else {
            let needed = format::rough_duration(WRITES_RECORD_MIN_S);
            return format!("Unknown until {needed} are recorded.");
        };

        format!(
            "Up to {} per day, on {}, at the average rate of the last {} that it ran.",
            format::bytes(bytes),
            member.label(),
            format::rough_duration(write_rate(self.day, member.member_id).covered_s as u64)
        )
    }
}

fn headline(speed: Verdict, space: Verdict, disks: usize) -> Finding {
    let verdict = Verdict::of_all([speed, space]);
    let text = match (speed.is_bad(), space.is_bad()) {
        (true, true) => "Storage is too slow and running out of space.",
        (true, false) => "Storage is too slow.",
        (false, true) => "Storage is running out of space.",
        _ if verdict == Verdict::Good && disks == 1 => "The disk is all right.",
        _ if verdict == Verdict::Good => "The disks are all right.",
        _ if speed == Verdict::Good => {
            "Storage is fast enough. Whether its space will last is unknown."
        }
        _ if space == Verdict::Good => "Storage has enough space. Its speed is unknown.",
        _ => "The state of the storage is unknown.",
    };
    verdict.because(text)
}

/// Returns the bytes that a member writes in a day; `None` if too little of the last day is recorded.
pub fn written_per_day(day: &HistoryResponse, member: MemberId) -> Option<u64> {
    let rate = write_rate(day, member);
    let per_s = rate
        .per_s()
        .filter(|_| rate.covered_s >= WRITES_RECORD_MIN_S as f64)?;
    Some((per_s * DAY_S as f64) as u64)
}

fn write_rate(day: &HistoryResponse, id: MemberId) -> Rate {
    let member = day.members.iter().find(|member| member.member_id == id);
    let points = member.and_then(MemberReport::report).into_iter().flatten();
    let written = |point: &HistoryPoint| Some(point.written_bytes_per_s);
    Rate::of(points, day.step_s.into(), &written)
}

#[cfg(test)]
mod tests {
    use kvorum_admin_api::{Forecast, LatencyQuantiles, MemberResponse, Pressure};

    use super::*;

    fn report<T>(report: T) -> MemberReport<T> {
        MemberReport {
            member_id: MemberId(1),
            member_name: "kv1".to_owned(),
            is_self: true,
            response: MemberResponse::Report(report),
        }
    }

    /// Returns the findings after some minutes without growth.
    fn findings(minutes: u64, p99_ms: f64, is_low: bool, selected: u64) -> DiskFindings {
        let point = |minute: u64| HistoryPoint {
            unix_s: minute * 60,
            sync: Some(LatencyQuantiles {
                p50_ms: p99_ms,
                p99_ms,
            }),
            pressure: Some(Pressure::default()),
            written_bytes_per_s: 1024.0,
            ..HistoryPoint::default()
        };
        let history = HistoryResponse {
            end_unix_s: minutes * 60,
            step_s: 60,
            members: vec![report((1..=minutes).map(point).collect())],
            unreachable: Vec::new(),
        };
        let disk = DiskReport {
            is_low,
            forecast: Some(Forecast {
                recorded_s: minutes * 60,
                ..Forecast::default()
            }),
            ..DiskReport::default()
        };

        let disks = Disks {
            members: &[report(disk)],
            selected: Some(MemberId(selected)),
            stalled: &[],
            checks: &[],
            range: &history,
            day: &history,
        };
        disks.findings()
    }

    #[test]
    fn headline_names_each_problem() {
        let bad = findings(1440, 300.0, true, 1);
        assert_eq!(
            bad.headline.text,
            "Storage is too slow and running out of space."
        );
        assert!(bad.writes.starts_with("Up to 84.4 MiB per day"), "{bad:?}");

        let good = findings(1440, 2.0, false, 1);
        assert_eq!(
            good.headline,
            Verdict::Good.because("The disk is all right.")
        );
    }

    #[test]
    fn claims_nothing_without_data() {
        let young = findings(5, 2.0, false, 1);
        assert_eq!(young.headline.verdict, Verdict::Unknown);
        assert_eq!(young.writes, "Unknown until 10 minutes are recorded.");
    }

    #[test]
    fn removed_member_is_not_judged_by_the_others() {
        let removed = findings(1440, 300.0, true, 2);
        assert_eq!(removed.headline.verdict, Verdict::Unknown);
        assert_eq!(removed.space.text, "This member has been removed.");
    }
}
