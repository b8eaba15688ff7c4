//! Check of the share of client requests that a member fails to serve.

use kvorum_admin_api::health::{CheckName, CheckSeverity, HealthCheck};
use kvorum_admin_api::{ErrorRate, HistoryPoint, format};

use super::tracker::{Tracker, link};

/// Share of the requests at which the check fails, and down to which it keeps failing.
const FRACTION_FAIL: f64 = 0.05;
const FRACTION_CLEAR: f64 = 0.025;
/// Number of seconds with errors at which the check fails, and down to which it keeps failing. A burst is shorter.
const SECONDS_FAIL: usize = 20;
const SECONDS_CLEAR: usize = 10;

/// Returns `false` for an error that its client causes. That is no fault of the member, and counts for the client's instance.
///
/// `ResourceExhausted` is mostly a client's own limit. The limits of the member have their own checks.
fn is_server_error(error: &&ErrorRate) -> bool {
    matches!(
        error.name(),
        "Unknown" | "DeadlineExceeded" | "Internal" | "Unavailable" | "DataLoss"
    )
}

/// Evaluates the points of the last minute, one per second.
pub(super) fn error_rate(
    member: &str,
    points: &[HistoryPoint],
    tracker: &Tracker,
) -> Option<HealthCheck> {
    let name = CheckName::ErrorRate;
    let requests = |point: &HistoryPoint| point.errors_per_s + point.requests.total();
    let requests: f64 = points.iter().map(requests).sum();

    let errors = points.iter().flat_map(|point| &point.errors);
    let errors = errors.filter(is_server_error);
    let share = errors.clone().map(|error| error.per_s).sum::<f64>() / requests;
    let seconds = points
        .iter()
        .filter(|point| point.errors.iter().any(|error| is_server_error(&error)));

    let is_exceeded = seconds.count() >= tracker.threshold(name, "", SECONDS_FAIL, SECONDS_CLEAR)
        && share >= tracker.threshold(name, "", FRACTION_FAIL, FRACTION_CLEAR);
    let peak = errors.max_by(|a, b| a.per_s.total_cmp(&b.per_s));
    let code = peak.filter(|_| is_exceeded)?.name();

    let detail = format!(
        "{} of the requests to {member} failed during the last minute, with errors such as {code}.",
        format::percent(share)
    );
    let check = HealthCheck::new(name, CheckSeverity::Warning, "High error rate", detail);
    Some(check.with_remedy(link("View metrics", "/metrics")))
}
