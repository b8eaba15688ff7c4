//! Command line of the load generator.

use std::{net::SocketAddr, path::PathBuf, time::Duration};

use anyhow::{Result, ensure};
use clap::{ArgGroup, Parser};

use crate::{
    edge::Scenario,
    measure::Durations,
    process_stats::Pid,
    unary::RunOptions,
    workload::{self, Row, TargetMembers, Workload},
};

/// Benchmarks an etcd v3 server, or compares etcd and kvorum.
///
/// Without --endpoint, the benchmark starts both servers with fresh data on the same disk. Each round runs every row on
/// both servers, in alternating order. Results are medians over the rounds.
#[derive(Debug, Parser)]
#[command(name = "kvorum-bench", version)]
#[command(group = ArgGroup::new("suite").conflicts_with_all([
    "endpoint", "footprint", "quick", "tls", "members", "via", "only", "clients", "connections", "rounds", "csv",
]))]
pub(crate) struct Args {
    /// Benchmark only this running server: IP:PORT, without TLS
    #[arg(long, value_name = "ADDRESS")]
    pub(crate) endpoint: Option<SocketAddr>,
    /// With --endpoint: the server's PID, to report its CPU time, memory and bytes written
    #[arg(long, requires = "endpoint")]
    pub(crate) pid: Option<u32>,
    /// The etcd to compare with, or an older kvorum [default: the etcd that the tests use]
    #[arg(
        long,
        default_value = "etcd",
        hide_default_value = true,
        value_name = "PATH"
    )]
    pub(crate) etcd: PathBuf,
    /// The kvorum to measure [default: the packaged binary]
    #[arg(
        long,
        default_value = "kvorum",
        hide_default_value = true,
        value_name = "PATH"
    )]
    pub(crate) kvorum: PathBuf,
    /// Benchmark only one server: etcd or kvorum
    #[arg(long, value_name = "NAME", conflicts_with = "endpoint")]
    pub(crate) alone: Option<String>,
    /// Runs of each row per server; an even number is fairer, because the first run of a round is faster
    #[arg(long, default_value_t = 4)]
    pub(crate) rounds: u32,
    /// Duration of each measurement in seconds
    #[arg(long, default_value_t = 2.5)]
    pub(crate) seconds: f64,
    /// Warm-up before each measurement in seconds
    #[arg(long, default_value_t = 0.5)]
    pub(crate) warmup: f64,
    /// Number of keys to load first [default: 100000, or 1000000 with --footprint]
    #[arg(long)]
    pub(crate) keys: Option<u64>,
    /// Value size in bytes
    #[arg(long, default_value_t = 256)]
    pub(crate) value_bytes: usize,
    /// Random seed for keys and values
    #[arg(long, default_value_t = 1)]
    pub(crate) seed: u64,
    /// Workloads to run: put, get, sget, rangeN (such as range100), txn, mix, watch, lease
    #[arg(long, value_delimiter = ',')]
    pub(crate) only: Vec<Workload>,
    /// Cluster size; clients connect to the leader unless --via is set
    #[arg(long, default_value_t = 1, conflicts_with_all = ["endpoint", "footprint"])]
    pub(crate) members: usize,
    /// Use mutual TLS 1.3 for client connections; peer connections stay unencrypted
    #[arg(long, conflicts_with = "endpoint")]
    pub(crate) tls: bool,
    /// With several members: whether clients connect to the leader or to all; each row runs once per value
    #[arg(
        long,
        value_delimiter = ',',
        value_name = "MEMBERS",
        default_value = "leader"
    )]
    pub(crate) via: Vec<String>,
    /// Concurrent requests per row; for watch, the number of watchers [default: 1,16,256,1000]
    #[arg(long, value_delimiter = ',')]
    pub(crate) clients: Vec<u32>,
    /// Connections per row [default: 1 for up to 16 clients, 16 for 256, 100 for 1000]
    #[arg(long)]
    pub(crate) connections: Option<u32>,
    /// Puts in flight in the watch rows
    #[arg(long, default_value_t = 16)]
    pub(crate) putters: u32,
    /// Short run: one round of put, get, txn and watch with 16 and 256 clients
    #[arg(long)]
    pub(crate) quick: bool,
    /// Measure memory, disk usage and recovery time with many keys instead
    #[arg(long, conflicts_with = "endpoint")]
    pub(crate) footprint: bool,
    /// Measure flash writes, memory, disk stalls and failover on small hardware instead; requires root
    #[arg(long, group = "suite")]
    pub(crate) edge: bool,
    /// Measure failover, restarts, listings and large stores instead; requires root
    #[arg(long, group = "suite")]
    pub(crate) everyday: bool,
    /// Time every feature through every interface instead, with --keys [default: 300000] and a tenth of them
    #[arg(long, group = "suite", conflicts_with = "scenarios")]
    pub(crate) sweep: bool,
    /// With --sweep: only the rows whose names contain one of these texts, such as `keys:` for a group, or `snapshot`
    #[arg(
        long,
        value_delimiter = ',',
        requires = "sweep",
        conflicts_with = "results",
        value_name = "TEXTS"
    )]
    pub(crate) rows: Vec<String>,
    /// With --edge or --everyday: scenarios to run [default: those of that flag]
    #[arg(long, value_delimiter = ',', requires = "suite")]
    pub(crate) scenarios: Vec<Scenario>,
    /// With --edge: seconds to measure load, kubernetes, stalls and file-systems, after a warm-up of a quarter of that
    #[arg(long, default_value_t = 300, requires = "edge", value_name = "SECONDS")]
    pub(crate) duration: u64,
    /// Verify every key and revision in range responses; lowers the throughput
    #[arg(long)]
    pub(crate) check: bool,
    /// Also write the table as Markdown
    #[arg(long, value_name = "FILE")]
    pub(crate) markdown: Option<PathBuf>,
    /// Also write every measurement as CSV
    #[arg(long, value_name = "FILE")]
    pub(crate) csv: Option<PathBuf>,
    /// Also record the run in this JSON file, replacing the earlier run of the same kind
    #[arg(long, value_name = "FILE", conflicts_with_all = ["endpoint", "alone"])]
    pub(crate) results: Option<PathBuf>,
    /// Instead of measuring, regenerate the documentation's tables and charts from tests/bench/results.json
    #[arg(long, exclusive = true)]
    pub(crate) render: bool,
    /// Directory for the servers' data during the run
    #[arg(long, default_value = "target/bench", value_name = "DIR")]
    pub(crate) work_dir: PathBuf,
    /// Keep the servers' data and logs
    #[arg(long)]
    pub(crate) keep: bool,
    /// Run as the server of the floor scenario
    #[arg(long, hide = true)]
    pub(crate) serve_floor: Option<SocketAddr>,
    /// Directory with the certificates of that server; without it, connections are unencrypted
    #[arg(long, hide = true, requires = "serve_floor")]
    pub(crate) floor_certificates: Option<PathBuf>,
}

impl Args {
    /// Parses and validates the command line, and applies `--quick`.
    pub(crate) fn read() -> Result<Self> {
        let mut args = Self::parse();
        if args.quick {
            args.rounds = 1;
            args.seconds = args.seconds.min(2.0);
            if args.only.is_empty() {
                args.only = vec![Workload::Put, Workload::Get, Workload::Txn, Workload::Watch];
            }
            if args.clients.is_empty() {
                args.clients = vec![16, 256];
            }
        }

        args.check_values()?;
        Ok(args)
    }

    fn check_values(&self) -> Result<()> {
        ensure!(self.rounds > 0, "--rounds must be at least 1");
        ensure!(
            self.seconds > 0.0 && self.seconds <= 3600.0,
            "--seconds must be greater than 0 and at most 3600"
        );
        ensure!(
            (0.0..=3600.0).contains(&self.warmup),
            "--warmup must be between 0 and 3600"
        );
        ensure!(
            (4..=86_400).contains(&self.duration),
            "--duration must be between 4 and 86400"
        );
        ensure!(
            (16..=15_000).contains(&self.value_bytes),
            "--value-bytes must be between 16 and 15000"
        );
        ensure!(
            (1..=1000).contains(&self.putters),
            "--putters must be between 1 and 1000"
        );
        ensure!(
            self.clients.iter().all(|clients| *clients > 0),
            "--clients must be at least 1"
        );

        for row in self.rows() {
            ensure!(
                (1..=row.clients).contains(&row.connections),
                "--connections {} must be between 1 and the number of clients ({})",
                row.connections,
                row.clients
            );
            if let Workload::Range(keys) = row.workload {
                ensure!(
                    keys < self.key_count(),
                    "{} needs more than {keys} --keys",
                    row.workload
                );
            }
        }

        let is_valid = self
            .alone
            .as_deref()
            .is_none_or(|name| ["etcd", "kvorum"].contains(&name));
        ensure!(is_valid, "--alone must be etcd or kvorum");
        ensure!(
            [1, 3, 5, 7].contains(&self.members),
            "--members must be 1, 3, 5 or 7"
        );

        let is_valid = self
            .via
            .iter()
            .all(|name| ["leader", "all"].contains(&&**name));
        ensure!(
            is_valid && !self.via.is_empty(),
            "--via must be leader, all, or both"
        );
        Ok(())
    }

    pub(crate) fn key_count(&self) -> u64 {
        self.keys
            .unwrap_or(if self.footprint { 1_000_000 } else { 100_000 })
    }

    pub(crate) fn rows(&self) -> Vec<Row> {
        let workloads = if self.only.is_empty() {
            &Workload::ALL[..]
        } else {
            &self.only
        };
        let mut rows = Vec::new();
        let via = self.via();
        for (workload, via) in workloads
            .iter()
            .flat_map(|workload| via.iter().map(move |via| (workload, *via)))
        {
            let clients = match &self.clients[..] {
                // A workload that was selected by name runs with every client count.
                [] if self.only.is_empty() => workload.standard_clients(),
                [] => &[1, 16, 256, 1000],
                clients => clients,
            };
            rows.extend(clients.iter().map(|clients| {
                Row {
                    via,
                    workload: *workload,
                    clients: *clients,
                    connections: self
                        .connections
                        .unwrap_or_else(|| self.connections_of(via, *clients)),
                }
            }));
        }

        rows
    }

    fn via(&self) -> Vec<TargetMembers> {
        if self.members == 1 {
            return vec![TargetMembers::Alone];
        }
        let via = self.via.iter().map(|via| match via.as_str() {
            "all" => TargetMembers::All,
            _ => TargetMembers::Leader,
        });
        via.collect()
    }

    /// Returns the number of connections. With all members as target, each gets at least one if there are enough
    /// clients.
    fn connections_of(&self, via: TargetMembers, clients: u32) -> u32 {
        let default = workload::connections(clients);
        match via {
            TargetMembers::Alone | TargetMembers::Leader => default,
            TargetMembers::All => default
                .max(u32::try_from(self.members).unwrap_or(1))
                .min(clients),
        }
    }

    pub(crate) fn durations(&self) -> Durations {
        Durations {
            warm_up: Duration::from_secs_f64(self.warmup),
            measured: Duration::from_secs_f64(self.seconds),
        }
    }

    pub(crate) fn options(&self, workload: Workload) -> RunOptions {
        RunOptions {
            workload,
            keys: self.key_count(),
            value_bytes: self.value_bytes,
            seed: self.seed,
            check: self.check,
            fill: false,
        }
    }

    pub(crate) fn server_pid(&self) -> Option<Pid> {
        self.pid.map(Pid)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rows(line: &[&str]) -> Vec<Row> {
        let args = Args::try_parse_from([&["kvorum-bench"], line].concat()).expect("valid line");
        args.check_values().expect("valid values");
        args.rows()
    }

    #[test]
    fn filters_select_rows_and_client_counts() {
        let names = |rows: Vec<Row>| {
            rows.iter()
                .map(|row| format!("{} {}", row.workload, row.clients))
                .collect::<Vec<_>>()
        };
        let picked = rows(&["--only", "put,get", "--clients", "1,16"]);
        assert_eq!(names(picked), ["put 1", "put 16", "get 1", "get 16"]);

        let by_name = rows(&["--only", "range1000"]);
        assert_eq!(by_name.len(), 4, "selected by name: every client count");
        assert_eq!(rows(&[]).len(), 32);

        let three = [
            "--members",
            "3",
            "--via",
            "leader,all",
            "--only",
            "get",
            "--clients",
            "16",
        ];
        let shape: Vec<_> = rows(&three)
            .iter()
            .map(|row| (row.via, row.connections))
            .collect();
        assert_eq!(shape, [(TargetMembers::Leader, 1), (TargetMembers::All, 3)]);

        assert_eq!(
            rows(&["--connections", "1", "--clients", "256"])[0].connections,
            1
        );
    }

    #[test]
    fn rejects_out_of_range_values() {
        for (line, flag) in [
            (["--rounds", "0"], "--rounds"),
            (["--clients", "0"], "--clients"),
            (["--value-bytes", "20000"], "--value-bytes"),
            (["--connections", "2"], "--connections"),
            (["--keys", "100"], "range100"),
            (["--edge", "--duration=0"], "--duration"),
            (["--members", "2"], "--members"),
            (["--via", "anyone"], "--via"),
        ] {
            let args =
                Args::try_parse_from([&["kvorum-bench"][..], &line].concat()).expect("parses");
            let error = args.check_values().expect_err("out of range").to_string();
            assert!(error.contains(flag), "{error}");
        }
    }
}
