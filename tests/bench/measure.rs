//! Measures one cell of the table: a load on a server for some seconds, and the cost for server and client.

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

/// Most putters that share a connection.
const PUTTERS_PER_CONNECTION: u32 = 16;

/// Longest turn of one target among several. The speed of a shared machine changes within tenths of a second.
const TURN: Duration = Duration::from_millis(50);

/// Durations of the phases of a cell.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Durations {
    pub(crate) warm_up: Duration,
    pub(crate) measured: Duration,
}

/// The server under load, or all members of one. Without pids its costs stay unknown.
#[derive(Clone, Debug)]
pub(crate) struct Target {
    /// Addresses that the clients connect to, in turn.
    pub(crate) dials: Vec<ConnectOptions>,
    /// Everyone whose costs count.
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
    /// Client CPU per operation, and how much of one core that was.
    pub(crate) client_cpu_us: f64,
    pub(crate) client_cores: f64,
    pub(crate) errors: u64,
    pub(crate) error_texts: Vec<String>,
}

/// Cost per operation on the server.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ServerCost {
    pub(crate) cpu_us: f64,
    pub(crate) written_bytes: f64,
    pub(crate) resident_mib: f64,
    /// Resident memory without mapped files, such as the program.
    pub(crate) anonymous_mib: f64,
}

/// A load with a tally.
trait Counted: LoadDriver {
    fn tally(&mut self) -> &mut CallStats;
}

impl Counted for Unary {
    fn tally(&mut self) -> &mut CallStats {
        &mut self.tally
    }
}

impl Counted for Leases {
    fn tally(&mut self) -> &mut CallStats {
        &mut self.tally
    }
}

impl Counted for Watch {
    fn tally(&mut self) -> &mut CallStats {
        &mut self.tally
    }
}

/// Counters of both sides at one moment.
struct Counters {
    at: Nanos,
    server: Option<Usage>,
    client_cpu_us: f64,
}

/// Runs one cell on each target. Several targets take short turns, so that all meet the same changes of the machine's speed.
/// What one of them does in the background then counts for its own CPU time, but delays the calls of all.
pub(crate) fn measure(
    targets: &[Target],
    row: Row,
    plan: RunOptions,
    putters: u32,
    spans: Durations,
) -> Result<Vec<Measurement>> {
    let start = |target| Run::start(target, row, plan, putters);
    let mut runs: Vec<Run> = targets.iter().map(start).collect::<Result<_>>()?;
    take_turns(&mut runs, spans.warm_up)?;
    let before = runs.iter_mut().map(|run| run.enter(Phase::Measure));
    let before: Vec<Counters> = before.collect::<Result<_>>()?;
    take_turns(&mut runs, spans.measured)?;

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

/// Load on one target. Its clock stands still between its turns.
struct Run<'a> {
    target: &'a Target,
    pool: Pool,
    load: Box<dyn Counted>,
    /// End of the last turn.
    paused_at: Nanos,
    client_cpu_us: f64,
}

impl<'a> Run<'a> {
    fn start(target: &'a Target, row: Row, plan: RunOptions, putters: u32) -> Result<Self> {
        let slots = spread(row.clients, row.connections);
        let mut all_slots = slots.clone();
        let mut load: Box<dyn Counted> = match row.workload {
            Workload::Watch => {
                // The load itself starts the putters when the watches stand.
                let putters = spread(putters, putters.div_ceil(PUTTERS_PER_CONNECTION));
                all_slots.extend(&putters);
                Box::new(Watch::new(plan, &slots, &putters)?)
            }
            Workload::Lease => Box::new(Leases::new(plan.check, &slots)?),
            _ => Box::new(Unary::new(plan, &slots)?),
        };

        let mut pool = Pool::connect(&target.dials, &all_slots)?;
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

    /// Begins a phase, and returns the counters of this moment.
    fn enter(&mut self, phase: Phase) -> Result<Counters> {
        self.load.tally().phase = phase;
        Ok(Counters {
            at: self.paused_at,
            server: Usage::of_all(&self.target.pids)?,
            client_cpu_us: self.client_cpu_us,
        })
    }

    fn finish(mut self, before: &Counters, after: &Counters) -> Result<Measurement> {
        let memory = Memory::of_all(&self.target.pids)?;
        while self.load.tally().in_flight > 0 {
            let deadline = self.pool.now().plus(Duration::from_secs(1));
            self.pool.turn(&mut *self.load, deadline)?;
        }
        Ok(cell(self.load.tally(), before, after, memory))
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
    tally: &CallStats,
    before: &Counters,
    after: &Counters,
    memory: Option<Memory>,
) -> Measurement {
    let operations = tally.operations.max(1) as f64;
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
        per_second: tally.operations as f64 / seconds,
        p50_us: tally.latency_us(0.5),
        p99_us: tally.latency_us(0.99),
        p999_us: tally.latency_us(0.999),
        server,
        client_cpu_us: client_cpu_us / operations,
        client_cores: client_cpu_us / 1e6 / seconds,
        errors: tally.errors,
        error_texts: tally.error_texts.clone(),
    }
}

/// Puts every key once and checks that they are there. Tells the rate.
pub(crate) fn fill(dial: &ConnectOptions, plan: RunOptions) -> Result<f64> {
    let plan = RunOptions {
        workload: Workload::Put,
        fill: true,
        ..plan
    };
    let slots = spread(256, 16);
    let mut load = Unary::new(plan, &slots)?;
    let mut pool = Pool::connect(std::slice::from_ref(dial), &slots)?;
    load.tally.phase = Phase::Measure;

    let before = pool.now();
    begin_all(&mut pool, &mut load, &slots)?;
    while load.tally.in_flight > 0 {
        let deadline = pool.now().plus(Duration::from_secs(1));
        pool.turn(&mut load, deadline)?;
    }

    let seconds = pool.now().since(before) as f64 / 1e9;
    ensure!(
        load.tally.errors == 0,
        "loading keys: {}",
        load.tally.error_texts.join("; ")
    );

    let counted = count(dial)?;
    ensure!(
        counted == plan.keys,
        "{counted} keys after loading {}",
        plan.keys
    );
    Ok(plan.keys as f64 / seconds)
}

/// Returns the number of the benchmark's keys on the server, by a linearizable read.
pub(crate) fn count(dial: &ConnectOptions) -> Result<u64> {
    let reply = call(dial, "/etcdserverpb.KV/Range", &template::count())?;
    let reply: kvorum_proto::etcdserverpb::RangeResponse = prost::Message::decode(&reply[..])?;
    u64::try_from(reply.count).context("a negative count")
}

/// Reads one key, linearizable, whether it exists or not.
pub(crate) fn read_one(dial: &ConnectOptions) -> Result<()> {
    let mut get = RequestTemplate::get(false);
    get.set_keys(KeyNumber(0), 1);
    call(dial, "/etcdserverpb.KV/Range", get.message()).map(|_| ())
}

/// Returns `true` if this member is the leader.
pub(crate) fn is_leader(dial: &ConnectOptions) -> Result<bool> {
    use kvorum_proto::etcdserverpb as pb;
    let ask = template::framed(&pb::StatusRequest {});
    let reply = call(dial, "/etcdserverpb.Maintenance/Status", &ask)?;
    let status: pb::StatusResponse = prost::Message::decode(&reply[..])?;
    let own = status.header.unwrap_or_default().member_id;
    Ok(own != 0 && status.leader == own)
}

/// One unary call on its own connection.
fn call(dial: &ConnectOptions, path: &str, message: &[u8]) -> Result<Vec<u8>> {
    let mut pool = Pool::connect(std::slice::from_ref(dial), &[1])?;
    let mut once = Once {
        path: Path::new(path),
        message,
        reply: None,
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
            .reply
            .with_context(|| format!("{path}: reply without a message")),
    }
}

struct Once<'a> {
    path: Path,
    message: &'a [u8],
    reply: Option<Vec<u8>>,
    outcome: Option<Result<(), String>>,
}

impl LoadDriver for Once<'_> {
    fn begin(&mut self, _: ConnectionId, slot: SlotId, on: &mut Connection, _: Nanos) {
        on.call(slot, &self.path, self.message, true);
    }

    fn take(&mut self, _: ConnectionId, on: &mut Connection, event: Event, _: Nanos) -> Result<()> {
        match event {
            Event::Message { span, .. } => self.reply = Some(on.bytes(&span).to_vec()),
            Event::End { outcome, .. } => self.outcome = Some(outcome),
        }
        Ok(())
    }
}
