//! Memory, disk usage and recovery with many keys: loads them, measures, kills the server with SIGKILL, starts it
//! again and measures again.

use std::time::Duration;

use anyhow::{Result, ensure};

use crate::{
    args::Args,
    measure,
    process_stats::{Memory, disk_mib},
    recorded::Value,
    report::{Table, format_number},
    server::{Server, ServerBinary, wait_until_idle},
    side_by_side::WorkDir,
    summary::{Better, Ratio, median},
    workload::Workload,
};

/// Maximum time to wait for background work after loading or recovery.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// The metrics of one server in one round, in the order of `NAMES`.
pub(crate) type Metrics = [f64; NAMES.len()];

const NAMES: [&str; 9] = [
    "load, keys/s",
    "RSS when empty, MiB",
    "RSS after load, MiB",
    "anonymous after load, MiB",
    "disk after load, MiB",
    "kill -9 to first read, s",
    "RSS at first read, MiB",
    "RSS after restart, idle, MiB",
    "anonymous after restart, MiB",
];

/// Only the load rate is better when higher.
fn better(at: usize) -> Better {
    match at {
        0 => Better::Higher,
        _ => Better::Lower,
    }
}

/// Runs all rounds on all servers and returns the metrics per server, per round.
pub(crate) fn run(args: &Args, binaries: &[ServerBinary]) -> Result<Vec<Vec<Metrics>>> {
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

    Ok(metrics)
}

fn measure_server(args: &Args, mut server: Server) -> Result<Metrics> {
    let endpoint = server.endpoint();
    wait_for_idle(&server)?;
    let empty = Memory::of(server.first_pid())?;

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
        empty.resident_mib,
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

/// Returns the median of one metric for each server.
fn medians(metrics: &[Vec<Metrics>], at: usize) -> Vec<f64> {
    metrics
        .iter()
        .map(|rounds| median(rounds.iter().map(|metrics| metrics[at])))
        .collect()
}

/// Returns the values for the results file, if both servers ran.
pub(crate) fn values(metrics: &[Vec<Metrics>]) -> Vec<Value> {
    let mut values = Vec::new();
    for (at, name) in NAMES.iter().enumerate() {
        if let [etcd, kvorum] = medians(metrics, at)[..] {
            values.push(Value::new(name, better(at), Some(etcd), None, kvorum));
        }
    }
    values
}

pub(crate) fn table(binaries: &[ServerBinary], metrics: &[Vec<Metrics>]) -> Table {
    let mut header = vec!["metric".to_owned()];
    header.extend(binaries.iter().map(|binary| binary.kind.to_string()));
    if binaries.len() == 2 {
        header.push("ratio".to_owned());
    }

    let mut lines = vec![header];
    for (at, name) in NAMES.iter().enumerate() {
        let medians = medians(metrics, at);
        let mut line = vec![(*name).to_owned()];
        line.extend(medians.iter().map(|value| format_number(*value)));

        if let [etcd, kvorum] = medians[..] {
            line.push(Ratio::new(etcd, kvorum, better(at)).to_string());
        }

        lines.push(line);
    }

    Table { lines }
}
