//! `check`: puts load on the cluster, and says whether it is fast enough, or how much memory the data takes.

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

/// Time for which the speed is measured.
const PERF_TIME: Duration = Duration::from_secs(60);
const MEMORY_METRIC: &str = "process_resident_memory_bytes ";

#[derive(Debug, Subcommand)]
pub(crate) enum Check {
    /// Write for a minute, and say whether the cluster is fast enough for a load
    Perf(Load),
    /// Store many keys, and say how much memory they take
    Datascale(Load),
}

#[derive(Args, Debug)]
pub(crate) struct Load {
    /// Size of the load: s, m, l or xl
    #[arg(long, default_value = "s")]
    load: String,
    /// Beginning of the keys, which are deleted afterwards
    #[arg(long)]
    prefix: Option<String>,
    /// Drop the history afterwards
    #[arg(long)]
    auto_compact: bool,
    /// Return the free space afterwards
    #[arg(long)]
    auto_defrag: bool,
}

/// Results of all writes.
#[derive(Default)]
struct Writes {
    times: Vec<Duration>,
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
    /// Returns the value for the chosen load. The figures are those of etcdctl.
    fn choose<T>(&self, [small, medium, large, larger]: [T; 4]) -> Result<T, Failure> {
        match self.load.as_str() {
            "s" | "small" => Ok(small),
            "m" | "medium" => Ok(medium),
            "l" | "large" => Ok(large),
            "xl" | "xLarge" => Ok(larger),
            other => Err(Failure::new(
                BAD_FEATURE,
                format!("unknown load option {other}"),
            )),
        }
    }

    async fn perf(self, session: &Session) -> Result<(), Failure> {
        let (rate, clients) = self.choose([(150, 50), (1000, 200), (8000, 500), (15_000, 1000)])?;
        let prefix = self.free_prefix(session, "/etcdctl-check-perf/").await?;
        let begin = Instant::now();
        let period = Duration::from_secs(clients) / rate;
        let writes = write(session, clients, |client, number| {
            // The clients take turns.
            let first = begin + Duration::from_secs(client) / rate;
            let at = first + period * u32::try_from(number).unwrap_or(u32::MAX);
            (at < begin + PERF_TIME).then(|| (at, put(&prefix, client, number, 256, 1024)))
        });
        let writes = writes.await?;
        let took = begin.elapsed().as_secs_f64();
        self.clean_up(session, &prefix).await?;
        judge(&writes, took, f64::from(rate))
    }

    async fn datascale(self, session: &Session) -> Result<(), Failure> {
        let (count, clients) = self.choose([
            (10_000, 50),
            (100_000, 200),
            (1_000_000, 500),
            (3_000_000, 1000),
        ])?;

        let prefix = self
            .free_prefix(session, "/etcdctl-check-datascale/")
            .await?;
        let before = memory_bytes(session).await?;
        print(format!(
            "Start data scale check for work load [{count} key-value pairs, 1024 bytes per key-value, {clients} \
             concurrent clients].\n"
        ))?;

        let begin = Instant::now();
        let started = AtomicU64::new(0);
        let writes = write(session, clients, |client, number| {
            let is_one_more = started.fetch_add(1, Ordering::Relaxed) < count;
            is_one_more.then(|| (begin, put(&prefix, client, number, 512, 512)))
        });
        let writes = writes.await?;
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

    /// Returns the prefix if no key has it.
    async fn free_prefix(&self, session: &Session, default: &str) -> Result<String, Failure> {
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

/// Returns a put of this size whose key nobody else writes.
fn put(prefix: &str, client: u64, number: u64, key_bytes: usize, value_bytes: usize) -> PutRequest {
    let name = format!("{client}-{number}");
    PutRequest {
        key: format!("{prefix}{name:0>key_bytes$}").into(),
        value: vec![0; value_bytes].into(),
        ..Default::default()
    }
}

/// Writes with many clients. `next` gets the number of a client and of its write, and returns the put with its time; `None`
/// ends the client.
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
        all.times.extend(writes.times);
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
        let Some((at, put)) = next(number, write) else {
            break;
        };
        sleep_until(at).await;
        let begin = Instant::now();
        match client.wait(client.kv().put(put)).await {
            Ok(_) => writes.times.push(begin.elapsed()),
            Err(failure) => writes.errors.push(failure.text),
        }
    }

    writes
}

/// Prints whether the writes were fast enough, with the limits of etcdctl.
fn judge(writes: &Writes, took: f64, rate: f64) -> Result<(), Failure> {
    let seconds: Vec<f64> = writes.times.iter().map(Duration::as_secs_f64).collect();
    let count = seconds.len().max(1) as f64;
    let average = seconds.iter().sum::<f64>() / count;
    let squares = seconds.iter().map(|time| (time - average).powi(2));
    let deviation = (squares.sum::<f64>() / count).sqrt();
    let slowest = seconds.iter().copied().fold(0.0, f64::max);
    let reached = seconds.len() as f64 / took;

    let lines = [
        (
            reached > rate * 0.9,
            format!("Throughput is {:.0} writes/s", reached.ceil()),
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
        "{} writes failed, the first with: {first}",
        writes.errors.len()
    ))
}

/// Returns the memory that the first member uses, bytes.
async fn memory_bytes(session: &Session) -> Result<f64, Failure> {
    let endpoints = session.endpoints()?;
    let endpoint = endpoints
        .first()
        .ok_or_else(|| Failure::bad_args("no endpoint"))?;
    let metrics = endpoint.get("/metrics").await.map_err(Failure::error)?;
    let mut lines = metrics.lines();
    let value = lines.find_map(|line| line.strip_prefix(MEMORY_METRIC));
    let value = value.and_then(|value| value.trim().parse().ok());
    value.ok_or_else(|| {
        Failure::error(format!(
            "{}: no metric says how much memory it uses",
            endpoint.address
        ))
    })
}
