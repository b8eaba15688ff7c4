//! The results file: `--results` records a run in it, and `--render` generates the documentation's tables and charts
//! from it.

mod chart;
mod pages;

use std::{collections::BTreeMap, fs, path::Path, process::Command};

use anyhow::{Context as _, Result, bail, ensure};
use serde::{Deserialize, Serialize};

pub(crate) use self::pages::render;
use crate::{
    args::Args,
    edge::Scenario,
    report::format_number,
    side_by_side::Series,
    summary::{Better, Ratio, Summary},
    workload::TargetMembers,
};

/// Flags whose values are paths on the measuring host.
const PATH_FLAGS: [&str; 6] = [
    "--etcd",
    "--kvorum",
    "--results",
    "--markdown",
    "--csv",
    "--work-dir",
];

/// The metrics of each workload, in the order of [`workload_values`].
const WORKLOAD_METRICS: [&str; 7] = [
    "per second",
    "p50, ms",
    "p99, ms",
    "p99.9, ms",
    "CPU, µs",
    "written, B",
    "RSS, MiB",
];

/// The metrics of a row of the sweep. Its values are named `ROW: METRIC`.
pub(crate) const SWEEP_METRICS: [&str; 5] = [
    "Time, ms",
    "CPU, ms",
    "Command, MiB",
    "Server, MiB",
    "Growth",
];

/// The kind of a run. The file holds the latest run of each kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Kind {
    OneMember,
    Tls,
    ThreeMembers,
    Footprint,
    Edge,
    /// The edge load alone, which takes five minutes.
    EdgeLoad,
    FileSystems,
    Everyday,
    /// The scenarios for the CPU time per request, which run only by name.
    Cost,
    /// The scenarios for large values and resuming watchers, which run only by name.
    Bulk,
    Scale,
    Sweep,
}

impl Kind {
    /// Returns `true` if a name means the same measurement in both kinds. A scenario can be a part of any suite.
    fn shares_values(self, other: Self) -> bool {
        let suites = [Self::Edge, Self::EdgeLoad, Self::Everyday, Self::Cost];
        self == other || suites.contains(&self) && suites.contains(&other)
    }

    pub(crate) fn of(args: &Args) -> Result<Self> {
        Ok(match (args.members, args.tls) {
            _ if args.sweep => Self::Sweep,
            _ if args.scenarios == [Scenario::Scale] => Self::Scale,
            _ if args.scenarios
                == [Scenario::DefaultSetup, Scenario::Renewals, Scenario::Floor] =>
            {
                Self::Cost
            }
            _ if args.scenarios == [Scenario::LargeValues, Scenario::Resume] => Self::Bulk,
            _ if args.scenarios == [Scenario::Load] => Self::EdgeLoad,
            _ if args.scenarios == [Scenario::FileSystems] => Self::FileSystems,
            _ if args.everyday => Self::Everyday,
            _ if args.edge => Self::Edge,
            (1, false) if args.footprint => Self::Footprint,
            (1, false) => Self::OneMember,
            (1, true) if !args.footprint => Self::Tls,
            (3, false) => Self::ThreeMembers,
            _ => bail!("--results supports only one of --tls, --members 3 and --footprint"),
        })
    }
}

/// One metric on all servers: the median over the rounds.
#[derive(Debug, Deserialize, Serialize)]
pub(crate) struct Value {
    name: String,
    better: Better,
    #[serde(skip_serializing_if = "Option::is_none")]
    etcd: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    tuned_etcd: Option<f64>,
    kvorum: f64,
}

impl Value {
    /// Keeps four significant digits.
    pub(crate) fn new(
        name: &str,
        better: Better,
        etcd: Option<f64>,
        tuned_etcd: Option<f64>,
        kvorum: f64,
    ) -> Self {
        let round = |value: f64| format!("{value:.3e}").parse().unwrap_or(value);
        Self {
            name: name.to_owned(),
            better,
            etcd: etcd.map(round),
            tuned_etcd: tuned_etcd.map(round),
            kvorum: round(kvorum),
        }
    }

    /// Returns `true` if kvorum is behind either configuration of etcd, by any margin.
    fn is_lost(&self) -> bool {
        let mut others = self.etcd.into_iter().chain(self.tuned_etcd);
        others.any(|etcd| Ratio::new(etcd, self.kvorum, self.better).lost)
    }
}

#[derive(Debug, Deserialize, Serialize)]
struct Run {
    command: String,
    date: String,
    host: String,
    servers: Vec<String>,
    values: Vec<Value>,
}

/// The content of the results file.
#[derive(Debug, Default, Deserialize, Serialize)]
struct Runs(BTreeMap<Kind, Run>);

impl Runs {
    fn read(path: &Path) -> Result<Self> {
        serde_json::from_str(&read(path)?)
            .with_context(|| format!("failed to parse {}", path.display()))
    }

    /// Replaces the run of a kind, and removes older measurements of its values.
    fn insert(&mut self, kind: Kind, run: Run) {
        for (_, older) in self
            .0
            .iter_mut()
            .filter(|(other, _)| other.shares_values(kind))
        {
            older
                .values
                .retain(|old| run.values.iter().all(|new| new.name != old.name));
        }
        self.0.insert(kind, run);
    }

    fn run(&self, kind: Kind) -> Result<&Run> {
        self.0
            .get(&kind)
            .with_context(|| format!("the results file has no {kind:?} run"))
    }

    fn value(&self, kind: Kind, name: &str) -> Result<&Value> {
        let runs = self.0.iter().filter(|(other, _)| other.shares_values(kind));
        runs.flat_map(|(_, run)| &run.values)
            .find(|value| value.name == name)
            .with_context(|| format!("the recorded {kind:?} run has no value {name:?}"))
    }
}

/// Records a run in the file of `--results`, if there is one, replacing the earlier run of its kind.
pub(crate) fn record(
    args: &Args,
    host: String,
    servers: Vec<String>,
    values: Vec<Value>,
) -> Result<()> {
    let Some(path) = &args.results else {
        return Ok(());
    };

    let date = Command::new("date")
        .args(["-u", "+%F"])
        .output()
        .context("failed to run date")?;
    ensure!(date.status.success(), "date failed: {}", date.status);
    let run = Run {
        command: portable_command(std::env::args().skip(1)),
        date: String::from_utf8_lossy(&date.stdout).trim().to_owned(),
        host,
        servers,
        values,
    };

    let mut runs = if path.exists() {
        Runs::read(path)?
    } else {
        Runs::default()
    };
    runs.insert(Kind::of(args)?, run);
    write(path, &(serde_json::to_string_pretty(&runs)? + "\n"))
}

/// Returns all metrics of the workloads that ran on both etcd and kvorum.
pub(crate) fn workload_values(series: &[Series]) -> Vec<Value> {
    let mut values = Vec::new();
    for Series { row, cells } in series {
        let [etcd, kvorum] = &cells[..] else { continue };
        let [etcd, kvorum] = [etcd, kvorum].map(|cells| {
            let summary = Summary::of(cells);
            let cost = summary.server.unwrap_or_default();
            [
                summary.per_second,
                summary.p50_us / 1e3,
                summary.p99_us / 1e3,
                summary.p999_us / 1e3,
                cost.cpu_us,
                cost.written_bytes,
                cost.resident_mib,
            ]
        });

        let via = match row.via {
            TargetMembers::Alone | TargetMembers::Leader => "",
            TargetMembers::All => ", all members",
        };
        for (at, metric) in WORKLOAD_METRICS.iter().enumerate() {
            let name = format!("{} {}{via}: {metric}", row.workload, row.clients);
            let better = match at {
                0 => Better::Higher,
                _ => Better::Lower,
            };
            values.push(Value::new(&name, better, Some(etcd[at]), None, kvorum[at]));
        }
    }

    values
}

/// Returns the command that repeats a run on any host.
fn portable_command(mut arguments: impl Iterator<Item = String>) -> String {
    let mut words = vec!["cargo xtask bench".to_owned()];
    while let Some(word) = arguments.next() {
        match word.split_once('=') {
            Some((flag, _)) if PATH_FLAGS.contains(&flag) => {}
            None if PATH_FLAGS.contains(&word.as_str()) => drop(arguments.next()),
            _ => words.push(word),
        }
    }
    words.join(" ")
}

/// Formats a value, without decimals for counts and without rounding a small value to zero.
fn number(value: f64) -> String {
    match value {
        _ if value < 1000.0 && value.fract() == 0.0 => value.to_string(),
        _ if value < 0.01 => format!("{value:.4}"),
        _ => format_number(value),
    }
}

fn read(path: &Path) -> Result<String> {
    fs::read_to_string(path).with_context(|| format!("failed to read {}", path.display()))
}

/// Writes a file, with its path in the error.
pub(crate) fn write(path: &Path, text: &str) -> Result<()> {
    fs::write(path, text).with_context(|| format!("failed to write {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recorded_command_has_no_paths() {
        let line = "--etcd /a --tls --kvorum=/b --rounds=2 --results c --only put";
        assert_eq!(
            portable_command(line.split(' ').map(str::to_owned)),
            "cargo xtask bench --tls --rounds=2 --only put"
        );
    }
}
