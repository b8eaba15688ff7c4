//! Metrics history of all members for a time range, and the members that are missing from it.

use kvorum_admin_api::{HistoryPoint, HistoryResponse, MemberReport, MemberResponse};

use crate::charts::chart_span::{ChartSpan, PRESETS};
use crate::charts::lines::is_offline;
use crate::charts::plot::TimeRange;

/// Shortest range that is displayed for a cluster that has just started, in seconds.
const FITTED_MIN_S: u64 = 30;

/// Metrics history together with the requested span.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SpanHistory {
    pub span: ChartSpan,
    /// Seconds that were fetched. If only a part of the span has been recorded, a shorter one has a finer resolution.
    pub fetched_s: u64,
    /// Points of all members. Unreachable members keep their previously fetched points.
    pub response: HistoryResponse,
}

impl SpanHistory {
    /// Keeps the cached points of members that are unreachable or have been removed.
    pub fn new(
        span: ChartSpan,
        fetched_s: u64,
        response: HistoryResponse,
        cached: Vec<MemberReport<Vec<HistoryPoint>>>,
    ) -> Self {
        let mut history = Self {
            span,
            fetched_s,
            response,
        };
        let first_unix_s = history.end_unix_s().saturating_sub(fetched_s);
        let members = &mut history.response.members;
        for mut previous in cached {
            let MemberResponse::Report(points) = &mut previous.response else {
                continue;
            };

            points.retain(|point| point.unix_s >= first_unix_s);
            let has_points = !points.is_empty();
            match members
                .iter_mut()
                .find(|member| member.member_id == previous.member_id)
            {
                Some(member) if member.report().is_none() => member.response = previous.response,
                None if has_points => members.push(previous),
                _ => {}
            }
        }

        history
    }

    /// Returns the time up to which points are cached for all reachable members.
    pub fn latest_unix_s(&self) -> u64 {
        let members = self.response.members.iter();
        let reports = members
            .filter(|member| !is_unreachable(&self.response, member))
            .filter_map(MemberReport::report);
        // The interval of the latest point may have been incomplete, so the next request includes it again.
        let latest = reports.filter_map(|points| Some(points.last()?.unix_s));
        // A removed member has no newer points.
        let latest = latest.filter(|unix_s| !is_offline(&self.response, *unix_s));
        latest.min().unwrap_or_default()
    }

    /// Prepends the cached points to an incremental response that starts at `since_unix_s`. Returns `false` if the
    /// cache is insufficient, for example for a member that was unreachable before.
    pub fn extend(&self, since_unix_s: u64, new: &mut HistoryResponse) -> bool {
        let cached = &self.response;
        let has_returned = |member: &MemberReport<_>| {
            is_unreachable(cached, member) && !is_unreachable(new, member)
        };
        if new.step_s != cached.step_s
            || new.end_unix_s < cached.end_unix_s
            || new.members.iter().any(has_returned)
        {
            return false;
        }

        let end_unix_s = self.span.end_unix_s.unwrap_or(new.end_unix_s);
        let first_unix_s = end_unix_s.saturating_sub(self.fetched_s);
        for member in &mut new.members {
            let MemberResponse::Report(points) = &mut member.response else {
                continue;
            };

            let previous = cached
                .members
                .iter()
                .find(|report| report.member_id == member.member_id);
            let Some(previous) = previous.and_then(MemberReport::report) else {
                return false;
            };

            let previous = previous
                .iter()
                .filter(|point| (first_unix_s..since_unix_s).contains(&point.unix_s));
            points.splice(..0, previous.cloned());
        }

        true
    }

    /// Returns the end of the span or, if it ends now, of the response.
    pub fn end_unix_s(&self) -> u64 {
        self.span.end_unix_s.unwrap_or(self.response.end_unix_s)
    }

    /// Returns the seconds since the oldest point, or `None` for an absolute range, which is shown as it was chosen.
    fn recorded_s(&self) -> Option<u64> {
        let reports = self
            .response
            .members
            .iter()
            .filter_map(MemberReport::report);
        let oldest = reports
            .filter_map(|points| Some(points.first()?.unix_s))
            .min();

        let age_s = oldest.map_or(0, |oldest| self.end_unix_s().saturating_sub(oldest));
        self.span.end_unix_s.is_none().then_some(age_s)
    }

    /// Returns a shorter span to fetch, if one holds all recorded points with room for new ones.
    pub fn shorter_span_s(&self) -> Option<u64> {
        // A point stands for the interval before it.
        let recorded_s = self.recorded_s()? + u64::from(self.response.step_s);
        let mut spans = PRESETS.into_iter().map(|(.., seconds)| seconds);
        spans.find(|seconds| recorded_s <= seconds * 9 / 10 && *seconds < self.fetched_s)
    }

    /// Returns `true` if the points reach back to the start of the fetched span.
    pub fn is_full(&self) -> bool {
        self.recorded_s()
            .is_none_or(|recorded_s| recorded_s >= self.fetched_s * 19 / 20)
    }

    /// Returns the displayed time range: the selected span, or the part of it that has been recorded.
    pub fn time(&self) -> TimeRange {
        let span_s = match self.recorded_s() {
            Some(recorded_s) if !self.is_full() => recorded_s.max(FITTED_MIN_S),
            _ => self.fetched_s,
        };
        TimeRange {
            end_ms: self.end_unix_s() * 1000,
            span_ms: span_s * 1000,
        }
    }
}

fn is_unreachable(history: &HistoryResponse, member: &MemberReport<Vec<HistoryPoint>>) -> bool {
    history
        .unreachable
        .iter()
        .any(|unreachable| unreachable.member_id == member.member_id)
}

/// Returns the name of each member that did not respond, with the reason.
pub fn missing<T>(reports: &[MemberReport<T>]) -> Vec<(String, String)> {
    let reason = |report: &MemberReport<T>| match &report.response {
        MemberResponse::Report(_) => None,
        MemberResponse::Missing(reason) => Some((report.label(), reason.clone())),
    };
    reports.iter().filter_map(reason).collect()
}

#[cfg(test)]
pub(crate) mod tests {
    use kvorum_admin_api::{Latency, LatencyQuantiles, UnreachableMember};

    use super::*;

    pub(crate) fn member(name: &str, times: &[u64]) -> MemberReport<Vec<HistoryPoint>> {
        let point = |unix_s: &u64| HistoryPoint {
            unix_s: *unix_s,
            gets_per_s: 2.0,
            ..HistoryPoint::default()
        };
        MemberReport {
            member_id: if name.is_empty() { "1f" } else { name }
                .parse()
                .expect("the ID is hexadecimal"),
            member_name: name.into(),
            is_self: false,
            response: MemberResponse::Report(times.iter().map(point).collect()),
        }
    }

    pub(crate) fn history(members: Vec<MemberReport<Vec<HistoryPoint>>>) -> HistoryResponse {
        HistoryResponse {
            end_unix_s: 100,
            step_s: 2,
            members,
            unreachable: Vec::new(),
        }
    }

    /// Returns the first hour of `a`, which creates a key every 25 seconds. Every sixth write and its fsync take 800 ms,
    /// and the others 3 ms.
    pub(crate) fn quiet_hour() -> HistoryResponse {
        let point = |step: u32| {
            let writes = step * 10 / 25;
            let mut point = HistoryPoint {
                unix_s: u64::from(step) * 10,
                is_leader: true,
                keys: writes,
                watchers: 2,
                ..HistoryPoint::default()
            };

            if writes > (step - 1) * 10 / 25 {
                let ms = if writes.is_multiple_of(6) { 800.0 } else { 3.0 };
                point.commit = Some(LatencyQuantiles {
                    p50_ms: ms,
                    p99_ms: ms,
                });
                point.commit_counts = vec![0; 16];
                point.commit_counts[Latency::bucket(ms)] = 1;
                point.sync = point.commit;
                point.sync_counts = point.commit_counts.clone();
                point.requests.put = 0.1;
                point.watch_events_per_s = 0.2;
            }
            point
        };

        let member = MemberReport {
            response: MemberResponse::Report((1..=360).map(point).collect()),
            ..member("a", &[])
        };
        HistoryResponse {
            end_unix_s: 3600,
            step_s: 10,
            ..history(vec![member])
        }
    }

    #[test]
    fn range_fits_the_recorded_points() {
        let recorded = |span, fetched_s, age_s: u64| {
            let mut response = history(vec![member("a", &[10_000 - age_s, 10_000])]);
            response.end_unix_s = 10_000;
            let history = SpanHistory::new(span, fetched_s, response, Vec::new());
            (history.time().span_ms / 1000, history.shorter_span_s())
        };

        let hour = ChartSpan::default();
        assert_eq!(recorded(hour, 3600, 120), (120, Some(600)));
        assert_eq!(recorded(hour, 600, 4), (FITTED_MIN_S, None));
        assert_eq!(recorded(hour, 3600, 580), (580, None));
        assert_eq!(recorded(hour, 3600, 3590), (3600, None));
        assert_eq!(
            recorded(ChartSpan::between(6400, 10_000), 3600, 120),
            (3600, None)
        );
    }

    #[test]
    fn merges_incremental_response_with_cache() {
        let span = ChartSpan::default();
        let cached = history(vec![
            member("a", &[80, 90, 98, 100]),
            member("b", &[90, 100]),
        ]);
        let cached = SpanHistory::new(span, 600, cached, Vec::new());
        assert_eq!(cached.latest_unix_s(), 100);

        let mut new = history(vec![member("a", &[100, 102]), member("b", &[])]);
        new.end_unix_s = 102;
        new.members[1].response = MemberResponse::Missing("no response".into());
        new.unreachable = vec![UnreachableMember {
            member_id: "b".parse().expect("the ID is hexadecimal"),
            ..UnreachableMember::default()
        }];
        assert!(cached.extend(100, &mut new));

        let later = SpanHistory::new(span, 600, new.clone(), cached.response.members);
        let points = [
            member("a", &[80, 90, 98, 100, 102]),
            member("b", &[90, 100]),
        ];
        assert_eq!(later.response.members, points);

        // When the member is reachable again, the cache lacks the points in between.
        assert_eq!(later.latest_unix_s(), 102);
        new.members[1] = member("b", &[103]);
        new.unreachable.clear();
        assert!(!later.extend(102, &mut new));
    }
}
