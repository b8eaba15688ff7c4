//! `kvorum-bench`: load on any etcd v3 endpoint, or on etcd and kvorum side by side.
//!
//! Start at `side_by_side`, which runs the rounds, and `measure`, which runs one workload. The workloads are in
//! `unary`, `watch` and `lease`; `load` schedules their clients. `edge` has the scenarios for small hardware, and
//! `sweep` times every feature. `recorded` stores results, and generates the documentation's tables and charts from them.
#![allow(clippy::print_stdout, reason = "the report goes to standard output")]

mod args;
mod call_stats;
mod client;
mod edge;
mod floor_server;
mod footprint;
mod keyspace;
mod lease;
mod load;
mod measure;
mod own_s3;
mod process_stats;
mod recorded;
mod report;
mod request;
mod response;
mod server;
mod side_by_side;
mod summary;
mod sweep;
mod targets;
mod test_certificates;
mod two_builds;
mod unary;
mod watch;
mod workload;

use std::{fs, path::Path};

use anyhow::{Result, bail, ensure};

use crate::{
    args::Args,
    client::ConnectOptions,
    measure::Target,
    recorded::write,
    report::{ReportHeader, Table},
    server::ServerBinary,
    side_by_side::Series,
};

/// tonic allocates several times per call, and the client competes with the server for CPU time.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> Result<()> {
    let args = Args::read()?;
    if args.render {
        return recorded::render(Path::new("."));
    }

    if let Some(address) = args.serve_floor {
        return floor_server::serve(
            address,
            args.floor_certificates.as_deref(),
            args.value_bytes,
        );
    }

    if let Some(address) = args.endpoint {
        let target = Target {
            endpoints: vec![ConnectOptions::plain(address)],
            pids: args.server_pid().into_iter().collect(),
        };
        let series = side_by_side::run_endpoint(&args, target)?;
        let header = header(&args, vec![format!("the server at {address}")]);
        return finish(&args, &header, &report::table(&series), &series);
    }

    let binaries = side_by_side::find_binaries(&args)?;
    let servers: Vec<_> = binaries.iter().map(name).collect();
    if args.results.is_some() {
        // Fail before the measurement, not after it.
        recorded::Kind::of(&args)?;
        ensure!(
            !side_by_side::are_builds(&binaries),
            "--results records only comparisons with etcd"
        );
    }

    if args.edge || args.everyday {
        return run_edge(&args, &binaries, &servers);
    }

    if args.sweep {
        let results = sweep::run(&args, &binaries)?;
        show_markdown(&args, &servers, &sweep::legend(&args), &results.table())?;
        results.ensure_complete()?;
        return recorded::record(&args, host(), servers, results.values());
    }

    if args.footprint {
        let metrics = footprint::run(&args, &binaries)?;
        let header = header(&args, servers);
        show(&args, &header, &footprint::table(&binaries, &metrics))?;
        return recorded::record(
            &args,
            header.host,
            header.servers,
            footprint::values(&metrics),
        );
    }

    let series = side_by_side::run(&args, &binaries)?;
    let mut header = header(&args, servers);
    header.compares_builds = side_by_side::are_builds(&binaries);
    let table = if header.compares_builds {
        two_builds::table(&series)
    } else {
        report::table(&series)
    };
    finish(&args, &header, &table, &series)?;

    let values = recorded::workload_values(&series);
    recorded::record(&args, header.host, header.servers, values)
}

/// Runs the edge scenarios and prints their table as Markdown. Fails if a scenario failed, but not for a missed goal.
fn run_edge(args: &Args, binaries: &[ServerBinary], servers: &[String]) -> Result<()> {
    let results = edge::run(args, binaries)?;
    show_markdown(args, servers, &edge::legend(args), &results.table())?;

    results.ensure_complete()?;
    recorded::record(args, host(), servers.to_vec(), results.values())
}

fn show_markdown(args: &Args, servers: &[String], legend: &[String], table: &Table) -> Result<()> {
    let mut preamble = vec![
        format!("Command: `{}`", command_line()),
        format!("Host: {}", host()),
        format!("Servers: {}", servers.join(", ")),
    ];
    preamble.extend_from_slice(legend);

    let text = format!("{}\n\n{}", preamble.join("\\\n"), table.markdown());
    println!("{text}");
    if let Some(path) = &args.markdown {
        write(path, &text)?;
    }
    Ok(())
}

fn name(binary: &ServerBinary) -> String {
    format!("{} {}", binary.kind, binary.version)
}

/// Prints and writes the reports. Fails if any call failed.
fn finish(args: &Args, header: &ReportHeader, table: &Table, series: &[Series]) -> Result<()> {
    if let Some(path) = &args.csv {
        write(path, &report::csv(series, &header.servers))?;
    }

    show(args, header, table)?;
    let cells = series
        .iter()
        .flat_map(|series| series.cells.iter().flatten());
    let errors: u64 = cells.map(|cell| cell.errors).sum();
    if errors > 0 {
        bail!("{errors} errors; they are listed above and are not counted as operations");
    }

    Ok(())
}

fn show(args: &Args, header: &ReportHeader, table: &Table) -> Result<()> {
    let preamble = report::preamble(header);
    println!("{}\n\n{}", preamble.join("\n"), table.plain());
    if let Some(path) = &args.markdown {
        write(
            path,
            &format!("{}\n\n{}", preamble.join("\\\n"), table.markdown()),
        )?;
    }
    Ok(())
}

fn header(args: &Args, servers: Vec<String>) -> ReportHeader {
    ReportHeader {
        servers,
        compares_builds: false,
        members: args.members,
        use_tls: args.tls,
        command: command_line(),
        host: host(),
        rounds: args.rounds,
        seconds: (!args.footprint).then_some(args.seconds),
        keys: args.key_count(),
        value_bytes: args.value_bytes,
    }
}

/// Returns the `cargo xtask` command that repeats this run.
fn command_line() -> String {
    let mut words = vec!["cargo xtask bench".to_owned()];
    words.extend(std::env::args().skip(1));
    words.join(" ")
}

fn host() -> String {
    let cores = std::thread::available_parallelism().map_or(0, std::num::NonZero::get);
    let text = fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let model = text
        .lines()
        .find_map(|line| line.strip_prefix("model name"))
        .and_then(|rest| rest.split_once(": "))
        .map_or("unknown CPU", |found| found.1);
    let kernel = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    format!("{cores} cores of {model}, Linux {}", kernel.trim())
}
