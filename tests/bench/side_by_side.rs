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
const REST_MAX: Duration = Duration::from_secs(3);

/// All cells of one row: per server, per round.
#[derive(Debug)]
pub(crate) struct Series {
    pub(crate) row: Row,
    pub(crate) cells: Vec<Vec<Measurement>>,
}

/// The folder of one run, removed with it.
pub(crate) struct WorkDir {
    pub(crate) path: PathBuf,
    keep: bool,
}

impl WorkDir {
    pub(crate) fn new(args: &Args) -> Result<Self> {
        let path = args.work_dir.join(format!("run-{}", std::process::id()));
        fs::create_dir_all(&path).with_context(|| format!("create {}", path.display()))?;
        Ok(Self {
            path,
            keep: args.keep,
        })
    }

    /// Gives back the room of a round that is over.
    pub(crate) fn clear(&self) -> Result<()> {
        if self.keep {
            return Ok(());
        }
        fs::remove_dir_all(&self.path).context("remove the servers' data")
    }
}

impl Drop for WorkDir {
    fn drop(&mut self) {
        if self.keep {
            eprintln!("kept: {}", self.path.display());
        } else if self.path.exists()
            && let Err(error) = fs::remove_dir_all(&self.path)
        {
            eprintln!("cannot remove {}: {error}", self.path.display());
        }
    }
}

/// The programs to measure.
pub(crate) fn installed(args: &Args) -> Result<Vec<ServerBinary>> {
    let mut all = Vec::new();
    if args.alone.as_deref() != Some("kvorum") {
        all.push(ServerBinary::find(ServerKind::Etcd, args.etcd.clone())?);
    }
    if args.alone.as_deref() != Some("etcd") {
        all.push(ServerBinary::find(ServerKind::Kvorum, args.kvorum.clone())?);
    }
    Ok(all)
}

/// Runs every row on every program, alternating.
pub(crate) fn run(args: &Args, programs: &[ServerBinary]) -> Result<Vec<Series>> {
    let mut table: Vec<_> = args
        .rows()
        .into_iter()
        .map(|row| Series {
            row,
            cells: vec![Vec::new(); programs.len()],
        })
        .collect();

    let work_dir = WorkDir::new(args)?;
    for round in 1..=args.rounds {
        let mut servers = Vec::new();
        for installed in programs {
            let folder = work_dir.path.join(format!("{round}-{}", installed.brand));
            let server = Server::start(installed.clone(), &folder, args.members, args.tls)?;
            let rate = measure::fill(&server.leader()?, args.plan(Workload::Put))?;
            let brand = installed.brand;
            let keys = args.key_count();
            eprintln!(
                "round {round} of {}: {brand} loaded {keys} keys at {rate:.0}/s",
                args.rounds
            );
            servers.push(server);
        }

        let pids: Vec<_> = servers.iter().flat_map(Server::pids).collect();
        let mut rows: Vec<_> = table.iter_mut().collect();
        if are_builds(programs) {
            // Rare work, such as a new log file, comes after a fixed amount of data. It must not always meet the same row.
            let shift = (round as usize - 1) % rows.len().max(1);
            rows.rotate_left(shift);
        }

        for series in rows {
            // Whoever comes second is about 4 % slower, so they take turns. etcd begins.
            let mut order: Vec<_> = servers.iter_mut().zip(&mut series.cells).collect();
            order.rotate_left((round as usize - 1) % programs.len());
            // etcd is busy for seconds after a load, so only two kvorums can take short turns.
            let together = if are_builds(programs) { 2 } else { 1 };
            for group in order.chunks_mut(together) {
                wait_until_idle(&pids, REST_MAX);
                measure_group(args, group, series.row, round)?;
            }
        }

        drop(servers);
        work_dir.clear()?;
    }

    Ok(table)
}

/// Returns `true` if two builds of kvorum are compared.
pub(crate) fn are_builds(programs: &[ServerBinary]) -> bool {
    matches!(programs, [old, _] if old.is_kvorum())
}

/// Measures a row on these servers in short turns, and adds a cell to those of each.
fn measure_group(
    args: &Args,
    group: &mut [(&mut Server, &mut Vec<Measurement>)],
    row: Row,
    round: u32,
) -> Result<()> {
    // Leadership may have moved since the last row.
    let targets = group.iter().map(|(server, _)| server.target(row.through));
    let cells = measured(args, &targets.collect::<Result<Vec<_>>>()?, row);
    for ((server, all), cell) in group.iter_mut().zip(cells) {
        server.expect_alive()?;
        let brand = server.installed.brand;
        let place = format!("round {round} of {}: {brand}", args.rounds);
        all.push(told(&place, row, cell));
    }

    Ok(())
}

/// Returns a cell for each target; with only an error if the row could not be measured.
fn measured(args: &Args, targets: &[Target], row: Row) -> Vec<Measurement> {
    let plan = args.plan(row.workload);
    measure::measure(targets, row, plan, args.putters, args.spans()).unwrap_or_else(|error| {
        let failed = Measurement {
            errors: 1,
            error_texts: vec![format!("{error:#}")],
            ..Measurement::default()
        };
        vec![failed; targets.len()]
    })
}

/// Prints progress.
fn told(place: &str, row: Row, cell: Measurement) -> Measurement {
    let Row {
        workload, clients, ..
    } = row;
    let unit = workload.unit();
    eprintln!(
        "{place}: {workload} {clients}: {:.0} {unit}/s, p99 {:.2} ms, server CPU {:.1} µs, client \
         CPU {:.2} µs ({:.0} % of a core)",
        cell.per_second,
        cell.p99_us / 1000.0,
        cell.server.unwrap_or_default().cpu_us,
        cell.client_cpu_us,
        cell.client_cores * 100.0
    );

    for text in &cell.error_texts {
        eprintln!(
            "{place}: {workload} {clients}: {} errors: {text}",
            cell.errors
        );
    }

    cell
}

/// Runs every row on a server that is already there.
pub(crate) fn run_endpoint(args: &Args, target: Target) -> Result<Vec<Series>> {
    let dial = target.dials.first().context("an address")?;
    let rate = measure::fill(dial, args.plan(Workload::Put))?;
    eprintln!("loaded {} keys at {rate:.0}/s", args.key_count());
    let mut table = Vec::new();
    for row in args.rows() {
        let mut cells = Vec::new();
        for round in 1..=args.rounds {
            wait_until_idle(&target.pids, REST_MAX);
            let place = format!("round {round} of {}", args.rounds);
            let measured = measured(args, std::slice::from_ref(&target), row);
            cells.extend(measured.into_iter().map(|cell| told(&place, row, cell)));
        }

        table.push(Series {
            row,
            cells: vec![cells],
        });
    }

    Ok(table)
}
