//! Top clients and top prefixes of the last hour, in bounded memory.
//!
//! Each I/O thread counts into a [`TrafficRecorder`] of its own, so its lock is contended only while a report is built.

mod counts;
mod top_table;

use std::collections::VecDeque;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use foldhash::HashMap;
use kvorum_admin_api::TrafficReport;
use parking_lot::Mutex;

pub use counts::Amounts;
use counts::{Counts, INTERVAL, Overlap};
use top_table::{Row, TopTable};

const RETENTION: Duration = Duration::from_secs(TrafficReport::SPAN_MAX_S);
/// Number of users whose traffic a thread counts separately between two calls of [`Traffic::take_by_user`].
const USERS_MAX: usize = 256;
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

impl TrafficSample<'_> {
    fn amounts(&self) -> Amounts {
        [
            self.requests,
            u64::from(self.failed),
            self.received_bytes as u64,
            self.sent_bytes as u64,
        ]
    }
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

    /// Returns the busiest clients and prefixes of the span that ended `age` ago.
    #[must_use]
    pub fn report(&self, span: Duration, age: Duration) -> TrafficReport {
        let recorders = self.0.lock().clone();
        let reports = recorders
            .iter()
            .flat_map(|recorder| recorder.0.lock().reports(span, age, Instant::now()));
        TrafficReport::sum(reports)
    }

    /// Returns the traffic of each user since the last call. A name can repeat, and the empty one stands for all others.
    #[must_use]
    pub fn take_by_user(&self) -> Vec<(String, Amounts)> {
        let recorders = self.0.lock().clone();
        let take = |recorder: &TrafficRecorder| std::mem::take(&mut recorder.0.lock().users);
        recorders.iter().flat_map(take).collect()
    }
}

/// Counts the traffic of one thread.
#[derive(Clone, Debug)]
pub struct TrafficRecorder(Arc<Mutex<ThreadTraffic>>);

impl TrafficRecorder {
    fn new() -> Self {
        Self(Arc::new(Mutex::new(ThreadTraffic::new(Instant::now()))))
    }

    /// Counts a sample. `now` must not decrease by more than the duration of a call.
    pub fn record(&self, sample: &TrafficSample<'_>, now: Instant) {
        self.0.lock().record(sample, now);
    }
}

#[derive(Debug)]
struct ThreadTraffic {
    started: Instant,
    /// Start of the open interval, since `started`.
    interval: Duration,
    total: Counts,
    clients: TopTable,
    prefixes: TopTable,
    users: HashMap<String, Amounts>,
    /// Oldest first. Intervals without traffic are omitted.
    closed: VecDeque<ClosedInterval>,
}

#[derive(Debug)]
struct ClosedInterval {
    start: Duration,
    total: Counts,
    clients: Vec<Row>,
    prefixes: Vec<Row>,
}

impl ThreadTraffic {
    fn new(now: Instant) -> Self {
        Self {
            started: now,
            interval: Duration::ZERO,
            total: Counts::default(),
            clients: TopTable::default(),
            prefixes: TopTable::default(),
            users: HashMap::default(),
            closed: VecDeque::new(),
        }
    }

    fn record(&mut self, sample: &TrafficSample<'_>, now: Instant) {
        let now = now.saturating_duration_since(self.started);
        self.advance(now);

        let offset = now.saturating_sub(self.interval);
        let sample = TrafficSample {
            user_agent: truncate(sample.user_agent),
            key: sample.key.map(prefix_of),
            ..*sample
        };
        self.total.add(sample.amounts(), offset);
        self.count_user(sample.user, sample.amounts());
        self.clients.add(
            (sample.address, sample.user, sample.user_agent),
            &sample,
            offset,
        );
        if let Some(prefix) = sample.key {
            self.prefixes.add(prefix, &sample, offset);
        }
    }

    fn count_user(&mut self, user: &str, amounts: Amounts) {
        let sums = if let Some(sums) = self.users.get_mut(user) {
            sums
        } else {
            let user = if self.users.len() < USERS_MAX {
                user
            } else {
                ""
            };
            self.users.entry(user.to_owned()).or_default()
        };

        for (sum, amount) in sums.iter_mut().zip(amounts) {
            *sum += amount;
        }
    }

    /// Closes the open interval if `now` is past its end.
    fn advance(&mut self, now: Duration) {
        if now < self.interval + INTERVAL {
            return;
        }

        let closed = ClosedInterval {
            start: self.interval,
            total: std::mem::take(&mut self.total),
            clients: self.clients.take_top(TrafficReport::LISTED),
            prefixes: self.prefixes.take_top(TrafficReport::LISTED),
        };
        if !closed.clients.is_empty() {
            self.closed.push_back(closed);
        }

        self.interval = Duration::from_secs(now.as_secs() - now.as_secs() % INTERVAL.as_secs());
        self.closed
            .retain(|closed| closed.start + INTERVAL + RETENTION > now);
    }

    /// Returns one report for each interval, with its share of the averages over the span that ended `age` ago. The span
    /// is shortened to the time that this thread has counts for.
    fn reports(&mut self, span: Duration, age: Duration, now: Instant) -> Vec<TrafficReport> {
        let now = now.saturating_duration_since(self.started);
        self.advance(now);

        let end = now.saturating_sub(age);
        let span = end.saturating_sub(span).max(now.saturating_sub(RETENTION))..end;
        let report = |start: Duration, total: &Counts, clients: &[Row], prefixes: &[Row]| {
            let overlap = Overlap::new(start, &span, now);
            let entries =
                |rows: &[Row]| rows.iter().filter_map(|row| row.entry(&overlap)).collect();
            TrafficReport {
                total: total.rates(&overlap),
                clients: entries(clients),
                prefixes: entries(prefixes),
                covered_s: overlap.span_s,
                ..TrafficReport::default()
            }
        };

        let closed = self
            .closed
            .iter()
            .filter(|closed| closed.start + INTERVAL > span.start && closed.start < span.end)
            .map(|closed| {
                report(
                    closed.start,
                    &closed.total,
                    &closed.clients,
                    &closed.prefixes,
                )
            });
        let open = report(
            self.interval,
            &self.total,
            &self.clients.rows(),
            &self.prefixes.rows(),
        );
        closed.chain([open]).collect()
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

        let report = TrafficReport::sum(traffic.reports(
            Duration::from_secs(300),
            Duration::ZERO,
            start + Duration::from_secs(100),
        ));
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
    fn equal_prefixes_are_exact_if_all_are_listed_and_always_add_up() {
        let report = |prefixes: u32| {
            let start = Instant::now();
            let mut traffic = ThreadTraffic::new(start);
            for second in 0..120 {
                for prefix in 0..prefixes {
                    let now = start + Duration::from_secs(second);
                    traffic.record(&range("app", format!("{prefix}/a").as_bytes(), 10), now);
                }
            }

            let span = Duration::from_secs(120);
            TrafficReport::sum(traffic.reports(span, Duration::ZERO, start + span))
        };
        let rates = |report: &TrafficReport| {
            Vec::from_iter(report.prefixes.iter().map(|one| one.rates.requests_per_s))
        };

        let few = report(20);
        assert_eq!(rates(&few), [1.0; 20]);
        assert_eq!(few.rest(&few.prefixes), Default::default());

        let many = report(100);
        let sum = rates(&many).iter().sum::<f64>() + many.rest(&many.prefixes).requests_per_s;
        assert!((sum - 100.0).abs() < 1e-6, "{sum}");
    }

    #[test]
    fn every_span_has_the_rate_of_its_own_requests() {
        // 300 requests per second from second 50 to second 71.
        let start = Instant::now();
        let mut traffic = ThreadTraffic::new(start);
        for number in 0..21 * 300 {
            let offset = Duration::from_secs(50) + Duration::from_secs(number) / 300;
            traffic.record(&range("app", b"a", 1), start + offset);
        }

        let mut rate = |span_s, age_s| {
            let (span, age) = (Duration::from_secs(span_s), Duration::from_secs(age_s));
            let report =
                TrafficReport::sum(traffic.reports(span, age, start + Duration::from_secs(71)));
            let listed = report.clients.first().map(|entry| entry.rates);
            assert_eq!(listed.unwrap_or_default(), report.total);
            (report.total.requests_per_s.round(), report.covered_s)
        };
        assert_eq!(rate(10, 0), (300.0, 10.0));
        assert_eq!(rate(12, 6), (300.0, 12.0));
        assert_eq!(rate(63, 0), (100.0, 63.0));
        assert_eq!(rate(3600, 11), (50.0, 60.0));
        assert_eq!(rate(10, 25), (0.0, 10.0));
        assert_eq!(rate(10, 100), (0.0, 0.0));
    }

    #[test]
    fn old_traffic_leaves_span_and_memory() {
        let start = Instant::now();
        let mut traffic = ThreadTraffic::new(start);
        traffic.record(&range("early", b"a", 1), start);

        let mut clients = |span_s, now_s| {
            let reports = traffic.reports(
                Duration::from_secs(span_s),
                Duration::ZERO,
                start + Duration::from_secs(now_s),
            );
            TrafficReport::sum(reports).clients.len()
        };
        assert_eq!(clients(60, 59), 1);
        assert_eq!(clients(60, 62), 0);
        assert_eq!(clients(3600, 3599), 1);
        assert_eq!(clients(3600, 3630), 0);
        assert!(traffic.closed.is_empty());
    }
}
