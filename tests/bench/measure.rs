//! Measures one cell of the table: a workload on one server, with the resource usage of server and client.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};

use crate::{
    call_stats::{CallStats, Phase},
    http2_client::{
        ConnectOptions, Connection, ConnectionId, Event, LoadDriver, Nanos, Path, Pool, SlotId,
    },
    keyspace::KeyNumber,
    lease::Leases,
    process_stats::{self, Memory, Pid, Usage},
    template::{self, RequestTemplate},
    unary::{RunOptions, Unary},
    watch::Watch,
    workload::{Row, Workload, spread},
};

/// Maximum number of putters per connection.
const PUTTERS_PER_CONNECTION: u32 = 16;

/// Length of a turn when several targets alternate. The speed of a shared host changes within tenths of a second.
const TURN: Duration = Duration::from_millis(50);

/// Durations of the phases of a cell.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Durations {
    pub(crate) warm_up: Duration,
    pub(crate) measured: Duration,
}

/// The server or cluster under load.
#[derive(Clone, Debug)]
pub(crate) struct Target {
    /// Endpoints that the connections are distributed over.
    pub(crate) endpoints: Vec<ConnectOptions>,
    /// Processes whose resource usage is reported; may be empty.
    pub(crate) pids: Vec<Pid>,
}

/// Results of a cell.
#[derive(Clone, Debug, Default)]
pub(crate) struct Measurement {
    pub(crate) per_second: f64,
    pub(crate) p50_us: f64,
    pub(crate) p99_us: f64,
    pub(crate) p999_us: f64,
    pub(crate) server: Option<ServerCost>,
    /// Client CPU time per operation, and the same as a number of cores.
    pub(crate) client_cpu_us: f64,
    pub(crate) client_cores: f64,
    pub(crate) errors: u64,
    pub(crate) error_messages: Vec<String>,
}

/// Cost per operation on the server.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ServerCost {
    pub(crate) cpu_us: f64,
    pub(crate) written_bytes: f64,
    pub(crate) resident_mib: f64,
    /// Resident memory without mapped files, such as the binary.
    pub(crate) anonymous_mib: f64,
}

/// A load that collects statistics.
trait Counted: LoadDriver {
    fn stats(&mut self) -> &mut CallStats;
}

impl Counted for Unary {
    fn stats(&mut self) -> &mut CallStats {
        &mut self.stats
    }
}

impl Counted for Leases {
    fn stats(&mut self) -> &mut CallStats {
        &mut self.stats
    }
}

impl Counted for Watch {
    fn stats(&mut self) -> &mut CallStats {
        &mut self.stats
    }
}

/// Snapshot of the server and client counters.
struct Counters {
    at: Nanos,
    server: Option<Usage>,
    client_cpu_us: f64,
}

/// Measures one cell on each target. Several targets take short turns, so that changes in the host's speed affect them
/// equally. Background work of one target counts toward its own CPU time, but delays the calls to all.
pub(crate) fn measure(
    targets: &[Target],
    row: Row,
    options: RunOptions,
    putters: u32,
    durations: Durations,
) -> Result<Vec<Measurement>> {
    let start = |target| Run::start(target, row, options, putters);
    let mut runs: Vec<Run> = targets.iter().map(start).collect::<Result<_>>()?;
    take_turns(&mut runs, durations.warm_up)?;
    let before = runs.iter_mut().map(|run| run.enter(Phase::Measure));
    let before: Vec<Counters> = before.collect::<Result<_>>()?;
    take_turns(&mut runs, durations.measured)?;

    let after = runs.iter_mut().map(|run| run.enter(Phase::Drain));
    let after: Vec<Counters> = after.collect::<Result<_>>()?;
    let counters = before.iter().zip(&after);
    let cells = runs.into_iter().zip(counters);
    cells
        .map(|(run, (before, after))| run.finish(before, after))
        .collect()
}

/// Lets each load run for `span`.
fn take_turns(runs: &mut [Run], span: Duration) -> Result<()> {
    let turns = match runs.len() {
        1 => 1,
        _ => span.div_duration_f64(TURN).ceil() as u32,
    };
    for _ in 0..turns {
        runs.iter_mut().try_for_each(|run| run.turn(span / turns))?;
    }
    Ok(())
}

/// Load on one target. Its clock is paused between turns.
struct Run<'a> {
    target: &'a Target,
    pool: Pool,
    load: Box<dyn Counted>,
    /// End of the last turn.
    paused_at: Nanos,
    client_cpu_us: f64,
}

impl<'a> Run<'a> {
    fn start(target: &'a Target, row: Row, options: RunOptions, putters: u32) -> Result<Self> {
        let slots = spread(row.clients, row.connections);
        let mut all_slots = slots.clone();
        let mut load: Box<dyn Counted> = match row.workload {
            Workload::Watch => {
                // The load starts the putters itself once all watches are created.
                let putters = spread(putters, putters.div_ceil(PUTTERS_PER_CONNECTION));
                all_slots.extend(&putters);
                Box::new(Watch::new(options, &slots, &putters)?)
            }
            Workload::Lease => Box::new(Leases::new(options.check, &slots)?),
            _ => Box::new(Unary::new(options, &slots)?),
        };

        let mut pool = Pool::connect(&target.endpoints, &all_slots)?;
        begin_all(&mut pool, &mut *load, &slots)?;
        Ok(Self {
            target,
            paused_at: pool.now(),
            pool,
            load,
            client_cpu_us: 0.0,
        })
    }

    fn turn(&mut self, span: Duration) -> Result<()> {
        let own_cpu_us = || process_stats::cpu_us(Pid(std::process::id()));
        let before = own_cpu_us()?;
        self.pool.rewind(self.paused_at);
        let deadline = self.paused_at.plus(span);
        while self.paused_at < deadline {
            self.paused_at = self.pool.turn(&mut *self.load, deadline)?;
        }
        self.client_cpu_us += own_cpu_us()? - before;
        Ok(())
    }

    /// Enters a phase and returns the current counters.
    fn enter(&mut self, phase: Phase) -> Result<Counters> {
        self.load.stats().phase = phase;
        Ok(Counters {
            at: self.paused_at,
            server: Usage::of_all(&self.target.pids)?,
            client_cpu_us: self.client_cpu_us,
        })
    }

    fn finish(mut self, before: &Counters, after: &Counters) -> Result<Measurement> {
        let memory = Memory::of_all(&self.target.pids)?;
        while self.load.stats().in_flight > 0 {
            let deadline = self.pool.now().plus(Duration::from_secs(1));
            self.pool.turn(&mut *self.load, deadline)?;
        }
        Ok(cell(self.load.stats(), before, after, memory))
    }
}

fn begin_all(pool: &mut Pool, load: &mut dyn LoadDriver, slots: &[u32]) -> Result<()> {
    for (at, count) in (0..).zip(slots) {
        for slot in 0..*count {
            pool.begin(load, ConnectionId(at), SlotId(slot))?;
        }
    }
    Ok(())
}

fn cell(
    stats: &CallStats,
    before: &Counters,
    after: &Counters,
    memory: Option<Memory>,
) -> Measurement {
    let operations = stats.operations.max(1) as f64;
    let seconds = after.at.since(before.at) as f64 / 1e9;
    let client_cpu_us = after.client_cpu_us - before.client_cpu_us;
    let server = match (before.server, after.server) {
        (Some(before), Some(after)) => Some(ServerCost {
            cpu_us: (after.cpu_us - before.cpu_us) / operations,
            written_bytes: (after.written_bytes - before.written_bytes) as f64 / operations,
            resident_mib: memory.unwrap_or_default().resident_mib,
            anonymous_mib: memory.unwrap_or_default().anonymous_mib,
        }),
        _ => None,
    };

    Measurement {
        per_second: stats.operations as f64 / seconds,
        p50_us: stats.latency_us(0.5),
        p99_us: stats.latency_us(0.99),
        p999_us: stats.latency_us(0.999),
        server,
        client_cpu_us: client_cpu_us / operations,
        client_cores: client_cpu_us / 1e6 / seconds,
        errors: stats.errors,
        error_messages: stats.error_messages.clone(),
    }
}

/// Puts every key once and verifies the key count. Returns the rate in keys per second.
pub(crate) fn fill(endpoint: &ConnectOptions, options: RunOptions) -> Result<f64> {
    let options = RunOptions {
        workload: Workload::Put,
        fill: true,
        ..options
    };
    let slots = spread(256, 16);
    let mut load = Unary::new(options, &slots)?;
    let mut pool = Pool::connect(std::slice::from_ref(endpoint), &slots)?;
    load.stats.phase = Phase::Measure;

    let before = pool.now();
    begin_all(&mut pool, &mut load, &slots)?;
    while load.stats.in_flight > 0 {
        let deadline = pool.now().plus(Duration::from_secs(1));
        pool.turn(&mut load, deadline)?;
    }

    let seconds = pool.now().since(before) as f64 / 1e9;
    ensure!(
        load.stats.errors == 0,
        "failed to load the keys: {}",
        load.stats.error_messages.join("; ")
    );

    let counted = count(endpoint)?;
    ensure!(
        counted == options.keys,
        "{counted} keys after loading {}",
        options.keys
    );
    Ok(options.keys as f64 / seconds)
}

/// Returns the number of the benchmark's keys on the server, by a linearizable read.
pub(crate) fn count(endpoint: &ConnectOptions) -> Result<u64> {
    let response = call(endpoint, "/etcdserverpb.KV/Range", &template::count())?;
    let response: kvorum_proto::etcdserverpb::RangeResponse =
        prost::Message::decode(&response[..])?;
    u64::try_from(response.count).context("a negative count")
}

/// Performs a linearizable read of one key, which need not exist.
pub(crate) fn read_one(endpoint: &ConnectOptions) -> Result<()> {
    let mut get = RequestTemplate::get(false);
    get.set_keys(KeyNumber(0), 1);
    call(endpoint, "/etcdserverpb.KV/Range", get.message()).map(|_| ())
}

/// Returns `true` if this member is the leader.
pub(crate) fn is_leader(endpoint: &ConnectOptions) -> Result<bool> {
    use kvorum_proto::etcdserverpb as pb;
    let request = template::framed(&pb::StatusRequest {});
    let response = call(endpoint, "/etcdserverpb.Maintenance/Status", &request)?;
    let status: pb::StatusResponse = prost::Message::decode(&response[..])?;
    let member_id = status.header.unwrap_or_default().member_id;
    Ok(member_id != 0 && status.leader == member_id)
}

/// Makes one unary call on a new connection.
fn call(endpoint: &ConnectOptions, path: &str, message: &[u8]) -> Result<Vec<u8>> {
    let mut pool = Pool::connect(std::slice::from_ref(endpoint), &[1])?;
    let mut once = Once {
        path: Path::new(path),
        message,
        response: None,
        outcome: None,
    };
    pool.begin(&mut once, ConnectionId(0), SlotId(0))?;
    while once.outcome.is_none() {
        let deadline = pool.now().plus(Duration::from_secs(1));
        pool.turn(&mut once, deadline)?;
    }

    match once.outcome {
        Some(Err(text)) => anyhow::bail!("{path}: {text}"),
        _ => once
            .response
            .with_context(|| format!("{path}: response without a message")),
    }
}

struct Once<'a> {
    path: Path,
    message: &'a [u8],
    response: Option<Vec<u8>>,
    outcome: Option<Result<(), String>>,
}

impl LoadDriver for Once<'_> {
    fn begin(&mut self, _: ConnectionId, slot: SlotId, on: &mut Connection, _: Nanos) {
        on.call(slot, &self.path, self.message, true);
    }

    fn take(&mut self, _: ConnectionId, on: &mut Connection, event: Event, _: Nanos) -> Result<()> {
        match event {
            Event::Message { span, .. } => self.response = Some(on.bytes(&span).to_vec()),
            Event::End { outcome, .. } => self.outcome = Some(outcome),
        }
        Ok(())
    }
}
