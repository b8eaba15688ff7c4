//! The sweep's table, worst row first.

use std::{cmp::Reverse, fmt};

use anyhow::{Result, ensure};

use super::{
    inputs::scaled,
    meter::Sample,
    row::{Group, Row},
};
use crate::{
    recorded::{SWEEP_METRICS, Value},
    report::{Table, format_number},
    server::ServerKind,
    summary::{Better, Ratio},
};

/// kvorum should take at most this share of etcd's time.
const GOAL: f64 = 0.5;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Size {
    Usual,
    Large,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Outcome {
    Measured(Sample),
    /// This version of kvorum lacks the feature.
    Absent,
    Failed,
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Measured(sample) => write!(f, "{} ms", format_number(sample.ms)),
            Self::Absent => f.write_str("absent"),
            Self::Failed => f.write_str("FAILED"),
        }
    }
}

pub(super) struct Measurement {
    pub(super) group: &'static Group,
    pub(super) row: &'static Row,
    pub(super) server: ServerKind,
    pub(super) size: Size,
    pub(super) outcome: Outcome,
}

/// The values of [`SWEEP_METRICS`] on one server, or the reason why there are none.
type Column = Result<[Option<f64>; 5], Outcome>;

struct Line {
    name: String,
    /// `None` if the row did not run on that server.
    etcd: Option<Column>,
    kvorum: Option<Column>,
}

impl Line {
    /// Returns etcd's and kvorum's value of a metric. Growth is not compared, because a lower fixed cost raises it.
    fn values(&self, metric: usize) -> (Option<f64>, Option<f64>) {
        let value = |column: Option<Column>| column?.ok()?[metric];
        let is_compared = SWEEP_METRICS[metric] != "Growth";
        (value(self.etcd).filter(|_| is_compared), value(self.kvorum))
    }

    fn time_ratio(&self) -> Option<Ratio> {
        let (etcd, kvorum) = self.values(0);
        Some(Ratio::new(etcd?, kvorum?, Better::Lower))
    }

    fn has_failed(&self) -> bool {
        [self.etcd, self.kvorum]
            .iter()
            .any(|column| matches!(column, Some(Err(Outcome::Failed))))
    }

    /// Failed rows are the worst, then those that miss the goal by the most, and then the slowest.
    fn badness(&self) -> (bool, u64, u64) {
        let ratio = self.time_ratio().and_then(|ratio| ratio.value);
        let missed = ratio.filter(|ratio| *ratio > GOAL);
        let thousandths = |value: Option<f64>| (value.unwrap_or_default() * 1e3) as u64;
        (
            self.has_failed(),
            thousandths(missed),
            thousandths(self.values(0).1),
        )
    }

    fn cell(&self, metric: usize) -> String {
        let text = |column: Option<Column>, value: Option<f64>| match column {
            Some(Err(outcome)) if metric == 0 => Some(outcome.to_string()),
            _ => value.map(format_number),
        };

        let (etcd, kvorum) = self.values(metric);
        let kvorum = text(self.kvorum, kvorum).unwrap_or_else(|| "-".to_owned());
        match text(self.etcd, etcd) {
            Some(etcd) => format!("{kvorum} ({etcd})"),
            None => kvorum,
        }
    }
}

pub(crate) struct Results(Vec<Line>);

impl Results {
    pub(super) fn new(measurements: &[Measurement], keys: u64) -> Self {
        let name_of = |measurement: &Measurement| measurement.group.row_name(measurement.row, keys);
        let mut lines: Vec<Line> = Vec::new();

        for measurement in measurements {
            let name = name_of(measurement);
            if lines.iter().any(|line| line.name == name) {
                continue;
            }

            let samples = |server| {
                let outcome = |size| {
                    let mut all = measurements.iter();
                    let found = all.find(|other| {
                        (other.server, other.size) == (server, size) && name_of(other) == name
                    });
                    found.map(|found| found.outcome)
                };
                Some(match (outcome(Size::Usual)?, outcome(Size::Large)?) {
                    (Outcome::Measured(usual), Outcome::Measured(large)) => Ok((usual, large)),
                    (Outcome::Measured(_), other) | (other, _) => Err(other),
                })
            };
            let line = |name: String, values: &dyn Fn(Sample, Sample) -> [Option<f64>; 5]| {
                let column =
                    |server| Some(samples(server)?.map(|(usual, large)| values(usual, large)));
                Line {
                    name,
                    etcd: column(ServerKind::Etcd),
                    kvorum: column(ServerKind::Kvorum),
                }
            };

            lines.push(line(name.clone(), &totals));
            let Row { unit, count, .. } = *measurement.row;
            let added = scaled(count, keys) - scaled(count, keys / 10);
            if let Some(unit) = unit.filter(|_| added > 0) {
                let values = |usual, large| increments(usual, large, added);
                lines.push(line(format!("{name}, per additional {unit}"), &values));
            }
        }

        lines.sort_by_key(|line| Reverse(line.badness()));
        Self(lines)
    }

    pub(crate) fn table(&self) -> Table {
        let header = [&["Feature", "Ratio"], &SWEEP_METRICS[..]].concat();
        let mut lines = vec![header.into_iter().map(str::to_owned).collect()];
        for line in &self.0 {
            let ratio = line
                .time_ratio()
                .map_or_else(|| "-".to_owned(), |ratio| ratio.to_string());
            let mut cells = vec![line.name.clone(), ratio];
            cells.extend((0..SWEEP_METRICS.len()).map(|metric| line.cell(metric)));
            lines.push(cells);
        }

        Table { lines }
    }

    /// Returns the values for the results file.
    pub(crate) fn values(&self) -> Vec<Value> {
        let mut values = Vec::new();
        for line in &self.0 {
            for (index, metric) in SWEEP_METRICS.iter().enumerate() {
                let (etcd, kvorum) = line.values(index);
                let name = format!("{}: {metric}", line.name);
                values.extend(
                    kvorum.map(|kvorum| Value::new(&name, Better::Lower, etcd, None, kvorum)),
                );
            }
        }

        values
    }

    pub(crate) fn ensure_complete(&self) -> Result<()> {
        let failed = self.0.iter().filter(|line| line.has_failed()).count();
        ensure!(
            failed == 0,
            "{failed} rows failed; the errors are listed above the table\n\
             Repeat them with --rows, and add --keep to keep the servers' logs."
        );
        Ok(())
    }
}

fn totals(usual: Sample, large: Sample) -> [Option<f64>; 5] {
    [
        Some(large.ms),
        Some(large.cpu_ms),
        large.command_mib,
        Some(large.server_mib),
        Some(large.ms / usual.ms),
    ]
}

/// Returns the cost of each of the things that the large size adds.
fn increments(usual: Sample, large: Sample, added: u64) -> [Option<f64>; 5] {
    let each = |difference: f64| Some(difference / added as f64);
    [
        each(large.ms - usual.ms),
        each(large.cpu_ms - usual.cpu_ms),
        None,
        None,
        None,
    ]
}

#[cfg(test)]
mod tests {
    use super::{
        super::{inputs::FULL_SIZE, row::own, testbed::Setup},
        *,
    };

    const GROUP: &Group = &Group {
        name: "g",
        setup: Setup::Compared,
        rows: &[
            own("slow, {} files", "").of(100).per("file"),
            own("lost", ""),
            own("new", ""),
            own("broken", ""),
        ],
    };

    #[test]
    fn lists_worst_first_and_never_times_a_failure() {
        let took = |ms| {
            Outcome::Measured(Sample {
                ms,
                ..Sample::default()
            })
        };
        let outcomes = [
            (0, ServerKind::Kvorum, [took(100.0), took(1000.0)]),
            (1, ServerKind::Etcd, [took(1.0), took(2.0)]),
            (1, ServerKind::Kvorum, [took(1.0), took(3.0)]),
            (2, ServerKind::Etcd, [Outcome::Absent; 2]),
            (2, ServerKind::Kvorum, [took(1.0), took(1.0)]),
            (3, ServerKind::Kvorum, [Outcome::Failed, took(5.0)]),
        ];
        let mut measurements = Vec::new();
        for (row, server, both) in outcomes {
            for (size, outcome) in [Size::Usual, Size::Large].into_iter().zip(both) {
                let row = &GROUP.rows[row];
                measurements.push(Measurement {
                    group: GROUP,
                    row,
                    server,
                    size,
                    outcome,
                });
            }
        }

        let results = Results::new(&measurements, FULL_SIZE);
        let table = results.table();
        let lines = table.lines[1..]
            .iter()
            .map(|line| format!("{}|{}|{}", line[0], line[2], line[6]));
        let expected = [
            "g: broken|FAILED|-",
            "g: lost|3.00 (2.00)|3.00",
            "g: slow, 100 files|1000|10.0",
            "g: slow, 100 files, per additional file|10.0|-",
            "g: new|1.00 (absent)|1.00",
        ];
        assert_eq!(Vec::from_iter(lines), expected);
        assert!(results.ensure_complete().is_err());
    }
}
