//! What one member has seen of one instance. All times are milliseconds on that member's monotonic clock.
//!
//! Records are sent between members as JSON, so field names must stay stable.

use std::mem::discriminant;

use kvorum_admin_api::deliveries::ExportReport;
use kvorum_admin_api::instances::{AttemptKind, ErrorCause};
use serde::{Deserialize, Serialize};

use super::exports::{ExportState, Exporters};

/// Time without a rejection after which a series of them has ended.
pub(super) const PAUSE_MS: i64 = 5 * 60_000;
/// Number of rejections whose time is kept, and the least time between two of them. Together they span more than a minute.
const SAMPLES_MAX: usize = 16;
pub(super) const SAMPLE_SPACING_MS: i64 = 5000;
/// The request rate covers the current interval of this length and the one before it.
const RATE_INTERVAL_MS: i64 = 30_000;

/// Result of a request or a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// It has succeeded.
    Succeeded(AttemptKind),
    /// It was rejected, and the client is the cause.
    Rejected(AttemptKind, ErrorCause),
    /// It counts neither way. A cause is shown as the last error.
    Neutral(Option<ErrorCause>),
}

impl Outcome {
    pub(super) const fn cause(&self) -> Option<&ErrorCause> {
        match self {
            Self::Succeeded(_) => None,
            Self::Rejected(_, cause) => Some(cause),
            Self::Neutral(cause) => cause.as_ref(),
        }
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Record {
    pub(super) connections: u64,
    pub(super) watchers: u64,
    /// Last time at which it was accepted, sent a request or disconnected; `None` if it was only ever rejected.
    pub(super) connected_ms: Option<i64>,
    /// Time at which its latest connection was accepted. Members of 0.6.0 do not send it.
    #[serde(default)]
    pub(super) opened_ms: Option<i64>,
    /// Time of its last login with a password.
    pub(super) logged_in_ms: Option<i64>,
    pub(super) requests: RequestRate,
    connection: Attempts,
    read: Attempts,
    write: Attempts,
    /// Members of 0.6.0 ignore it, and could not decode its cause in another field.
    #[serde(default)]
    export: Attempts,
    #[serde(skip)]
    pub(super) exporters: Exporters,
    /// Latest error that counts neither way.
    other_error: Option<RecordedError>,
}

/// The attempts of one kind.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Attempts {
    pub(super) succeeded_ms: Option<i64>,
    /// Sample of the rejections since then, oldest first. It includes the latest one. A count would not do, because a success
    /// on another member voids only the rejections before it.
    pub(super) rejected_ms: Vec<i64>,
    /// First of the rejections that lead up to the latest one without a success or a pause.
    pub(super) since_ms: i64,
    pub(super) error: Option<RecordedError>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct RecordedError {
    pub(super) cause: ErrorCause,
    pub(super) count: u64,
    pub(super) at_ms: i64,
}

impl Record {
    pub(super) const fn attempts(&self, kind: AttemptKind) -> &Attempts {
        match kind {
            AttemptKind::Connection => &self.connection,
            AttemptKind::Read => &self.read,
            AttemptKind::Write => &self.write,
            AttemptKind::Export => &self.export,
        }
    }

    const fn attempts_mut(&mut self, kind: AttemptKind) -> &mut Attempts {
        match kind {
            AttemptKind::Connection => &mut self.connection,
            AttemptKind::Read => &mut self.read,
            AttemptKind::Write => &mut self.write,
            AttemptKind::Export => &mut self.export,
        }
    }

    pub(super) fn connect(&mut self, now_ms: i64) {
        self.connections += 1;
        self.opened_ms = Some(now_ms);
        self.connected_ms = Some(now_ms);
        self.connection.succeed(now_ms);
    }

    pub(super) const fn disconnect(&mut self, now_ms: i64) {
        self.connections -= 1;
        self.connected_ms = Some(now_ms);
    }

    /// Counts a request. Its credentials were accepted, so it is also a success of the connection.
    pub(super) fn count_request(&mut self, now_ms: i64) {
        self.requests.count(now_ms);
        self.connected_ms = Some(now_ms);
        self.connection.succeed(now_ms);
    }

    pub(super) fn add(&mut self, outcome: Outcome, now_ms: i64) {
        match outcome {
            // A handshake is recorded by `connect`, so this is a login.
            Outcome::Succeeded(AttemptKind::Connection) => {
                self.logged_in_ms = Some(now_ms);
                self.connection.succeed(now_ms);
            }
            Outcome::Succeeded(kind) => self.attempts_mut(kind).succeed(now_ms),
            Outcome::Rejected(kind, cause) => self.attempts_mut(kind).reject(cause, now_ms),
            Outcome::Neutral(Some(cause)) => self.note(cause, 1, now_ms),
            Outcome::Neutral(None) => {}
        }
    }

    pub(super) fn add_export(&mut self, prefix: &str, report: ExportReport, now_ms: i64) {
        let outcome = match self.exporters.add(prefix, report, now_ms) {
            ExportState::Rejected(reason) => {
                let prefix = prefix.to_owned();
                let cause = ErrorCause::ExportRejected { prefix, reason };
                Outcome::Rejected(AttemptKind::Export, cause)
            }
            ExportState::Recovered => Outcome::Succeeded(AttemptKind::Export),
            ExportState::Unchanged => Outcome::Neutral(None),
        };
        self.count_request(now_ms);
        self.add(outcome, now_ms);
    }

    /// Records `count` errors that count neither way.
    pub(super) fn note(&mut self, cause: ErrorCause, count: u64, now_ms: i64) {
        add_error(&mut self.other_error, cause, count, now_ms);
    }

    /// Returns the latest error of each kind, and the latest one of no kind.
    pub(super) fn errors(&self) -> impl Iterator<Item = &RecordedError> + Clone {
        let kinds = [&self.connection, &self.read, &self.write, &self.export];
        let errors = kinds.map(|attempts| &attempts.error);
        errors.into_iter().chain([&self.other_error]).flatten()
    }

    /// Returns the times of the rejections that no success has followed on this member.
    pub(super) fn rejections(&self) -> impl Iterator<Item = i64> {
        let kinds = [&self.connection, &self.read, &self.write, &self.export].into_iter();
        kinds.flat_map(|attempts| attempts.rejected_ms.iter().copied())
    }

    /// Returns the last time at which it was connected, or tried to connect.
    pub(super) fn seen_ms(&self, now_ms: i64) -> i64 {
        if self.connections > 0 {
            return now_ms;
        }

        let rejected_ms = self.connection.rejected_ms.last().copied();
        self.connected_ms.max(rejected_ms).unwrap_or(now_ms)
    }
}

impl Attempts {
    fn succeed(&mut self, now_ms: i64) {
        self.succeeded_ms = Some(now_ms);
        self.rejected_ms.clear();
    }

    fn reject(&mut self, cause: ErrorCause, now_ms: i64) {
        let samples = &mut self.rejected_ms;
        if samples.last().is_none_or(|last| now_ms - last >= PAUSE_MS) {
            self.since_ms = now_ms;
        }

        // The latest rejection stays as a sample only if it is far enough from the one before it.
        if matches!(samples[..], [.., earlier, latest] if latest - earlier < SAMPLE_SPACING_MS) {
            samples.pop();
        }
        if samples.len() == SAMPLES_MAX {
            samples.remove(0);
        }
        samples.push(now_ms);

        add_error(&mut self.error, cause, 1, now_ms);
    }
}

impl RecordedError {
    /// Returns `true` if an error at `at_ms` belongs to the same series. The keys of denied requests may differ.
    pub(super) fn is_continued_by(&self, cause: &ErrorCause, at_ms: i64) -> bool {
        discriminant(&self.cause) == discriminant(cause) && at_ms - self.at_ms < PAUSE_MS
    }
}

fn add_error(slot: &mut Option<RecordedError>, cause: ErrorCause, count: u64, at_ms: i64) {
    let earlier = slot.take_if(|earlier| earlier.is_continued_by(&cause, at_ms));
    *slot = Some(RecordedError {
        cause,
        count: count + earlier.map_or(0, |earlier| earlier.count),
        at_ms,
    });
}

/// Requests in two consecutive intervals.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct RequestRate {
    /// Start of the current interval.
    start_ms: i64,
    current: u64,
    previous: u64,
}

impl RequestRate {
    const fn count(&mut self, now_ms: i64) {
        self.advance(now_ms);
        self.current += 1;
    }

    const fn advance(&mut self, now_ms: i64) {
        let intervals = (now_ms - self.start_ms) / RATE_INTERVAL_MS;
        if intervals > 0 {
            self.previous = if intervals == 1 { self.current } else { 0 };
            self.current = 0;
            self.start_ms += intervals * RATE_INTERVAL_MS;
        }
    }

    /// `uptime_ms` is the longest of all members. No request was counted before, and since then another member would have got it.
    pub(super) fn per_s(mut self, now_ms: i64, uptime_ms: i64) -> f64 {
        self.advance(now_ms);
        let span_ms = RATE_INTERVAL_MS + (now_ms - self.start_ms).max(0);
        (self.previous + self.current) as f64 * 1000.0 / span_ms.min(uptime_ms).max(1000) as f64
    }
}
