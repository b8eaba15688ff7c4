//! Memory, disk usage and recovery with many keys: loads them, measures, kills the server with SIGKILL, starts it
//! again and measures again.

use std::time::Duration;

use anyhow::{Result, ensure};

use crate::{
    args::Args,
    measure,
    process_stats::{Memory, disk_mib},
    report::{Table, format_number},
    server::{Server, ServerBinary, wait_until_idle},
    side_by_side::WorkDir,
    summary::{Better, Ratio, median},
    workload::Workload,
};

/// Maximum time to wait for background work after loading or recovery.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// The metrics of one server in one round, in the order of `NAMES`.
type Metrics = [f64; NAMES.len()];

const NAMES: [&str; 8] = [
    "load, keys/s",
    "RSS after load, MiB",
    "anonymous, MiB",
    "disk after load, MiB",
    "kill -9 to first read, s",
    "RSS at first read, MiB",
    "RSS after restart, idle, MiB",
    "anonymous, MiB",
];
/// Only the load rate is better when higher.
const FIRST_LOWER_BETTER: usize = 1;

/// Runs all rounds on all servers and returns a table of medians.
pub(crate) fn run(args: &Args, binaries: &[ServerBinary]) -> Result<Table> {
    let mut metrics: Vec<Vec<Metrics>> = vec![Vec::new(); binaries.len()];
    let work_dir = WorkDir::new(args)?;
    for round in 1..=args.rounds {
        for (binary, metrics) in binaries.iter().zip(&mut metrics) {
            let dir = work_dir.path.join(format!("{round}-{}", binary.kind));
            let values = measure_server(args, Server::start(binary.clone(), &dir, 1, args.tls)?)?;
            let kind = binary.kind;

            for (name, value) in NAMES.iter().zip(values) {
                eprintln!(
                    "round {round} of {}: {kind}: {name}: {}",
                    args.rounds,
                    format_number(value)
                );
            }

            metrics.push(values);
        }
        work_dir.clear()?;
    }

    Ok(table(binaries, &metrics))
}

fn measure_server(args: &Args, mut server: Server) -> Result<Metrics> {
    let endpoint = server.endpoint();
    let rate = measure::fill(&endpoint, args.options(Workload::Put))?;
    wait_for_idle(&server)?;
    let loaded = Memory::of(server.first_pid())?;
    let disk = disk_mib(&server.data_dir())?;
    let recovery = server.kill_and_restart()?;
    let first = Memory::of(server.first_pid())?;
    let keys = measure::count(&endpoint)?;
    ensure!(
        keys == args.key_count(),
        "{keys} keys after restart instead of {}",
        args.key_count()
    );
    wait_for_idle(&server)?;

    let idle = Memory::of(server.first_pid())?;
    Ok([
        rate,
        loaded.resident_mib,
        loaded.anonymous_mib,
        disk,
        recovery.as_secs_f64(),
        first.resident_mib,
        idle.resident_mib,
        idle.anonymous_mib,
    ])
}

fn wait_for_idle(server: &Server) -> Result<()> {
    if !wait_until_idle(&[server.first_pid()], IDLE_TIMEOUT) {
        eprintln!(
            "{} is still busy after {} s",
            server.binary.kind,
            IDLE_TIMEOUT.as_secs()
        );
    }
    Ok(())
}

fn table(binaries: &[ServerBinary], metrics: &[Vec<Metrics>]) -> Table {
    let mut header = vec!["metric".to_owned()];
    header.extend(binaries.iter().map(|binary| binary.kind.to_string()));
    if binaries.len() == 2 {
        header.push("ratio".to_owned());
    }

    let mut lines = vec![header];
    for (at, name) in NAMES.iter().enumerate() {
        let medians: Vec<_> = metrics
            .iter()
            .map(|rounds| median(rounds.iter().map(|metrics| metrics[at])))
            .collect();
        let mut line = vec![(*name).to_owned()];
        line.extend(medians.iter().map(|value| format_number(*value)));

        if let [etcd, kvorum] = medians[..] {
            let better = if at < FIRST_LOWER_BETTER {
                Better::Higher
            } else {
                Better::Lower
            };
            line.push(Ratio::new(etcd, kvorum, better).to_string());
        }

        lines.push(line);
    }

    Table { lines }
}
