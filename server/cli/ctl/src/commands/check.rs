//! `check`: measures the cluster's write performance or memory usage under load.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use clap::{Args, Subcommand};
use kvorum_proto::etcdserverpb::{CompactionRequest, DeleteRangeRequest, PutRequest, RangeRequest};
use tokio::time::{Instant, sleep_until};

use crate::commands::keys::prefix_end;
use crate::commands::maintenance::defragment;
use crate::failure::{BAD_FEATURE, Failure, INVALID_INPUT};
use crate::output::printer::print;
use crate::session::{Client, Session};

/// Duration of the performance test.
const PERF_DURATION: Duration = Duration::from_secs(60);
const MEMORY_METRIC: &str = "process_resident_memory_bytes ";

#[derive(Debug, Subcommand)]
pub(crate) enum Check {
    /// Write for one minute and report whether the cluster sustains the load
    Perf(Load),
    /// Write many keys and report the memory usage
    Datascale(Load),
}

#[derive(Args, Debug)]
pub(crate) struct Load {
    /// Workload size: s, m, l or xl
    #[arg(long, default_value = "s")]
    load: String,
    /// Prefix of the test keys, which are deleted afterward
    #[arg(long)]
    prefix: Option<String>,
    /// Compact the history afterward
    #[arg(long)]
    auto_compact: bool,
    /// Defragment afterward
    #[arg(long)]
    auto_defrag: bool,
}

/// Results of all writes.
#[derive(Default)]
struct Writes {
    latencies: Vec<Duration>,
    errors: Vec<String>,
}

impl Check {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        match self {
            Self::Perf(load) => load.perf(session).await,
            Self::Datascale(load) => load.datascale(session).await,
        }
    }
}

impl Load {
    /// Selects the value for the workload size. The values are etcdctl's.
    fn choose<T>(&self, [small, medium, large, xlarge]: [T; 4]) -> Result<T, Failure> {
        match self.load.as_str() {
            "s" | "small" => Ok(small),
            "m" | "medium" => Ok(medium),
            "l" | "large" => Ok(large),
            "xl" | "xLarge" => Ok(xlarge),
            other => Err(Failure::new(
                BAD_FEATURE,
                format!("unknown load option {other}"),
            )),
        }
    }

    async fn perf(self, session: &Session) -> Result<(), Failure> {
        let (rate, clients) = self.choose([(150, 50), (1000, 200), (8000, 500), (15_000, 1000)])?;
        let prefix = self.unused_prefix(session, "/etcdctl-check-perf/").await?;
        let start = Instant::now();
        let period = Duration::from_secs(clients) / rate;
        let writes = write(session, clients, |client, number| {
            // Stagger the clients evenly over one period.
            let first = start + Duration::from_secs(client) / rate;
            let due = first + period * u32::try_from(number).unwrap_or(u32::MAX);
            (due < start + PERF_DURATION).then(|| (due, put(&prefix, client, number, 256, 1024)))
        })
        .await?;
        let elapsed_s = start.elapsed().as_secs_f64();
        self.clean_up(session, &prefix).await?;
        report_perf(&writes, elapsed_s, f64::from(rate))
    }

    async fn datascale(self, session: &Session) -> Result<(), Failure> {
        let (count, clients) = self.choose([
            (10_000, 50),
            (100_000, 200),
            (1_000_000, 500),
            (3_000_000, 1000),
        ])?;

        let prefix = self
            .unused_prefix(session, "/etcdctl-check-datascale/")
            .await?;
        let before = memory_bytes(session).await?;
        print(format!(
            "Start data scale check for work load [{count} key-value pairs, 1024 bytes per key-value, {clients} \
             concurrent clients].\n"
        ))?;

        let start = Instant::now();
        let started = AtomicU64::new(0);
        let writes = write(session, clients, |client, number| {
            let has_more = started.fetch_add(1, Ordering::Relaxed) < count;
            has_more.then(|| (start, put(&prefix, client, number, 512, 512)))
        })
        .await?;
        let used = memory_bytes(session).await? - before;
        self.clean_up(session, &prefix).await?;
        if !writes.errors.is_empty() {
            return Err(too_many_errors(&writes));
        }

        let used = used / f64::from(1 << 20);
        print(format!(
            "PASS: Approximate system memory used : {used:.2} MB.\n"
        ))
    }

    /// Returns the key prefix, or an error if it is in use.
    async fn unused_prefix(&self, session: &Session, default: &str) -> Result<String, Failure> {
        let prefix = self.prefix.clone().unwrap_or_else(|| default.to_owned());
        let client = session.connect().await?;
        let request = RangeRequest {
            key: prefix.clone().into(),
            range_end: prefix_end(prefix.as_bytes()),
            limit: 1,
            ..Default::default()
        };
        if client
            .call(client.kv().range(request))
            .await?
            .kvs
            .is_empty()
        {
            Ok(prefix)
        } else {
            Err(Failure::new(
                INVALID_INPUT,
                format!(
                    "prefix \"{prefix}\" has keys. Delete with 'etcdctl del --prefix {prefix}' first"
                ),
            ))
        }
    }

    async fn clean_up(&self, session: &Session, prefix: &str) -> Result<(), Failure> {
        let client = session.connect().await?;
        let request = DeleteRangeRequest {
            key: prefix.to_owned().into(),
            range_end: prefix_end(prefix.as_bytes()),
            ..Default::default()
        };
        let deleted = client.wait(client.kv().delete_range(request)).await?;

        if self.auto_compact {
            let request = CompactionRequest {
                revision: deleted.header.map_or(0, |header| header.revision),
                physical: true,
            };
            client.wait(client.kv().compact(request)).await?;
        }

        if self.auto_defrag {
            defragment(session, false).await
        } else {
            Ok(())
        }
    }
}

/// Builds a put of the given size with a unique key.
fn put(prefix: &str, client: u64, number: u64, key_bytes: usize, value_bytes: usize) -> PutRequest {
    let name = format!("{client}-{number}");
    PutRequest {
        key: format!("{prefix}{name:0>key_bytes$}").into(),
        value: vec![0; value_bytes].into(),
        ..Default::default()
    }
}

/// Writes with concurrent clients. `next` takes the client and write numbers, and returns the next put with its due
/// time, or `None` to stop that client.
async fn write(
    session: &Session,
    clients: u64,
    next: impl Fn(u64, u64) -> Option<(Instant, PutRequest)>,
) -> Result<Writes, Failure> {
    let mut connected = Vec::new();
    for _ in 0..clients {
        connected.push(session.connect().await?);
    }

    let runs = connected
        .iter()
        .zip(0..)
        .map(|(client, number)| run(client, number, &next));
    let mut all = Writes::default();
    for writes in futures_util::future::join_all(runs).await {
        all.latencies.extend(writes.latencies);
        all.errors.extend(writes.errors);
    }

    Ok(all)
}

async fn run(
    client: &Client,
    number: u64,
    next: impl Fn(u64, u64) -> Option<(Instant, PutRequest)>,
) -> Writes {
    let mut writes = Writes::default();
    for write in 0.. {
        let Some((due, put)) = next(number, write) else {
            break;
        };
        sleep_until(due).await;
        let start = Instant::now();
        match client.wait(client.kv().put(put)).await {
            Ok(_) => writes.latencies.push(start.elapsed()),
            Err(failure) => writes.errors.push(failure.text),
        }
    }

    writes
}

/// Reports whether the writes meet etcdctl's thresholds.
fn report_perf(writes: &Writes, elapsed_s: f64, rate: f64) -> Result<(), Failure> {
    let seconds: Vec<f64> = writes.latencies.iter().map(Duration::as_secs_f64).collect();
    let count = seconds.len().max(1) as f64;
    let average = seconds.iter().sum::<f64>() / count;
    let squares = seconds.iter().map(|time| (time - average).powi(2));
    let deviation = (squares.sum::<f64>() / count).sqrt();
    let slowest = seconds.iter().copied().fold(0.0, f64::max);
    let throughput = seconds.len() as f64 / elapsed_s;

    let lines = [
        (
            throughput > rate * 0.9,
            format!("Throughput is {:.0} writes/s", throughput.ceil()),
        ),
        (
            slowest <= 0.5,
            format!("Slowest request took {slowest:.6}s"),
        ),
        (deviation <= 0.1, format!("Stddev is {deviation:.6}s")),
    ];
    if !writes.errors.is_empty() {
        return Err(too_many_errors(writes));
    }

    for (passed, line) in &lines {
        print(format!(
            "{}: {line}\n",
            if *passed { "PASS" } else { "FAIL" }
        ))?;
    }

    if lines.iter().all(|(passed, _)| *passed) {
        print("PASS\n")
    } else {
        Err(Failure::error("the cluster is too slow for this load"))
    }
}

fn too_many_errors(writes: &Writes) -> Failure {
    let first = writes.errors.first().map_or("", String::as_str);
    Failure::error(format!(
        "{} writes failed; first error: {first}",
        writes.errors.len()
    ))
}

/// Returns the resident memory of the first endpoint, in bytes.
async fn memory_bytes(session: &Session) -> Result<f64, Failure> {
    let endpoints = session.endpoints()?;
    let endpoint = endpoints
        .first()
        .ok_or_else(|| Failure::bad_args("no endpoint"))?;
    let metrics = endpoint.get("/metrics").await.map_err(Failure::error)?;
    let mut lines = metrics.lines();
    let value = lines
        .find_map(|line| line.strip_prefix(MEMORY_METRIC))
        .and_then(|value| value.trim().parse().ok());
    value.ok_or_else(|| {
        Failure::error(format!(
            "{}: the metric process_resident_memory_bytes is missing",
            endpoint.address
        ))
    })
}
