//! A member with a faulty store, and the measurement of its memory.

use std::net::TcpStream;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use kvorum_tests::http;
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use kvorum_tests::tls::Files;

use super::stores::{Filled, Store};
use crate::limits::memory_usage::{
    FIXED_THREADS, counted_bytes, has_peak_or_skip, peak_bytes, status_bytes,
};

const MIB: u64 = 1 << 20;
const LIMIT_BYTES: u64 = 128 * MIB;
/// What a member may take without a charge. Its reserve has this much for the caches, Raft and the allocator.
const UNCHARGED_BYTES_MAX: u64 = 24 * MIB;
const SAMPLE_INTERVAL: Duration = Duration::from_millis(5);
/// The metrics show the highest charge since their previous update, so this must be shorter than their interval.
const SCRAPE_INTERVAL: Duration = Duration::from_millis(250);
/// Longer than any interval between two updates of the metrics.
const METRICS_DELAY: Duration = Duration::from_secs(5);

/// One member with the cluster CA, authentication, and a console that requires a login.
pub(super) struct MeasuredMember {
    pub(super) member: Member,
    pub(super) root: Files,
    /// May read and write only under `/a/`.
    pub(super) application: Files,
    pub(super) filled: Filled,
    metrics_address: String,
}

impl MeasuredMember {
    pub(super) async fn start(store: Store) -> Self {
        let dir = TestDir::new("route-walk");
        let member = Member::with_ca(&dir, "a").flags([
            &format!("--memory-limit={}MiB", LIMIT_BYTES / MIB),
            FIXED_THREADS,
            "--listen-console-url=http://127.0.0.1:0",
            "--console-allow-plaintext=true",
            "--console-login=required",
            "--listen-metrics-urls=http://127.0.0.1:0",
        ]);
        let member = member.started();
        member.wait_for_ca();

        Self {
            root: member.admin_files(),
            application: member.issue(&dir.path().join("app"), "app", &["--prefix=/a/"]),
            filled: store.fill(&member.rpc().await).await,
            metrics_address: member.metrics_url().replace("http://", ""),
            member,
        }
    }

    /// Runs `calls`, and asserts that the member stays within its limit, and grows by little more than it charges.
    pub(super) async fn measure<T>(&self, label: &str, calls: impl Future<Output = T>) -> T {
        let pid = self.member.process().pid();
        let start_bytes = status_bytes(pid, "RssAnon");
        let lasting_bytes = Charge::scrape(&self.metrics_address).lasting_bytes;

        let address = self.metrics_address.clone();
        let (stop_memory, memory) = sample(SAMPLE_INTERVAL, move || status_bytes(pid, "RssAnon"));
        let (stop_charge, charge) = sample(SCRAPE_INTERVAL, move || Charge::scrape(&address).bytes);
        let output = calls.await;
        drop((stop_memory, stop_charge));

        let peak_bytes = start_bytes.max(memory.join().expect("the member is running"));
        let mut charged_bytes = lasting_bytes.max(charge.join().expect("the member has metrics"));
        let is_covered = |charged_bytes: u64| {
            peak_bytes + lasting_bytes <= start_bytes + charged_bytes + UNCHARGED_BYTES_MAX
        };
        let ended = Instant::now();
        while !is_covered(charged_bytes) && ended.elapsed() < METRICS_DELAY {
            tokio::time::sleep(SCRAPE_INTERVAL).await;
            charged_bytes = charged_bytes.max(Charge::scrape(&self.metrics_address).bytes);
        }

        let figures = format!(
            "{label}: from {} MiB to {} MiB, with a charge of {} MiB",
            start_bytes / MIB,
            peak_bytes / MIB,
            charged_bytes.saturating_sub(lasting_bytes) / MIB
        );
        println!("{figures}");
        assert!(is_covered(charged_bytes), "{figures}");
        assert!(
            counted_bytes(&self.member, peak_bytes) < LIMIT_BYTES,
            "{figures}"
        );
        output
    }

    /// Asserts that the member has never exceeded its limit, not even between two samples.
    pub(super) fn assert_peak(&self) {
        if has_peak_or_skip() {
            let bytes = peak_bytes(&self.member);
            assert!(bytes < LIMIT_BYTES, "{} MiB", bytes / MIB);
        }
    }
}

/// Starts a thread that returns the highest value that it has read when the sender is dropped.
fn sample(
    interval: Duration,
    read: impl Fn() -> u64 + Send + 'static,
) -> (mpsc::Sender<()>, thread::JoinHandle<u64>) {
    let (stop, stopped) = mpsc::channel();
    let sampler = thread::spawn(move || {
        let mut highest = 0;
        while stopped.recv_timeout(interval) == Err(RecvTimeoutError::Timeout) {
            highest = highest.max(read());
        }
        highest
    });
    (stop, sampler)
}

/// Use of the memory pool.
struct Charge {
    bytes: u64,
    /// Without the requests.
    lasting_bytes: u64,
}

impl Charge {
    fn scrape(address: &str) -> Self {
        let stream = TcpStream::connect(address).expect("the member listens");
        let page = http::request(stream, "GET /metrics", &[], "").expect("a response");
        let sum = |name: &str| {
            let lines = page.text.lines().filter(|line| line.starts_with(name));
            let values = lines.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok());
            values.sum::<f64>() as u64
        };

        let bytes = sum("kvorum_memory_used_bytes{");
        Self {
            bytes,
            lasting_bytes: bytes - sum(r#"kvorum_memory_used_bytes{use="requests"}"#),
        }
    }
}
