//! Slow requests of all members, merged, and their latency breakdown.

use std::collections::BTreeMap;

use kvorum_admin_api::{CommitStages, MemberReport, SlowRequest, format};

use crate::charts::chart_span::ChartSpan;

/// Maximum number of table rows, and of those with one method, so that slow writes hide no slow read.
const ROWS_MAX: usize = 8;
const METHOD_ROWS_MAX: usize = 3;
/// Stages below this share of the total latency are omitted.
const STAGE_FRACTION_MIN: f64 = 0.05;

/// Slow requests with the name of the member that served them, slowest first.
pub type SlowRequestList = Vec<(String, SlowRequest)>;

/// Returns the slowest requests of each method to the `selected` member, or to all, slowest first. They have ended in the
/// `span`, which ends at `now_ms` if it follows the current time.
pub fn merge(
    members: &[MemberReport<Vec<SlowRequest>>],
    selected: Option<&str>,
    span: ChartSpan,
    now_ms: u64,
) -> SlowRequestList {
    let mut merged = SlowRequestList::new();
    for member in members {
        let name = member.label();
        if selected.is_none_or(|selected| selected == name) {
            let requests = member.report().into_iter().flatten();
            let shown = requests.filter(|request| span.contains(request.unix_ms, now_ms));
            merged.extend(shown.map(|request| (name.clone(), request.clone())));
        }
    }
    merged.sort_by(|(_, a), (_, b)| b.duration_ms.total_cmp(&a.duration_ms));

    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    merged.retain(|(_, request)| {
        let count = counts.entry(request.method.clone()).or_default();
        *count += 1;
        *count <= METHOD_ROWS_MAX
    });
    merged.truncate(ROWS_MAX);
    merged
}

/// Lists the significant stages of a write, in pipeline order.
pub fn describe_stages(request: &SlowRequest) -> String {
    let Some(stages) = request.stages else {
        return "–".to_owned();
    };

    let CommitStages {
        waiting,
        log_sync,
        replication,
        apply,
    } = stages;
    let stages = [
        ("queue", waiting),
        ("log write", log_sync),
        ("replication", replication),
        ("apply", apply),
    ];
    let listed = stages
        .into_iter()
        .filter(|(_, ms)| *ms >= request.duration_ms * STAGE_FRACTION_MIN)
        .map(|(stage, ms)| format!("{stage} {}", format::millis(ms)));
    listed.collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use kvorum_admin_api::MemberResponse;
    use kvorum_admin_api::{ByteString, ClientOrigin};

    use super::*;

    fn request(duration_ms: u32) -> SlowRequest {
        SlowRequest {
            unix_ms: 0,
            method: "Put".into(),
            key: ByteString::new(b"a"),
            range_end: None,
            client: ClientOrigin::default(),
            duration_ms: duration_ms.into(),
            bytes: None,
            stages: Some(CommitStages {
                waiting: 0.2,
                log_sync: 90.0,
                replication: 9.5,
                apply: 0.3,
            }),
            error: None,
        }
    }

    #[test]
    fn keeps_the_slowest_of_each_method_in_the_range() {
        let member = |name: &str, durations: &[u32]| MemberReport {
            member_id: kvorum_admin_api::MemberId(1),
            member_name: name.into(),
            is_self: false,
            response: MemberResponse::Report(Vec::from_iter(
                durations.iter().copied().map(request),
            )),
        };
        let mut members = [member("a", &[150; 20]), member("b", &[200, 900, 101])];
        if let MemberResponse::Report(requests) = &mut members[1].response {
            requests[2].method = "Range".into();
        }
        assert_eq!(merge(&members, None, ChartSpan::between(60, 120), 0), []);
        let merged = merge(&members, None, ChartSpan::default(), 0);

        let slowest = Vec::from_iter(
            merged
                .iter()
                .map(|(name, request)| format!("{name} {}", request.duration_ms)),
        );
        assert_eq!(slowest, ["b 900", "b 200", "a 150", "b 101"]);
    }

    #[test]
    fn omits_insignificant_stages() {
        assert_eq!(
            describe_stages(&request(100)),
            "log write 90.0 ms, replication 9.50 ms"
        );
    }
}
