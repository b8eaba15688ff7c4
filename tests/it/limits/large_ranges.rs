//! Many clients list all keys at the same time.

use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use kvorum_proto::etcdserverpb as pb;
use kvorum_test_support::scaled;
use kvorum_tests::member::Member;
use kvorum_tests::process::{TestDir, kvorum_bin};
use kvorum_tests::rpc::Rpc;
use kvorum_tests::until::until_async;
use prost::Message;
use prost::bytes::{Buf, BufMut};
use prost::encoding::{DecodeContext, WireType, skip_field};
use tokio::task::JoinSet;
use tonic::metadata::MetadataMap;
use tonic::{Code, Status};

use super::memory_usage::{FIXED_THREADS, has_peak_or_skip, status_bytes};
use crate::support::compare::{get, op, put, range, txn};

const VALUE_BYTES: usize = 128;
/// Delay between the small requests of the other client.
const PACE: Duration = Duration::from_millis(2);

/// A range response that only counts its key-value pairs.
#[derive(Clone, Debug, Default)]
struct KvCount {
    pairs: usize,
}

impl Message for KvCount {
    fn encode_raw(&self, _: &mut impl BufMut) {}

    fn merge_field(
        &mut self,
        number: u32,
        wire_type: WireType,
        buffer: &mut impl Buf,
        context: DecodeContext,
    ) -> Result<(), prost::DecodeError> {
        self.pairs += usize::from(number == 2);
        skip_field(wire_type, number, buffer, context)
    }

    fn encoded_len(&self) -> usize {
        0
    }

    fn clear(&mut self) {
        self.pairs = 0;
    }
}

/// Starts a member whose address space may grow by this much beyond that of its binary.
fn start(dir: &TestDir, growth_bytes: u64) -> Member {
    // glibc reserves 64 MiB of address space for each thread that calls its allocator. The packaged binary has no
    // glibc.
    let limit = format!("--as={}", binary_bytes(dir) + growth_bytes);
    let wrapper = ["env", "MALLOC_ARENA_MAX=1", "prlimit", &limit];

    let member = Member::plain(dir).flag(FIXED_THREADS);
    member.under(wrapper).started()
}

/// Returns the address space that the server's binary occupies.
fn binary_bytes(dir: &TestDir) -> u64 {
    let mut probe = Member::plain(dir).named("probe");
    probe.is_inspectable = true;
    probe.start();

    let path = format!("/proc/{}/maps", probe.process().pid());
    let maps = fs::read_to_string(path).expect("the member is inspectable");
    let binary = kvorum_bin().canonicalize().expect("kvorum is built");
    let binary = binary.to_str().expect("UTF-8");

    let size = |line: &str| {
        let mut addresses = line
            .split(['-', ' '])
            .map(|hex| u64::from_str_radix(hex, 16).ok());
        let start = addresses.next()??;
        Some(addresses.next()?? - start)
    };
    let mappings = maps.lines().filter(|line| line.ends_with(binary));
    mappings.map(|line| size(line).expect(line)).sum()
}

async fn fill(rpc: &Rpc, keys: usize) {
    let value = "v".repeat(VALUE_BYTES);
    let numbers: Vec<usize> = (0..keys).collect();
    for chunk in numbers.chunks(128) {
        let puts = chunk
            .iter()
            .map(|n| op(put(&format!("list/{n:07}"), &value)));
        rpc.call(txn(puts.collect())).await.expect("writes succeed");
    }
}

async fn list(rpc: &Rpc, request: pb::RangeRequest) -> Result<KvCount, Status> {
    rpc.call_with("/etcdserverpb.KV/Range", request, MetadataMap::new())
        .await
}

/// Retries a range until it succeeds, as etcd's clients do. Returns the number of pairs and of rejections.
async fn list_with_retries(rpc: Rpc, request: pb::RangeRequest) -> (usize, usize) {
    let mut rejected = 0;
    loop {
        match list(&rpc, request.clone()).await {
            Ok(counted) => return (counted.pairs, rejected),
            Err(status) => {
                assert_eq!(status.code(), Code::Unavailable, "{status:?}");
                assert!(
                    status
                        .message()
                        .contains("too many concurrent large requests"),
                    "{status:?}"
                );
                rejected += 1;
            }
        }
    }
}

/// Sends small requests in a loop until stopped, and returns their sorted latencies.
async fn small_requests(rpc: Rpc, stop: Arc<AtomicBool>) -> Vec<Duration> {
    let mut latencies = Vec::new();
    while !stop.load(Ordering::Relaxed) {
        let started = Instant::now();
        rpc.call(put("other", "v"))
            .await
            .expect("small writes succeed");
        rpc.call(get("list/0000000"))
            .await
            .expect("small reads succeed");
        latencies.push(started.elapsed());
        tokio::time::sleep(PACE).await;
    }

    latencies.sort_unstable();
    latencies
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow tier"]
async fn concurrent_full_ranges_use_bounded_memory() {
    let keys = scaled(50_000) as usize;
    let clients = 40;
    // Beside its binary, a member maps about 80 MiB of this address space at its start. The rest gives it a pool of about
    // 45 MiB, which must hold the key index and one sorted range of 17 MiB.
    let growth_bytes = scaled(177) << 20;
    let dir = TestDir::new("lists");
    let server = start(&dir, growth_bytes);
    let rpc = server.rpc().await;
    fill(&rpc, keys).await;

    let before = status_bytes(server.process().pid(), "VmRSS");
    let stop = Arc::new(AtomicBool::new(false));
    let small_requests = tokio::spawn(small_requests(rpc.clone(), stop.clone()));
    let rejected = AtomicUsize::new(0);
    let started = Instant::now();
    let mut lists = Vec::new();

    for number in 0..clients {
        let mut request = range("list/", "list0");
        // Sorted ranges need more memory than those returned in key order.
        if number % 8 == 7 {
            request.sort_order = pb::range_request::SortOrder::Descend.into();
        }
        lists.push(tokio::spawn(list_with_retries(server.rpc().await, request)));
    }

    for listed in lists {
        let (pairs, rejections) = listed.await.expect("no panic");
        assert_eq!(pairs, keys);
        rejected.fetch_add(rejections, Ordering::Relaxed);
    }

    let elapsed = started.elapsed();
    stop.store(true, Ordering::Relaxed);
    let latencies = small_requests.await.expect("others are served");
    let peak = status_bytes(server.process().pid(), "VmHWM");
    println!(
        "lists: {clients} clients, {keys} keys each, in {elapsed:.1?}, {rejected:?} rejections; resident {} MiB before, \
         peak {} MiB, address space {} MiB; other client: {} put and get pairs, p50 {:?}, p99 {:?}",
        before >> 20,
        peak >> 20,
        status_bytes(server.process().pid(), "VmPeak") >> 20,
        latencies.len(),
        latencies[latencies.len() / 2],
        latencies[latencies.len() * 99 / 100],
    );
    assert!(
        peak - before < growth_bytes,
        "peak resident memory: {peak} bytes"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow tier"]
async fn releases_memory_after_large_responses() {
    const KEYS: usize = 80_000;
    const MARGIN: u64 = 24 << 20;

    if !has_peak_or_skip() {
        return;
    }

    let dir = TestDir::new("lists-return");
    let server = Member::plain(&dir).flag(FIXED_THREADS).started();
    fill(&server.rpc().await, KEYS).await;
    let pid = server.process().pid();
    let resident = || status_bytes(pid, "RssAnon");
    let before = resident();

    // Samples would miss the peak: on a slow host, the member releases memory before a client has read its response. How
    // many responses overlap depends on scheduling, so repeat the burst until memory has grown.
    let peak = || status_bytes(pid, "VmHWM") - status_bytes(pid, "RssFile");
    let peak_before = peak();
    assert!(peak_before < before + 2 * MARGIN, "{peak_before} {before}");
    until_async(async || {
        let mut lists = JoinSet::new();
        for _ in 0..16 {
            lists.spawn(list_with_retries(
                server.rpc().await,
                range("list/", "list0"),
            ));
        }

        lists.join_all().await;
        (peak() > before + 2 * MARGIN)
            .then_some(())
            .ok_or("memory did not grow")
    })
    .await;

    until_async(async || {
        let now = resident();
        (now < before + MARGIN).then_some(()).ok_or((before, now))
    })
    .await;
}
