//! Merges the tables of all members, and decides which instances are failing.
//!
//! One rule decides: **an instance is failing if its connections, reads, writes or exports were rejected repeatedly for a
//! minute, and none of that kind succeeded on any member.** That ends with a success of that kind, or five minutes after the
//! last rejection.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::IpAddr;

use kvorum_admin_api::instances::{
    AttemptKind, Instance, InstanceError, InstanceFailure, InstanceState, UnidentifiedClient,
    UnidentifiedReason,
};

use super::record::{PAUSE_MS, Record, RecordedError};
use super::table::{InstanceId, InstanceReport};

const KINDS: [AttemptKind; 4] = [
    AttemptKind::Connection,
    AttemptKind::Read,
    AttemptKind::Write,
    AttemptKind::Export,
];
/// Number of rejections that count as repeated, and the time that they must span.
pub(super) const REJECTIONS_MIN: usize = 3;
pub(super) const FAILING_AFTER_MS: i64 = 60_000;
/// Time for which an instance counts as connected after its last connection, since some open one for each request.
const CONNECTED_FOR_MS: i64 = 60_000;
const ERROR_RETENTION_MS: i64 = 24 * 3_600_000;

/// Returns when the warning about a kind of failure of an instance was dismissed, in Unix milliseconds.
pub type Dismissals<'a> = &'a dyn Fn(&InstanceId, AttemptKind) -> Option<i64>;

/// Returns all instances, sorted by ID. Their `certificate` is the key ID. The reports must be from about `now_unix_ms`.
#[must_use]
pub fn merge(
    reports: &[InstanceReport],
    dismissals: Dismissals<'_>,
    now_unix_ms: i64,
) -> Vec<Instance> {
    let uptime_ms = reports
        .iter()
        .map(|report| report.now_ms)
        .max()
        .unwrap_or(0);
    let judge = |(id, views): (_, Vec<_>)| judge(id, &views, dismissals, now_unix_ms, uptime_ms);
    let by_id = views_by_id(reports, now_unix_ms);
    by_id.into_iter().map(judge).collect()
}

/// Returns `true` if a dismissed failure has ended: an instance that the dismissal `covers` has succeeded in this kind since
/// `dismissed_unix_ms`, and none of the others is still rejected.
#[must_use]
pub fn has_recovered(
    reports: &[InstanceReport],
    covers: impl Fn(&InstanceId) -> bool,
    kind: AttemptKind,
    dismissed_unix_ms: i64,
    now_unix_ms: i64,
) -> bool {
    let mut by_id = views_by_id(reports, now_unix_ms);
    by_id.retain(|id, _| covers(id));

    let has_worked = |views: &[MemberView<'_>]| last_success(views, kind) > Some(dismissed_unix_ms);
    let is_rejected = |views: &[MemberView<'_>]| {
        let rejected_ms = latest(views, |view| {
            view.record.attempts(kind).rejected_ms.last().copied()
        });
        rejected_ms > last_success(views, kind)
    };

    let mut all = by_id.values();
    all.clone().any(|views| has_worked(views))
        && all.all(|views| has_worked(views) || !is_rejected(views))
}

fn views_by_id(
    reports: &[InstanceReport],
    now_unix_ms: i64,
) -> BTreeMap<&InstanceId, Vec<MemberView<'_>>> {
    let mut by_id: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for report in reports {
        for (id, record) in &report.rows {
            by_id.entry(id).or_default().push(MemberView {
                record,
                now_ms: report.now_ms,
                offset_ms: now_unix_ms - report.now_ms,
            });
        }
    }
    by_id
}

/// Returns the clients that failed before they were identified, latest first.
#[must_use]
pub fn merge_unidentified(reports: &[InstanceReport], now_unix_ms: i64) -> Vec<UnidentifiedClient> {
    let mut merged: BTreeMap<_, UnidentifiedClient> = BTreeMap::new();
    for report in reports {
        for client in &report.unidentified {
            let last_unix_ms = now_unix_ms - (report.now_ms - client.last_ms);
            let sum = merged.entry((client.address, client.reason));
            let sum = sum.or_insert_with(|| UnidentifiedClient {
                address: client.address.to_string(),
                reason: client.reason,
                count: 0,
                last_unix_ms,
            });
            sum.count += client.count;
            sum.last_unix_ms = sum.last_unix_ms.max(last_unix_ms);
        }
    }

    merged.retain(|(address, reason), client| {
        let harmless_since: fn(&Record) -> Option<i64> = match reason {
            // A client dials all members, and drops the others as soon as one has served it. One with the wrong CA gets no
            // connection at all.
            UnidentifiedReason::HandshakeAbandoned => |record| {
                let exited_ms = record.connected_ms.filter(|_| record.connections == 0);
                record.opened_ms.max(exited_ms)
            },
            // Most clients log in again only when their token is rejected as expired.
            UnidentifiedReason::InvalidToken => |record| record.logged_in_ms,
            _ => return true,
        };

        let age_ms = now_unix_ms - client.last_unix_ms;
        client.count >= REJECTIONS_MIN as u64
            && !has_happened(reports, *address, age_ms, harmless_since)
    });

    let mut clients: Vec<_> = merged.into_values().collect();
    clients.sort_by_key(|client| Reverse(client.last_unix_ms));
    clients
}

/// Returns `true` if the `time` of an instance at this address is about `age_ms` ago, or later.
fn has_happened(
    reports: &[InstanceReport],
    address: IpAddr,
    age_ms: i64,
    time: fn(&Record) -> Option<i64>,
) -> bool {
    const TOLERANCE_MS: i64 = 5000;

    reports.iter().any(|report| {
        let since_ms = report.now_ms - age_ms - TOLERANCE_MS;
        let mut rows = report.rows.iter();
        rows.any(|(id, record)| id.address == address && time(record) >= Some(since_ms))
    })
}

/// One member's record of an instance.
struct MemberView<'a> {
    record: &'a Record,
    /// Time of the report, on that member's clock.
    now_ms: i64,
    /// Converts that member's times to Unix time.
    offset_ms: i64,
}

/// Repeated rejections of one kind that have not ended. All times are Unix milliseconds.
struct Rejections {
    kind: AttemptKind,
    first_ms: i64,
    last_ms: i64,
    succeeded_ms: Option<i64>,
}

fn judge(
    id: &InstanceId,
    views: &[MemberView<'_>],
    dismissals: Dismissals<'_>,
    now_ms: i64,
    uptime_ms: i64,
) -> Instance {
    let rejected = Vec::from_iter(
        KINDS
            .into_iter()
            .filter_map(|kind| rejections(views, kind, now_ms)),
    );

    // A dismissal covers one failure. If the instance has worked since, this is another.
    let is_dismissed = |series: &Rejections| dismissals(id, series.kind) > series.succeeded_ms;
    let failure = rejected
        .iter()
        .filter(|series| series.last_ms - series.first_ms >= FAILING_AFTER_MS)
        .max_by_key(|series| (!is_dismissed(series), series.last_ms))
        .map(|series| InstanceFailure {
            kind: series.kind,
            since_unix_ms: series.first_ms,
            is_dismissed: is_dismissed(series),
        });

    let connections = views.iter().map(|view| view.record.connections).sum();
    let connected_ms = latest(views, |view| view.record.connected_ms);
    let is_connected =
        connections > 0 || connected_ms.is_some_and(|at_ms| now_ms - at_ms < CONNECTED_FOR_MS);
    let last_success_unix_ms =
        last_success(views, AttemptKind::Read).max(last_success(views, AttemptKind::Write));
    let state = match last_success_unix_ms {
        _ if failure.is_some() => InstanceState::Failing,
        _ if !is_connected => InstanceState::Disconnected,
        Some(_) if rejected.is_empty() => InstanceState::Working,
        _ => InstanceState::Connected,
    };

    let rate = |view: &MemberView<'_>| view.record.requests.per_s(view.now_ms, uptime_ms);
    let last_error = last_error(views, failure.map(|failure| failure.kind));
    Instance {
        user: id.user.clone(),
        address: id.address.to_string(),
        certificate: id.key_id.clone(),
        state,
        failure,
        connections,
        requests_per_s: views.iter().map(rate).sum(),
        watchers: views.iter().map(|view| view.record.watchers).sum(),
        last_seen_unix_ms: latest(views, |view| Some(view.record.seen_ms(view.now_ms)))
            .unwrap_or(now_ms),
        last_success_unix_ms,
        last_error: last_error.filter(|error| now_ms - error.unix_ms < ERROR_RETENTION_MS),
    }
}

/// Returns the latest of a time that each member may have, in Unix milliseconds.
fn latest(views: &[MemberView<'_>], time: impl Fn(&MemberView<'_>) -> Option<i64>) -> Option<i64> {
    let times = views.iter();
    let times = times.filter_map(|view| Some(time(view)? + view.offset_ms));
    times.max()
}

fn last_success(views: &[MemberView<'_>], kind: AttemptKind) -> Option<i64> {
    latest(views, |view| view.record.attempts(kind).succeeded_ms)
}

/// Returns the rejections of a kind since its last success on any member and since the last pause, if they are repeated.
fn rejections(views: &[MemberView<'_>], kind: AttemptKind, now_ms: i64) -> Option<Rejections> {
    let succeeded_ms = last_success(views, kind);
    let mut times = Vec::new();
    for view in views {
        let samples = &view.record.attempts(kind).rejected_ms;
        times.extend(samples.iter().map(|at_ms| at_ms + view.offset_ms));
    }
    times.retain(|at_ms| Some(*at_ms) > succeeded_ms);
    times.sort_unstable();

    let mut series = times.chunk_by(|earlier, later| later - earlier < PAUSE_MS);
    let series = series.next_back()?;
    let (sampled_ms, last_ms) = (*series.first()?, *series.last()?);
    if series.len() < REJECTIONS_MIN || now_ms - last_ms >= PAUSE_MS {
        return None;
    }

    // The samples reach back little more than a minute, but each member knows when its part of the series began.
    let starts = views.iter().filter_map(|view| {
        let attempts = view.record.attempts(kind);
        let is_part = attempts.rejected_ms.last()? + view.offset_ms >= sampled_ms;
        let since_ms = attempts.since_ms + view.offset_ms;
        (is_part && Some(since_ms) > succeeded_ms).then_some(since_ms)
    });
    Some(Rejections {
        kind,
        first_ms: starts.fold(sampled_ms, i64::min),
        last_ms,
        succeeded_ms,
    })
}

/// Returns the latest error of a kind, or of any kind, with its repetitions on all members.
fn last_error(views: &[MemberView<'_>], kind: Option<AttemptKind>) -> Option<InstanceError> {
    let mut errors = Vec::new();
    for view in views {
        let own: Vec<_> = match kind {
            Some(kind) => view.record.attempts(kind).error.iter().collect(),
            None => view.record.errors().collect(),
        };
        errors.extend(own.into_iter().map(|error| RecordedError {
            at_ms: error.at_ms + view.offset_ms,
            ..error.clone()
        }));
    }

    let latest = errors.iter().max_by_key(|error| error.at_ms)?;
    let series = errors.iter();
    let series = series.filter(|error| error.is_continued_by(&latest.cause, latest.at_ms));
    Some(InstanceError {
        cause: latest.cause.clone(),
        count: series.map(|error| error.count).sum(),
        unix_ms: latest.at_ms,
    })
}
