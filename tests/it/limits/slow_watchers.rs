//! A thousand watch streams, a hundred of which are not read. The others must not be affected, the member's memory
//! must be bounded, and streams that are read again must get every event once and in order. The same for one huge revision.

use std::io::{BufRead as _, BufReader, Write as _};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, Instant};

use kvorum_proto::etcdserverpb as pb;
use kvorum_test_support::scaled;
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use kvorum_tests::proxy::connect_with_small_segments;
use kvorum_tests::rpc::{Duplex, Rpc};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::memory_usage::{FIXED_THREADS, has_peak_or_skip, peak_bytes, status_bytes};
use crate::support::compare::put;

const READERS: usize = 900;
const STALLED: usize = 100;
const STREAMS_PER_CONNECTION: usize = 50;
const PUTS_PER_SECOND: u64 = 5000;
const WRITERS: u64 = 50;
/// Each reader watches one of this many prefixes, and each stalled stream a quarter of them.
const GROUPS: u64 = 100;
/// Much longer than the gap between two responses on the slowest host.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// Returns a 16-digit timestamp in microseconds, followed by padding.
fn value(epoch: Instant) -> String {
    format!("{:016}{:0240}", epoch.elapsed().as_micros(), 0)
}

fn key(group: u64, number: u64) -> String {
    format!("{group:02}/{number:04}")
}

async fn watch(rpc: &Rpc, from: &str, to: &str) -> Duplex<pb::WatchRequest> {
    let mut duplex = rpc.open::<pb::WatchRequest>();
    duplex
        .create(pb::WatchCreateRequest {
            key: from.to_owned().into(),
            range_end: to.to_owned().into(),
            ..Default::default()
        })
        .await;

    let created = duplex.next().await.expect("the stream is open");
    assert!(created.created && !created.canceled, "{created:?}");
    duplex
}

/// Puts at a steady rate from many writers, and returns the number of writes per group.
async fn write(rpc: &Rpc, epoch: Instant, seconds: u64, last: &Arc<AtomicI64>) -> Vec<u64> {
    let mut writers = Vec::new();
    for writer in 0..WRITERS {
        let rpc = rpc.clone();
        let last = last.clone();
        writers.push(tokio::spawn(async move {
            let mut written = vec![0; GROUPS as usize];
            let gap = Duration::from_micros(1_000_000 * WRITERS / PUTS_PER_SECOND);
            let mut pace = tokio::time::interval(gap);
            for number in 0..seconds * PUTS_PER_SECOND / WRITERS {
                pace.tick().await;
                let group = (number + writer * 2) % GROUPS;
                let request = put(&key(group, writer), &value(epoch));
                let response = rpc.call(request).await.expect("every write succeeds");
                let revision = response.header.expect("header").revision;
                last.fetch_max(revision, Ordering::Relaxed);
                written[group as usize] += 1;
            }

            written
        }));
    }

    let mut all = vec![0; GROUPS as usize];
    for writer in writers {
        let written = writer.await.expect("writers do not panic");
        all.iter_mut()
            .zip(written)
            .for_each(|(sum, count)| *sum += count);
    }

    all
}

/// Count and delays of the events on one stream. Revisions must increase.
#[derive(Default)]
struct Received {
    count: u64,
    revision: i64,
    delays_us: Vec<u64>,
}

impl Received {
    fn record(&mut self, response: pb::WatchResponse, now_us: u128) {
        assert!(!response.canceled, "{response:?}");
        for event in response.events {
            let kv = event.kv.expect("an event has a key-value pair");
            assert!(
                kv.mod_revision > self.revision,
                "reordered or duplicate event"
            );
            self.revision = kv.mod_revision;
            self.count += 1;
            let sent_us: u64 = std::str::from_utf8(&kv.value[..16])
                .expect("digits")
                .parse()
                .expect("digits");
            self.delays_us.push((now_us as u64).saturating_sub(sent_us));
        }
    }
}

async fn read(
    mut stream: Duplex<pb::WatchRequest>,
    epoch: Instant,
    mut counts_rx: tokio::sync::watch::Receiver<Option<Arc<Vec<u64>>>>,
    groups: std::ops::Range<usize>,
) -> Received {
    let mut received = Received::default();
    loop {
        let expected = counts_rx
            .borrow_and_update()
            .as_ref()
            .map(|all| all[groups.clone()].iter().sum::<u64>());
        if expected.is_some_and(|expected| received.count >= expected) {
            return received;
        }

        tokio::select! {
            changed = counts_rx.changed(), if expected.is_none() => changed.expect("the counts are sent"),
            response = timeout(RESPONSE_TIMEOUT, stream.next()) => {
                let response = response.unwrap_or_else(|_| panic!(
                    "no event for a minute; {} of {expected:?} in {groups:?}, up to revision {}",
                    received.count, received.revision,
                ));
                received.record(response.expect("the stream is open"), epoch.elapsed().as_micros());
            }
        }
    }
}

struct RunStats {
    p50: Duration,
    p99: Duration,
    events: usize,
    puts_per_second: f64,
}

/// Measures the readers' delays while the other streams are not read. Those resume only after the readers have every event.
async fn run(url: &str, seconds: u64, pid: u32) -> (RunStats, Duration) {
    let epoch = Instant::now();
    let (counts_tx, counts_rx) = tokio::sync::watch::channel(None);
    let mut readers: Vec<JoinHandle<Received>> = Vec::new();
    let mut rpc = Rpc::connect(url).await.expect("the server is listening");
    for number in 0..READERS {
        if number % STREAMS_PER_CONNECTION == 0 {
            rpc = Rpc::connect(url).await.expect("the server is listening");
        }
        let group = number as u64 % GROUPS;
        let stream = watch(&rpc, &format!("{group:02}/"), &format!("{group:02}0")).await;
        let groups = group as usize..group as usize + 1;
        readers.push(tokio::spawn(read(stream, epoch, counts_rx.clone(), groups)));
    }

    let mut stalled_streams = Vec::new();
    for number in 0..STALLED {
        // Use separate connections, because unread data fills the flow-control window that a connection's streams
        // share.
        if number % 10 == 0 {
            rpc = Rpc::connect(url).await.expect("the server is listening");
        }

        let first = number % 4 * 25;
        let stream = watch(
            &rpc,
            &format!("{first:02}/"),
            &format!("{:02}0", first + 24),
        )
        .await;
        stalled_streams.push((stream, first..first + 25));
    }

    let writer = Rpc::connect(url).await.expect("the server is listening");
    let last = Arc::new(AtomicI64::new(0));
    let started = Instant::now();
    let written = Arc::new(write(&writer, epoch, seconds, &last).await);
    let puts_per_second = written.iter().sum::<u64>() as f64 / started.elapsed().as_secs_f64();
    counts_tx.send_replace(Some(written.clone()));

    let mut delays = Vec::new();
    for reader in readers {
        delays.extend(reader.await.expect("every event once, in order").delays_us);
    }

    let resident = status_bytes(pid, "VmRSS") >> 20;
    println!("slow watchers: {resident} MiB resident after the writes");
    let resumed_at = Instant::now();
    let resumed: Vec<_> = stalled_streams
        .into_iter()
        .map(|(stream, groups)| tokio::spawn(read(stream, epoch, counts_rx.clone(), groups)))
        .collect();
    for task in resumed {
        task.await.expect("every event once, in order");
    }

    delays.sort_unstable();
    let at =
        |percentile: usize| Duration::from_micros(delays[(delays.len() - 1) * percentile / 100]);
    let stats = RunStats {
        p50: at(50),
        p99: at(99),
        events: delays.len(),
        puts_per_second,
    };
    (stats, resumed_at.elapsed())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow tier: long"]
async fn stalled_watchers_lose_no_events_and_delay_no_others() {
    let seconds = scaled(3);
    let dir = TestDir::new("slow-watchers");
    let server = Member::plain(&dir).flag(FIXED_THREADS).started();
    let (stats, catching_up) = run(&server.url(), seconds, server.process().pid()).await;

    let peak = peak_bytes(&server);
    println!(
        "slow watchers: {READERS} reading, {STALLED} stalled: {:.0} puts/s, {} events, delay p50 {:?} p99 {:?}; \
         stalled streams caught up in {catching_up:.1?}; peak {} MiB",
        stats.puts_per_second,
        stats.events,
        stats.p50,
        stats.p99,
        peak >> 20,
    );
    assert!(peak < 428 << 20, "peak memory: {peak} bytes");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow tier"]
async fn stalled_watchers_of_a_large_delete_stay_within_the_limit() {
    const KEYS: usize = 40;
    const VALUE_BYTES: usize = 100_000;

    let dir = TestDir::new("stalled-previous");
    let flags = ["--memory-limit=64MiB", FIXED_THREADS];
    let member = Member::plain(&dir).flags(flags).started();
    let rpc = member.rpc().await;
    for number in 0..KEYS {
        let request = put(&format!("k{number:02}"), &"v".repeat(VALUE_BYTES));
        rpc.call(request).await.expect("it fits");
    }

    // Each has a range of its own, so that they share nothing.
    let mut streams = Vec::new();
    let mut sockets = Vec::new();
    for number in 0..20 {
        let mut stream = member.rpc().await.open::<pb::WatchRequest>();
        let request = pb::WatchCreateRequest {
            key: "k".into(),
            range_end: format!("l{number}").into(),
            prev_kv: true,
            ..Default::default()
        };
        stream.create(request).await;
        assert!(stream.next().await.expect("it is open").created);
        streams.push(stream);

        // From "k" to "m" and two more bytes.
        let body = format!(
            r#"{{"create_request":{{"key":"aw==","range_end":"bW{number:02}","prev_kv":true}}}}"#
        );
        let socket = connect_with_small_segments(member.address()).await;
        let mut socket = socket.expect("it listens").into_std().expect("a socket");
        socket.set_nonblocking(false).expect("a socket");
        socket
            .set_read_timeout(Some(RESPONSE_TIMEOUT))
            .expect("a socket");
        let head = format!(
            "POST /v3/watch HTTP/1.0\r\nHost: localhost\r\nContent-Length: {}",
            body.len()
        );
        write!(socket, "{head}\r\n\r\n{body}").expect("it is open");

        let mut reader = BufReader::new(socket);
        let mut lines = (&mut reader).lines().map(|line| line.expect("it is open"));
        assert!(lines.any(|line| line.contains(r#""created":true"#)));
        sockets.push(reader);
    }

    let delete = pb::DeleteRangeRequest {
        key: "k".into(),
        range_end: "l".into(),
        prev_kv: false,
    };
    rpc.call(delete).await.expect("it is deleted");

    for reader in &mut sockets {
        reader.fill_buf().expect("the response begins");
    }
    let later = rpc.call(put("z", "")).await.expect("it fits");
    let compaction = pb::CompactionRequest {
        revision: later.header.expect("a header").revision,
        physical: false,
    };

    // One at a time, while the later ones are still stalled.
    for (number, (mut stream, reader)) in streams.into_iter().zip(sockets).enumerate() {
        // A compaction must not take the revision from those who are receiving it. It waits only for a minute, which is
        // too short for all of them on a slow host. The last eight responses still exceed the pool.
        if number == 16 {
            rpc.call(compaction).await.expect("it is compacted");
        }

        let response = timeout(RESPONSE_TIMEOUT, stream.next()).await;
        let events = response.expect("it is served").expect("it is open").events;
        let previous = events.iter().flat_map(|event| &event.prev_kv);
        let sizes = Vec::from_iter(previous.map(|pair| pair.value.len()));
        assert_eq!(sizes, [VALUE_BYTES; KEYS]);

        let line = reader.lines().next().expect("a line").expect("it is open");
        let json: serde_json::Value = serde_json::from_str(&line).expect("it is complete");
        let value = json["result"]["events"][KEYS - 1]["prev_kv"]["value"].as_str();
        assert_eq!(value.map(str::len), Some(VALUE_BYTES.div_ceil(3) * 4));
    }

    if has_peak_or_skip() {
        let mib = peak_bytes(&member) >> 20;
        assert!(mib < 64, "{mib} MiB");
    }
}
