//! Top clients and top prefixes of the last hour, in bounded memory.
//!
//! Each I/O thread counts into a [`TrafficRecorder`] of its own, so its lock is contended only while a report is built.

mod top_table;

use std::collections::VecDeque;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use kvorum_admin_api::TrafficReport;
use parking_lot::Mutex;

use top_table::{Counts, Row, TopTable};

/// Length of one interval of the history, in seconds.
const INTERVAL_S: u64 = 30;
/// Number of rows that a closed interval keeps for their bytes, and again for their requests.
const KEPT_ROWS: usize = 8;
/// Length at which user names, user agents and prefixes are truncated, in bytes.
const TEXT_BYTES_MAX: usize = 96;

/// One completed call, or a part of a stream.
#[derive(Clone, Copy, Debug, Default)]
pub struct TrafficSample<'a> {
    /// Address of the client; `None` for calls from within the member.
    pub address: Option<IpAddr>,
    /// Authenticated user, or the name in the client certificate.
    pub user: &'a str,
    /// The `user-agent` header.
    pub user_agent: &'a [u8],
    /// RPC method, such as `Range`.
    pub method: &'static str,
    /// First key of the request, if it has one.
    pub key: Option<&'a [u8]>,
    /// Number of requests; 0 for responses on a stream.
    pub requests: u64,
    /// Whether the request failed.
    pub failed: bool,
    /// Size of the request, in bytes.
    pub received_bytes: usize,
    /// Size of the responses, in bytes.
    pub sent_bytes: usize,
}

/// Traffic of all threads of a member.
#[derive(Debug, Default)]
pub struct Traffic(Mutex<Vec<TrafficRecorder>>);

impl Traffic {
    /// Creates a recorder whose counts appear in [`Self::report`] for as long as the member lives.
    #[must_use]
    pub fn new_recorder(&self) -> TrafficRecorder {
        let recorder = TrafficRecorder::new();
        self.0.lock().push(recorder.clone());
        recorder
    }

    /// Returns the busiest clients and prefixes. The span is shortened by up to 30 seconds, to the start of an interval.
    /// One that ended `age_s` seconds ago is extended to whole intervals instead.
    #[must_use]
    pub fn report(&self, span_s: u64, age_s: Option<u64>) -> TrafficReport {
        let recorders = self.0.lock().clone();
        let reports = recorders
            .iter()
            .flat_map(|recorder| recorder.reports(span_s, age_s));
        TrafficReport::sum(reports)
    }
}

/// Counts the traffic of one thread.
#[derive(Clone, Debug)]
pub struct TrafficRecorder(Arc<Mutex<ThreadTraffic>>);

impl TrafficRecorder {
    fn new() -> Self {
        Self(Arc::new(Mutex::new(ThreadTraffic::new(Instant::now()))))
    }

    /// Returns reports whose sum is the average over the `span_s` seconds that ended `age_s` seconds ago, or now.
    fn reports(&self, span_s: u64, age_s: Option<u64>) -> Vec<TrafficReport> {
        let mut traffic = self.0.lock();
        match age_s {
            None => traffic.reports(span_s, Instant::now()),
            Some(age_s) => traffic.past_reports(span_s, age_s, Instant::now()),
        }
    }

    /// Counts a sample. `now` must not decrease by more than the duration of a call.
    pub fn record(&self, sample: &TrafficSample<'_>, now: Instant) {
        self.0.lock().record(sample, now);
    }
}

#[derive(Debug)]
struct ThreadTraffic {
    started: Instant,
    /// Number of the open interval since `started`.
    interval: u64,
    interval_end: Instant,
    total: Counts,
    clients: TopTable,
    prefixes: TopTable,
    /// Oldest first. Intervals without traffic are omitted.
    closed: VecDeque<ClosedInterval>,
}

#[derive(Debug)]
struct ClosedInterval {
    number: u64,
    total: Counts,
    clients: Vec<Row>,
    prefixes: Vec<Row>,
}

impl ThreadTraffic {
    fn new(now: Instant) -> Self {
        Self {
            started: now,
            interval: 0,
            interval_end: now + Duration::from_secs(INTERVAL_S),
            total: Counts::default(),
            clients: TopTable::default(),
            prefixes: TopTable::default(),
            closed: VecDeque::new(),
        }
    }

    fn record(&mut self, sample: &TrafficSample<'_>, now: Instant) {
        self.advance(now);

        let sample = TrafficSample {
            user_agent: truncate(sample.user_agent),
            key: sample.key.map(prefix_of),
            ..*sample
        };
        self.total.add(&sample);
        self.clients
            .add((sample.address, sample.user, sample.user_agent), &sample);
        if let Some(prefix) = sample.key {
            self.prefixes.add(prefix, &sample);
        }
    }

    /// Closes the open interval if `now` is past its end.
    fn advance(&mut self, now: Instant) {
        if now < self.interval_end {
            return;
        }

        let closed = ClosedInterval {
            number: self.interval,
            total: std::mem::take(&mut self.total),
            clients: self.clients.take_top(KEPT_ROWS),
            prefixes: self.prefixes.take_top(KEPT_ROWS),
        };
        if !closed.clients.is_empty() {
            self.closed.push_back(closed);
        }

        self.interval = (now - self.started).as_secs() / INTERVAL_S;
        self.interval_end = self.started + Duration::from_secs((self.interval + 1) * INTERVAL_S);
        let oldest = self.first_interval(TrafficReport::SPAN_MAX_S);
        self.closed.retain(|closed| closed.number >= oldest);
    }

    /// Returns the first interval that lies within the last `span_s` seconds.
    fn first_interval(&self, span_s: u64) -> u64 {
        let intervals = (span_s / INTERVAL_S).max(1);
        (self.interval + 1).saturating_sub(intervals)
    }

    /// Returns one report for each interval, with its share of the averages over the last `span_s` seconds.
    fn reports(&mut self, span_s: u64, now: Instant) -> Vec<TrafficReport> {
        self.advance(now);
        self.interval_reports(self.first_interval(span_s), self.interval, now)
    }

    /// Like `reports`, for all retained intervals that overlap a span which ended `age_s` seconds ago.
    fn past_reports(&mut self, span_s: u64, age_s: u64, now: Instant) -> Vec<TrafficReport> {
        self.advance(now);
        let Some(end_s) = (now - self.started).as_secs().checked_sub(age_s) else {
            return Vec::new();
        };

        let oldest = self.first_interval(TrafficReport::SPAN_MAX_S);
        let first = end_s.saturating_sub(span_s) / INTERVAL_S;
        self.interval_reports(first.max(oldest), end_s / INTERVAL_S, now)
    }

    fn interval_reports(&self, first: u64, last: u64, now: Instant) -> Vec<TrafficReport> {
        let start = |interval: u64| self.started + Duration::from_secs(interval * INTERVAL_S);
        let end = now.min(start(last + 1));
        let seconds = end
            .saturating_duration_since(start(first))
            .as_secs_f64()
            .max(1.0);

        let entries = |rows: &[Row]| rows.iter().map(|row| row.entry(seconds)).collect();
        let report = |total: &Counts, clients: &[Row], prefixes: &[Row]| TrafficReport {
            total: total.rates(seconds),
            clients: entries(clients),
            prefixes: entries(prefixes),
            unreachable_members: Vec::new(),
        };

        let closed = self
            .closed
            .iter()
            .filter(|closed| (first..=last).contains(&closed.number))
            .map(|closed| report(&closed.total, &closed.clients, &closed.prefixes));
        let open = report(&self.total, &self.clients.rows(), &self.prefixes.rows());
        closed
            .chain((last >= self.interval).then_some(open))
            .collect()
    }
}

/// Returns the first two segments of a key, such as `/registry/pods/`, or the key itself if it has no folder.
fn prefix_of(key: &[u8]) -> &[u8] {
    let key = truncate(key);
    let separators = key
        .iter()
        .enumerate()
        .skip(1)
        .filter(|(_, byte)| **byte == b'/');
    separators
        .take(2)
        .last()
        .map_or(key, |(index, _)| &key[..=index])
}

fn truncate(text: &[u8]) -> &[u8] {
    text.get(..TEXT_BYTES_MAX).unwrap_or(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range<'a>(user: &'a str, key: &'a [u8], sent_bytes: usize) -> TrafficSample<'a> {
        TrafficSample {
            user,
            method: "Range",
            key: Some(key),
            requests: 1,
            sent_bytes,
            ..TrafficSample::default()
        }
    }

    #[test]
    fn prefix_has_at_most_two_segments() {
        for (key, prefix) in [
            ("/registry/pods/default/web", "/registry/pods/"),
            ("app/config", "app/"),
            ("/motd", "/motd"),
            ("", ""),
        ] {
            assert_eq!(prefix_of(key.as_bytes()), prefix.as_bytes());
        }
    }

    #[test]
    fn heavy_hitters_survive_flood_of_unique_clients() {
        let start = Instant::now();
        let mut traffic = ThreadTraffic::new(start);
        for millisecond in 0..100_000_u64 {
            let now = start + Duration::from_millis(millisecond);
            let unique = millisecond.to_string();
            traffic.record(&range(&unique, unique.as_bytes(), 100), now);
            if millisecond % 20 == 0 {
                traffic.record(&range("poller", b"flags/a", 1), now);
            }
            if millisecond % 1000 == 0 {
                traffic.record(&range("lister", b"big/", 2_000_000), now);
            }
            assert!(traffic.clients.len().max(traffic.prefixes.len()) <= top_table::ROWS_MAX);
        }

        let report = TrafficReport::sum(traffic.reports(300, start + Duration::from_secs(100)));
        let near = |actual: f64, expected: f64| (actual / expected - 1.0).abs() < 0.01;
        assert!(near(report.total.requests_per_s, 1051.0), "{report:?}");

        let lister = &report.clients[0];
        assert_eq!(lister.client.user, "lister");
        assert!(near(lister.rates.sent_bytes_per_s, 2e6), "{lister:?}");
        assert_eq!(report.prefixes[0].prefix, lister.prefix);

        let poller = report
            .clients
            .iter()
            .find(|entry| entry.client.user == "poller");
        assert!(
            near(poller.expect("listed").rates.requests_per_s, 50.0),
            "{poller:?}"
        );
    }

    #[test]
    fn old_traffic_leaves_span_and_memory() {
        let start = Instant::now();
        let mut traffic = ThreadTraffic::new(start);
        traffic.record(&range("early", b"a", 1), start);

        let mut clients = |span_s, now_s| {
            let reports = traffic.reports(span_s, start + Duration::from_secs(now_s));
            TrafficReport::sum(reports).clients.len()
        };
        assert_eq!(clients(60, 59), 1);
        assert_eq!(clients(60, 61), 0);
        assert_eq!(clients(3600, 3599), 1);
        assert_eq!(clients(3600, 3601), 0);
        assert!(traffic.closed.is_empty());
    }
}
