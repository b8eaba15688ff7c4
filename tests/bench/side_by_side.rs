//! Runs every row on both servers in each round.

use std::{fs, path::PathBuf, time::Duration};

use anyhow::{Context as _, Result};

use crate::{
    args::Args,
    measure::{self, Measurement, Target},
    server::{Server, ServerBinary, ServerKind, wait_until_idle},
    workload::{Row, Workload},
};

/// Maximum time to wait for background work of the previous cell.
const IDLE_TIMEOUT: Duration = Duration::from_secs(3);

/// All cells of one row: per server, per round.
#[derive(Debug)]
pub(crate) struct Series {
    pub(crate) row: Row,
    pub(crate) cells: Vec<Vec<Measurement>>,
}

/// Working directory of one run, removed on drop.
pub(crate) struct WorkDir {
    pub(crate) path: PathBuf,
    keep: bool,
}

impl WorkDir {
    pub(crate) fn new(args: &Args) -> Result<Self> {
        let path = args.work_dir.join(format!("run-{}", std::process::id()));
        fs::create_dir_all(&path)
            .with_context(|| format!("failed to create {}", path.display()))?;
        Ok(Self {
            path,
            keep: args.keep,
        })
    }

    /// Deletes the data of a finished round.
    pub(crate) fn clear(&self) -> Result<()> {
        if self.keep {
            return Ok(());
        }
        fs::remove_dir_all(&self.path).context("failed to remove the servers' data")
    }
}

impl Drop for WorkDir {
    fn drop(&mut self) {
        if self.keep {
            eprintln!("kept: {}", self.path.display());
        } else if self.path.exists()
            && let Err(error) = fs::remove_dir_all(&self.path)
        {
            eprintln!("failed to remove {}: {error}", self.path.display());
        }
    }
}

/// Returns the executables to benchmark.
pub(crate) fn find_binaries(args: &Args) -> Result<Vec<ServerBinary>> {
    let mut all = Vec::new();
    if args.alone.as_deref() != Some("kvorum") {
        all.push(ServerBinary::find(ServerKind::Etcd, args.etcd.clone())?);
    }
    if args.alone.as_deref() != Some("etcd") {
        all.push(ServerBinary::find(ServerKind::Kvorum, args.kvorum.clone())?);
    }
    Ok(all)
}

/// Runs every row on every server, in alternating order.
pub(crate) fn run(args: &Args, binaries: &[ServerBinary]) -> Result<Vec<Series>> {
    let mut table: Vec<_> = args
        .rows()
        .into_iter()
        .map(|row| Series {
            row,
            cells: vec![Vec::new(); binaries.len()],
        })
        .collect();

    let work_dir = WorkDir::new(args)?;
    for round in 1..=args.rounds {
        let mut servers = Vec::new();
        for binary in binaries {
            let dir = work_dir.path.join(format!("{round}-{}", binary.kind));
            let server = Server::start(binary.clone(), &dir, args.members, args.tls)?;
            let rate = measure::fill(&server.leader()?, args.options(Workload::Put))?;
            let kind = binary.kind;
            let keys = args.key_count();
            eprintln!(
                "round {round} of {}: {kind} loaded {keys} keys at {rate:.0}/s",
                args.rounds
            );
            servers.push(server);
        }

        let pids: Vec<_> = servers.iter().flat_map(Server::pids).collect();
        let mut rows: Vec<_> = table.iter_mut().collect();
        if are_builds(binaries) {
            // Periodic work, such as a new log segment, occurs after a fixed amount of data. Rotate the rows so that it
            // does not always hit the same one.
            let shift = (round as usize - 1) % rows.len().max(1);
            rows.rotate_left(shift);
        }

        for series in rows {
            // The second server is about 4% slower, so the order alternates, starting with etcd.
            let mut order: Vec<_> = servers.iter_mut().zip(&mut series.cells).collect();
            order.rotate_left((round as usize - 1) % binaries.len());
            // etcd stays busy for seconds after a load, so only two kvorum builds can take short turns.
            let group_size = if are_builds(binaries) { 2 } else { 1 };
            for group in order.chunks_mut(group_size) {
                wait_until_idle(&pids, IDLE_TIMEOUT);
                measure_group(args, group, series.row, round)?;
            }
        }

        drop(servers);
        work_dir.clear()?;
    }

    Ok(table)
}

/// Returns `true` if two builds of kvorum are compared.
pub(crate) fn are_builds(binaries: &[ServerBinary]) -> bool {
    matches!(binaries, [old, _] if old.is_kvorum())
}

/// Measures a row on these servers in short turns, and appends the results to their series.
fn measure_group(
    args: &Args,
    group: &mut [(&mut Server, &mut Vec<Measurement>)],
    row: Row,
    round: u32,
) -> Result<()> {
    // Leadership may have moved since the last row.
    let targets = group.iter().map(|(server, _)| server.target(row.via));
    let cells = measure_or_error(args, &targets.collect::<Result<Vec<_>>>()?, row);
    for ((server, all), cell) in group.iter_mut().zip(cells) {
        server.expect_alive()?;
        let kind = server.binary.kind;
        let label = format!("round {round} of {}: {kind}", args.rounds);
        all.push(print_progress(&label, row, cell));
    }

    Ok(())
}

/// Returns a measurement for each target. If the run fails, they contain only the error.
fn measure_or_error(args: &Args, targets: &[Target], row: Row) -> Vec<Measurement> {
    let options = args.options(row.workload);
    measure::measure(targets, row, options, args.putters, args.durations()).unwrap_or_else(
        |error| {
            let failed = Measurement {
                errors: 1,
                error_messages: vec![format!("{error:#}")],
                ..Measurement::default()
            };
            vec![failed; targets.len()]
        },
    )
}

/// Prints a progress line and returns the measurement.
fn print_progress(label: &str, row: Row, cell: Measurement) -> Measurement {
    let Row {
        workload, clients, ..
    } = row;
    let unit = workload.unit();
    eprintln!(
        "{label}: {workload} {clients}: {:.0} {unit}/s, p99 {:.2} ms, server CPU {:.1} µs, client \
         CPU {:.2} µs ({:.0} % of a core)",
        cell.per_second,
        cell.p99_us / 1000.0,
        cell.server.unwrap_or_default().cpu_us,
        cell.client_cpu_us,
        cell.client_cores * 100.0
    );

    for text in &cell.error_messages {
        eprintln!(
            "{label}: {workload} {clients}: {} errors: {text}",
            cell.errors
        );
    }

    cell
}

/// Runs every row on a running server.
pub(crate) fn run_endpoint(args: &Args, target: Target) -> Result<Vec<Series>> {
    let endpoint = target.endpoints.first().context("no endpoint")?;
    let rate = measure::fill(endpoint, args.options(Workload::Put))?;
    eprintln!("loaded {} keys at {rate:.0}/s", args.key_count());
    let mut table = Vec::new();
    for row in args.rows() {
        let mut cells = Vec::new();
        for round in 1..=args.rounds {
            wait_until_idle(&target.pids, IDLE_TIMEOUT);
            let label = format!("round {round} of {}", args.rounds);
            let results = measure_or_error(args, std::slice::from_ref(&target), row);
            cells.extend(
                results
                    .into_iter()
                    .map(|cell| print_progress(&label, row, cell)),
            );
        }

        table.push(Series {
            row,
            cells: vec![cells],
        });
    }

    Ok(table)
}
