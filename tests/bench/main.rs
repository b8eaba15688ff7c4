//! `kvorum-bench`: load on any etcd v3 endpoint, or on etcd and kvorum side by side.
#![allow(
    clippy::print_stdout,
    reason = "the table on the terminal is what this program is for"
)]

mod args;
mod call_stats;
mod check;
mod footprint;
mod http2_client;
mod keyspace;
mod lease;
mod measure;
mod process_stats;
mod report;
mod response;
mod server;
mod side_by_side;
mod summary;
mod targets;
mod template;
mod test_certificates;
mod two_builds;
mod unary;
mod watch;
mod workload;

use std::{fs, path::Path};

use anyhow::{Context as _, Result, bail};

use crate::{
    args::Args,
    http2_client::ConnectOptions,
    measure::Target,
    report::{ReportHeader, Table},
    server::ServerBinary,
    side_by_side::Series,
};

fn main() -> Result<()> {
    let args = Args::read()?;
    if let Some(address) = args.endpoint {
        let target = Target {
            dials: vec![ConnectOptions::plain(address)],
            pids: args.server_pid().into_iter().collect(),
        };
        let series = side_by_side::run_endpoint(&args, target)?;
        let about = about(&args, vec![format!("the server at {address}")]);
        return finish(&args, &about, &report::table(&series), &series);
    }

    let programs = side_by_side::installed(&args)?;
    let servers = programs.iter().map(name).collect();
    if args.footprint {
        let table = footprint::run(&args, &programs)?;
        return show(&args, &about(&args, servers), &table);
    }

    let series = side_by_side::run(&args, &programs)?;
    let mut about = about(&args, servers);
    about.compares_builds = side_by_side::are_builds(&programs);
    let table = if about.compares_builds {
        two_builds::table(&series)
    } else {
        report::table(&series)
    };
    finish(&args, &about, &table, &series)
}

fn name(installed: &ServerBinary) -> String {
    format!("{} {}", installed.brand, installed.version)
}

/// Prints and writes everything, and fails when any call failed.
fn finish(args: &Args, about: &ReportHeader, table: &Table, series: &[Series]) -> Result<()> {
    if let Some(path) = &args.csv {
        write(path, &report::csv(series, &about.servers))?;
    }

    show(args, about, table)?;
    let cells = series
        .iter()
        .flat_map(|series| series.cells.iter().flatten());
    let errors: u64 = cells.map(|cell| cell.errors).sum();
    if errors > 0 {
        bail!("{errors} errors; they are told above and do not count as operations");
    }

    Ok(())
}

fn show(args: &Args, about: &ReportHeader, table: &Table) -> Result<()> {
    let preamble = report::preamble(about);
    println!("{}\n\n{}", preamble.join("\n"), table.plain());
    if let Some(path) = &args.markdown {
        write(
            path,
            &format!("{}\n\n{}", preamble.join("\\\n"), table.markdown()),
        )?;
    }
    Ok(())
}

fn write(path: &Path, text: &str) -> Result<()> {
    fs::write(path, text).with_context(|| format!("write {}", path.display()))
}

fn about(args: &Args, servers: Vec<String>) -> ReportHeader {
    ReportHeader {
        servers,
        compares_builds: false,
        members: args.members,
        is_secure: args.tls,
        command: command_line(),
        machine: machine(),
        rounds: args.rounds,
        seconds: (!args.footprint).then_some(args.seconds),
        keys: args.key_count(),
        value_bytes: args.value_bytes,
    }
}

/// The command as the repository's own task runner takes it.
fn command_line() -> String {
    let mut words = vec!["cargo xtask bench".to_owned()];
    words.extend(std::env::args().skip(1));
    words.join(" ")
}

fn machine() -> String {
    let cores = std::thread::available_parallelism().map_or(0, std::num::NonZero::get);
    let text = fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let model = text
        .lines()
        .find_map(|line| line.strip_prefix("model name"));
    let model = model
        .and_then(|rest| rest.split_once(": "))
        .map_or("unknown CPU", |found| found.1);
    let kernel = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    format!("{cores} cores of {model}, Linux {}", kernel.trim())
}
