//! Measures one cell of the table: a workload on one server, with the resource usage of server and client.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};

use crate::{
    call_stats::{CallStats, Phase},
    client::ConnectOptions,
    keyspace::KeyNumber,
    lease,
    load::{Load, call_once},
    process_stats::{self, Memory, Pid, Usage},
    request,
    unary::{self, RunOptions},
    watch,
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
    /// Share of the time in which the client's threads were busy, from 0 to 1.
    pub(crate) client_utilization: f64,
    pub(crate) errors: u64,
    pub(crate) error_messages: Vec<String>,
}

impl Measurement {
    /// Returns the CPU time of all members per operation. Fails if their processes are unknown.
    pub(crate) fn server_cpu_us(&self) -> Result<f64> {
        Ok(self.server.context("no CPU measurement")?.cpu_us)
    }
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

/// Snapshot of the server and client counters.
struct Counters {
    elapsed: Duration,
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
    let before: Vec<Counters> = runs
        .iter_mut()
        .map(|run| run.enter(Phase::Measure))
        .collect::<Result<_>>()?;
    take_turns(&mut runs, durations.measured)?;

    let after: Vec<Counters> = runs
        .iter_mut()
        .map(|run| run.enter(Phase::Drain))
        .collect::<Result<_>>()?;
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
    load: Load,
    client_cpu_us: f64,
}

impl<'a> Run<'a> {
    fn start(target: &'a Target, row: Row, options: RunOptions, putters: u32) -> Result<Self> {
        let clients = assign_connections(row.clients, row.connections);
        let load = match row.workload {
            Workload::Watch => {
                // Putters get their own connections, after those of the watchers.
                let putter_connections = putters.div_ceil(PUTTERS_PER_CONNECTION);
                let mut putters = assign_connections(putters, putter_connections);
                putters
                    .iter_mut()
                    .for_each(|connection| *connection += row.connections as usize);

                let connections = (row.connections + putter_connections) as usize;
                let mut load = Load::connect(&target.endpoints, connections)?;
                watch::spawn(&mut load, options, &clients, &putters)?;
                load
            }
            workload => {
                let mut load = Load::connect(&target.endpoints, row.connections as usize)?;
                match workload {
                    Workload::Lease => lease::spawn(&mut load, &clients),
                    _ => unary::spawn(&mut load, options, &clients),
                }
                load
            }
        };

        Ok(Self {
            target,
            load,
            client_cpu_us: 0.0,
        })
    }

    fn turn(&mut self, span: Duration) -> Result<()> {
        let own_cpu_us = || process_stats::cpu_us(Pid(std::process::id()));
        let before = own_cpu_us()?;
        self.load.run_for(span)?;
        self.client_cpu_us += own_cpu_us()? - before;
        Ok(())
    }

    /// Enters a phase and returns the current counters.
    fn enter(&mut self, phase: Phase) -> Result<Counters> {
        self.load.set_phase(phase);
        Ok(Counters {
            elapsed: self.load.elapsed(),
            server: Usage::of_all(&self.target.pids)?,
            client_cpu_us: self.client_cpu_us,
        })
    }

    fn finish(mut self, before: &Counters, after: &Counters) -> Result<Measurement> {
        let memory = Memory::of_all(&self.target.pids)?;
        self.load.run_to_completion()?;
        let threads = self.load.threads();
        Ok(cell(&self.load.stats()?, threads, before, after, memory))
    }
}

/// Returns the connection number of each client.
pub(crate) fn assign_connections(clients: u32, connections: u32) -> Vec<usize> {
    let counts = spread(clients, connections).into_iter().enumerate();
    counts
        .flat_map(|(connection, count)| std::iter::repeat_n(connection, count as usize))
        .collect()
}

fn cell(
    stats: &CallStats,
    client_threads: usize,
    before: &Counters,
    after: &Counters,
    memory: Option<Memory>,
) -> Measurement {
    let operations = stats.operations.max(1) as f64;
    let seconds = (after.elapsed - before.elapsed).as_secs_f64();
    let client_cpu_us = after.client_cpu_us - before.client_cpu_us;
    let client_cores = client_cpu_us / 1e6 / seconds;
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
        client_cores,
        client_utilization: client_cores / client_threads as f64,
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
    let mut load = Load::connect(std::slice::from_ref(endpoint), 16)?;
    unary::spawn(&mut load, options, &assign_connections(256, 16));
    load.set_phase(Phase::Measure);
    load.run_to_completion()?;

    let seconds = load.elapsed().as_secs_f64();
    let stats = load.stats()?;
    ensure!(
        stats.errors == 0,
        "failed to load the keys: {}",
        stats.error_messages.join("; ")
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
    let response = call_once(endpoint, async |client| {
        client.range(request::count()).await
    })?;
    u64::try_from(response.count).context("negative key count")
}

/// Performs a linearizable read of one key, which need not exist.
pub(crate) fn read_one(endpoint: &ConnectOptions) -> Result<()> {
    let request = request::get(KeyNumber(0), false);
    call_once(endpoint, async |client| client.range(request).await).map(drop)
}

/// Returns `true` if this member is the leader.
pub(crate) fn is_leader(endpoint: &ConnectOptions) -> Result<bool> {
    let status = call_once(endpoint, async |client| client.status().await)?;
    let member_id = status.header.unwrap_or_default().member_id;
    Ok(member_id != 0 && status.leader == member_id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_utilization_is_per_thread() {
        let counters = |seconds, client_cpu_us| Counters {
            elapsed: Duration::from_secs(seconds),
            server: None,
            client_cpu_us,
        };
        let stats = CallStats::new().expect("valid bounds");

        let cell = cell(&stats, 4, &counters(0, 0.0), &counters(2, 2e6), None);
        assert_eq!((cell.client_cores, cell.client_utilization), (1.0, 0.25));
    }
}
