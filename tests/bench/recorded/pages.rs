//! Generates the charts, and the parts of the pages between `<!-- generated: NAME -->` and `<!-- end -->`.
//!
//! Together, the manual's performance page and the benchmarks' README show every recorded value. The selections are
//! fixed here, and do not depend on which server wins.

use std::cmp::Reverse;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail};

use super::{
    Kind::{self, Edge, Everyday, Footprint, OneMember, Scale, ThreeMembers, Tls},
    Run, Runs, SWEEP_METRICS, Value, WORKLOAD_METRICS, chart, number, read, write,
};
use crate::summary::Ratio;

const RESULTS: &str = "tests/bench/results.json";
const PAGES: [&str; 3] = [
    "README.md",
    "assets/manual/performance.md",
    "tests/bench/README.md",
];
const START: &str = "<!-- generated: ";
const END: &str = "<!-- end -->";

/// A recorded value, by run and name.
type Key = (Kind, &'static str);
/// Recorded values with their labels.
type Selection = &'static [(&'static str, Key)];

const FLASH: Key = (Edge, "Edge load: written to the block device, GB/day");
const KUBERNETES: Key = (
    Edge,
    "Idle Kubernetes control plane (simulated): written per member, MB/min",
);
const FAILOVER: Key = (Edge, "Failover after `kill -9`: longest of 5, s");
const ELECTIONS: Key = (Edge, "Disk stalls: elections (term changes)");

const DEFAULT_SETUP: &str = "3 members, mutual TLS, 256 clients";

/// The README's rows, each with its label and its setup. The default setup comes first. The last row is the loss that is
/// most likely to affect a deployment.
#[rustfmt::skip]
const README: &[(&str, &str, Key)] = &[
    ("Writes per second", DEFAULT_SETUP, (Everyday, "Default setup, 256 clients: puts/s")),
    ("Server CPU time per write, µs", DEFAULT_SETUP, (Everyday, "Default setup, 256 clients: server CPU time per put, µs")),
    ("Write latency (p99), ms", DEFAULT_SETUP, (Everyday, "Default setup, 256 clients: put latency (p99), ms")),
    ("Failover after the leader's process crashes, s", "3 members, no TLS, longest of 5 crashes", (Everyday, FAILOVER.1)),
    ("Written to disk per day, GB", "1 member, no TLS, 7 writes per second, full history, backups", FLASH),
    ("Memory, MiB", "1 member, no TLS, one million keys", (Footprint, "RSS after load, MiB")),
    ("Anonymous memory, MiB", "1 member, no TLS, 7 writes per second, full history, backups", (Edge, "Edge load: anonymous memory at the end, MiB")),
];

#[rustfmt::skip]
const THROUGHPUT: Selection = &[
    ("Put", (OneMember, "put 256: per second")),
    ("Linearizable get", (OneMember, "get 256: per second")),
    ("Range of 100 keys", (OneMember, "range100 256: per second")),
    ("Transaction", (OneMember, "txn 256: per second")),
    ("Watch event", (OneMember, "watch 256: per second")),
    ("Lease keep-alive", (OneMember, "lease 256: per second")),
];

#[rustfmt::skip]
const MEMORY: Selection = &[
    ("Empty, after startup (resident)", (Footprint, "RSS when empty, MiB")),
    ("7 puts per second, full history (anonymous)", (Edge, "Edge load: anonymous memory at the end, MiB")),
    ("256 writers on 100,000 keys (resident)", (OneMember, "put 256: RSS, MiB")),
    ("One million keys, after loading (resident)", (Footprint, "RSS after load, MiB")),
];

const SMALL_HARDWARE: Selection = &[
    ("Written at 7 puts per second, GB per day", FLASH),
    (
        "Written by idle Kubernetes (simulated), MB per minute",
        KUBERNETES,
    ),
    ("Failover (longest of 5), seconds", FAILOVER),
    ("Elections during disk stalls", ELECTIONS),
];

/// File name, title and content of each chart.
#[rustfmt::skip]
const CHARTS: [(&str, &str, Selection); 3] = [
    ("throughput", "Operations per second, 256 clients (higher is better)", THROUGHPUT),
    ("memory", "Memory of one member, MiB (lower is better)", MEMORY),
    ("flash-and-failover", "Flash writes and failover (lower is better)", SMALL_HARDWARE),
];

/// Updates the generated files of the repository at `root`.
pub(crate) fn render(root: &Path) -> Result<()> {
    for (path, text) in generate(root)? {
        if read(&path).ok().as_ref() != Some(&text) {
            write(&path, &text)?;
            eprintln!("updated {}", path.display());
        }
    }
    Ok(())
}

/// Returns the path and the expected content of each generated file.
fn generate(root: &Path) -> Result<Vec<(PathBuf, String)>> {
    let runs = Runs::read(&root.join(RESULTS))?;
    let mut files = Vec::new();

    for (name, title, selection) in CHARTS {
        let path = root.join(format!("assets/manual/images/{name}.svg"));
        files.push((path, chart::bars(title, &select(&runs, selection)?)));
    }

    for page in PAGES {
        let path = root.join(page);
        let text = fill(&read(&path)?, &runs).with_context(|| format!("failed to fill {page}"))?;
        files.push((path, text));
    }

    Ok(files)
}

/// Replaces the generated blocks of a page.
fn fill(page: &str, runs: &Runs) -> Result<String> {
    let mut parts = page.split(START);
    let mut text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (name, rest) = part.split_once(" -->").context("unterminated marker")?;
        let (_, after) = rest.split_once(END).context("missing end marker")?;
        text += &format!("{START}{name} -->\n\n{}\n{END}{after}", block(name, runs)?);
    }
    Ok(text)
}

fn block(name: &str, runs: &Runs) -> Result<String> {
    let all_values = |kind: Kind| -> Result<String> {
        let values = runs.run(kind)?.values.iter();
        let rows: Vec<_> = values.map(|value| (value.name.as_str(), value)).collect();
        Ok(comparison(&rows))
    };

    match name {
        "summary" => summary(runs),
        "workloads" => workloads(runs),
        "footprint" => all_values(Footprint),
        "cost" => all_values(Kind::Cost),
        "bulk" => all_values(Kind::Bulk),
        "edge" => all_values(Edge),
        "edge-load" => all_values(Kind::EdgeLoad),
        "file-systems" => all_values(Kind::FileSystems),
        "everyday" => all_values(Everyday),
        "scale" => {
            let values = runs.run(Scale)?.values.iter();
            let rows = values.map(|value| vec![value.name.clone(), number(value.kvorum)]);
            Ok(table(&["Metric", "kvorum"], rows))
        }
        "sweep" => Ok(sweep(runs.run(Kind::Sweep)?)),
        "commands" => Ok(commands(runs)),
        _ => bail!("unknown block {name:?}"),
    }
}

fn select(runs: &Runs, selection: Selection) -> Result<Vec<(&'static str, &Value)>> {
    let find = |&(label, (kind, name)): &(&'static str, Key)| Ok((label, runs.value(kind, name)?));
    selection.iter().map(find).collect()
}

fn summary(runs: &Runs) -> Result<String> {
    let mut text = String::from("|Metric|Setup|etcd|Tuned etcd|kvorum|\n|---|---|--:|--:|--:|\n");
    let mut legend = "";
    for &(label, setup, (kind, name)) in README {
        let value = runs.value(kind, name)?;
        if value.is_lost() {
            legend = "† kvorum is worse than etcd here.\n";
        }

        let etcd = optional(value.etcd);
        let tuned_etcd = optional(value.tuned_etcd);
        let kvorum = marked(value, number(value.kvorum));
        text += &format!("|{label}|{setup}|{etcd}|{tuned_etcd}|{kvorum}|\n");
    }

    // The text names one version of each server, so it counts only their runs.
    let cost = runs.run(Kind::Cost)?;
    let same_servers = runs.0.values().filter(|run| run.servers == cost.servers);
    let values = same_servers.flat_map(|run| &run.values);
    let compared: Vec<_> = values.filter(|value| value.etcd.is_some()).collect();
    Ok(format!(
        "{text}\n{legend}kvorum is worse than etcd in {} of the {} values that were compared.\n{}.\n",
        compared.iter().filter(|value| value.is_lost()).count(),
        compared.len(),
        provenance(cost),
    ))
}

fn provenance(run: &Run) -> String {
    let servers = run.servers.join(" and ");
    format!("Measured on {} with {servers}, on {}", run.date, run.host)
}

/// Lists the commands under the conditions that they ran in, newest first.
fn commands(runs: &Runs) -> String {
    let mut runs: Vec<_> = runs.0.values().collect();
    runs.sort_by_key(|run| Reverse(provenance(run)));

    let mut text = String::from("```console\n");
    let mut previous = String::new();
    for run in runs {
        let current = provenance(run);
        if current != previous {
            text += &format!("# {current}\n");
        }
        text += &format!("{}\n", run.command);
        previous = current;
    }
    text + "```\n"
}

/// One row per workload: both rates, and the ratio of every metric.
fn workloads(runs: &Runs) -> Result<String> {
    let mut rows = Vec::new();
    for (kind, suffix) in [(OneMember, ""), (Tls, ", TLS"), (ThreeMembers, ", cluster")] {
        for values in runs.run(kind)?.values.chunks(WORKLOAD_METRICS.len()) {
            let rate = &values[0];
            let (workload, _) = rate.name.split_once(": ").context("invalid name")?;
            let mut row = vec![
                format!("{workload}{suffix}"),
                optional(rate.etcd),
                number(rate.kvorum),
            ];
            row.extend(values.iter().map(ratio));
            rows.push(row);
        }
    }

    let header = [
        "Workload", "etcd/s", "kvorum/s", "Rate", "p50", "p99", "p99.9", "CPU", "Written", "RSS",
    ];
    Ok(table(&header, rows))
}

/// One row per feature, with etcd's values in parentheses.
fn sweep(run: &Run) -> String {
    fn feature(value: &Value) -> &str {
        value.name.rsplit_once(": ").map_or("", |parts| parts.0)
    }

    let features = run
        .values
        .chunk_by(|one, next| feature(one) == feature(next));
    let rows = features.map(|values| {
        let cells = SWEEP_METRICS.map(|metric| {
            let Some(value) = values.iter().find(|value| value.name.ends_with(metric)) else {
                return "-".to_owned();
            };
            let etcd = value.etcd.map(|etcd| format!(" ({})", number(etcd)));
            marked(value, number(value.kvorum)) + &etcd.unwrap_or_default()
        });
        [&[feature(&values[0]).to_owned()], &cells[..]].concat()
    });

    let header = [&["Feature"], &SWEEP_METRICS[..]].concat();
    format!("{}.\n\n{}", provenance(run), table(&header, rows))
}

/// Formats kvorum's value divided by etcd's, or their difference if etcd's is zero.
fn ratio(value: &Value) -> String {
    let etcd = value.etcd.unwrap_or_default();
    let text = match Ratio::new(etcd, value.kvorum, value.better).value {
        Some(ratio) => format!("{ratio:.2}"),
        None => format!("+{}", number(value.kvorum)),
    };
    marked(value, text)
}

/// One row per value, with a column for tuned etcd if it was measured.
fn comparison(values: &[(&str, &Value)]) -> String {
    let has_tuned = values.iter().any(|(_, value)| value.tuned_etcd.is_some());
    let mut header = vec!["Metric", "etcd"];
    header.extend(has_tuned.then_some("Tuned etcd"));
    header.push("kvorum");

    let rows = values.iter().map(|(label, value)| {
        let mut row = vec![(*label).to_owned(), optional(value.etcd)];
        row.extend(has_tuned.then(|| optional(value.tuned_etcd)));
        row.push(marked(value, number(value.kvorum)));
        row
    });
    table(&header, rows)
}

fn marked(value: &Value, text: String) -> String {
    if value.is_lost() {
        format!("**{text}**†")
    } else {
        text
    }
}

fn optional(value: Option<f64>) -> String {
    value.map_or_else(|| "-".to_owned(), number)
}

fn table(header: &[&str], rows: impl IntoIterator<Item = Vec<String>>) -> String {
    let rule = "--:|".repeat(header.len() - 1);
    let mut text = format!("|{}|\n|---|{rule}\n", header.join("|"));
    for row in rows {
        text += &format!("|{}|\n", row.join("|"));
    }
    text
}

#[cfg(test)]
mod tests {
    use kvorum_tests::process::repo_path;

    use super::*;
    use crate::summary::Better;

    #[test]
    fn generated_files_are_current() {
        for (path, expected) in generate(&repo_path("")).expect("the results are complete") {
            assert!(
                read(&path).is_ok_and(|text| text == expected),
                "{} is stale; run `cargo xtask bench --render`",
                path.display()
            );
        }
    }

    #[test]
    fn sweep_has_one_row_per_feature() {
        let value = |name, etcd, kvorum| Value::new(name, Better::Lower, etcd, None, kvorum);
        let run = Run {
            command: String::new(),
            date: "2027-01-05".to_owned(),
            host: "2 cores".to_owned(),
            servers: vec!["kvorum 0.6.0".to_owned()],
            values: vec![
                value("ctl: get: Time, ms", Some(3.0), 4.0),
                value("ctl: get: Growth", None, 9.0),
                value("keys: copy: CPU, ms", None, 7.0),
            ],
        };

        let text = sweep(&run);
        assert!(
            text.starts_with("Measured on 2027-01-05 with kvorum 0.6.0"),
            "{text}"
        );
        assert!(
            text.ends_with("|ctl: get|**4**† (3)|-|-|-|9|\n|keys: copy|-|7|-|-|-|\n"),
            "{text}"
        );
    }

    #[test]
    fn marks_every_loss() {
        let value = |better, etcd, tuned, kvorum| Value::new("", better, Some(etcd), tuned, kvorum);
        assert_eq!(ratio(&value(Better::Higher, 10.0, None, 25.0)), "2.50");
        assert_eq!(
            ratio(&value(Better::Higher, 1000.0, None, 999.0)),
            "**1.00**†"
        );
        assert_eq!(ratio(&value(Better::Lower, 0.0, None, 0.5)), "**+0.50**†");

        let behind_tuned = value(Better::Lower, 20.0, Some(4.0), 5.0);
        let table = comparison(&[("bytes", &behind_tuned)]);
        assert!(table.ends_with("|bytes|20|4|**5**†|\n"), "{table}");
    }
}
