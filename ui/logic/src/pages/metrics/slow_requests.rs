//! Slow requests of all members, merged, and their latency breakdown.

use kvorum_admin_api::{CommitStages, MemberReport, SlowRequest, format};

use crate::charts::lines::member_name;
use crate::sort::sort_by;

/// Maximum number of table rows.
const ROWS_MAX: usize = 10;
/// Stages below this share of the total latency are omitted.
const STAGE_FRACTION_MIN: f64 = 0.05;

/// Slow requests with the name of the member that served them, slowest first.
pub type SlowRequestList = Vec<(String, SlowRequest)>;

/// Returns the slowest of the requests that the members remember, slowest first.
pub fn merge(members: &[MemberReport<Vec<SlowRequest>>]) -> SlowRequestList {
    let member_requests = |member: &MemberReport<Vec<SlowRequest>>| {
        let name = member_name(member);
        let requests = member.report().cloned().unwrap_or_default();
        requests
            .into_iter()
            .map(move |request| (name.clone(), request))
    };
    let mut merged: SlowRequestList = members.iter().flat_map(member_requests).collect();
    sort_by(&mut merged, |(_, a), (_, b)| {
        b.duration_ms.total_cmp(&a.duration_ms)
    });
    merged.truncate(ROWS_MAX);
    merged
}

/// Lists the significant stages of a write, in pipeline order.
pub fn describe_stages(request: &SlowRequest) -> String {
    let Some(stages) = request.stages else {
        return "not recorded".to_owned();
    };

    let CommitStages {
        waiting,
        log_sync,
        replication,
        apply,
    } = stages;
    let stages = [
        ("queue", waiting),
        ("WAL fsync", log_sync),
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
    fn keeps_the_ten_slowest_of_all_members() {
        let member = |name: &str, durations: &[u32]| MemberReport {
            member_id: kvorum_admin_api::MemberId(1),
            member_name: name.into(),
            is_self: false,
            response: MemberResponse::Report(durations.iter().copied().map(request).collect()),
        };
        let merged = merge(&[member("a", &[100; 20]), member("b", &[200, 900])]);

        let slowest = Vec::from_iter(
            merged
                .iter()
                .map(|(name, request)| format!("{name} {}", request.duration_ms)),
        );
        assert_eq!(slowest[..3], ["b 900", "b 200", "a 100"]);
        assert_eq!(slowest.len(), 10);
    }

    #[test]
    fn omits_insignificant_stages() {
        assert_eq!(
            describe_stages(&request(100)),
            "WAL fsync 90.0 ms, replication 9.50 ms"
        );
    }
}
