//! Check of the share of failed client requests.

use kvorum_admin_api::health::{CheckName, CheckSeverity, HealthCheck};
use kvorum_admin_api::{ErrorRate, HistoryPoint, format};

use super::tracker::{Tracker, link};

/// Share of the requests at which errors of the server fail the check.
const SERVER_SHARE: f64 = 0.05;
/// Share at which errors that clients cause, such as `PermissionDenied`, fail it. Some of them are normal.
const CLIENT_SHARE: f64 = 0.25;
/// A failing check passes below this fraction of the shares.
const CLEAR_FACTOR: f64 = 0.5;
/// Number of seconds with errors at which the check fails, and down to which it keeps failing. A burst is shorter.
const SECONDS_FAIL: usize = 20;
const SECONDS_CLEAR: usize = 10;

/// Cause of an error.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Fault {
    Server,
    Client,
}

/// Returns `None` for a request that its client has canceled.
fn fault(error: ErrorRate) -> Option<Fault> {
    match error.name() {
        "Canceled" => None,
        "Unknown" | "DeadlineExceeded" | "ResourceExhausted" | "Internal" | "Unavailable"
        | "DataLoss" => Some(Fault::Server),
        _ => Some(Fault::Client),
    }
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

    let exceeded = |(kind, limit): (Fault, f64)| {
        let is_counted = |error: &&ErrorRate| fault(**error) == Some(kind);
        let errors = points
            .iter()
            .flat_map(|point| &point.errors)
            .filter(is_counted);
        let share = errors.clone().map(|error| error.per_s).sum::<f64>() / requests;
        let seconds = points
            .iter()
            .filter(|point| point.errors.iter().any(|error| is_counted(&error)));

        let is_exceeded = seconds.count()
            >= tracker.threshold(name, "", SECONDS_FAIL, SECONDS_CLEAR)
            && share >= tracker.threshold(name, "", limit, limit * CLEAR_FACTOR);
        let peak = errors.max_by(|a, b| a.per_s.total_cmp(&b.per_s))?;
        is_exceeded.then_some((share, peak.name()))
    };
    let limits = [(Fault::Server, SERVER_SHARE), (Fault::Client, CLIENT_SHARE)];
    let (share, code) = limits.into_iter().find_map(exceeded)?;

    let detail = format!(
        "{} of the requests to {member} failed during the last minute, with errors such as {code}.",
        format::percent(share)
    );
    let check = HealthCheck::new(name, CheckSeverity::Warning, "High error rate", detail);
    Some(check.with_remedy(link("View metrics", "/metrics")))
}
