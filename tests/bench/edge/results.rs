//! Metrics, goals and the table of the edge scenarios.

use anyhow::{Result, ensure};

use crate::{
    recorded::Value,
    report::{Table, format_number},
    summary::{Better, Ratio},
};

const HEADER: [&str; 8] = [
    "metric",
    "etcd",
    "tuned etcd",
    "kvorum",
    "ratio",
    "ratio to tuned",
    "goal",
    "result",
];

/// A server with its configuration: one column of the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Contender {
    Etcd,
    TunedEtcd,
    Kvorum,
}

impl Contender {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Etcd => "etcd",
            Self::TunedEtcd => "tuned etcd",
            Self::Kvorum => "kvorum",
        }
    }
}

/// The name of a row, with its unit, and kvorum's goal.
#[derive(Debug, PartialEq)]
pub(super) struct Metric(pub(super) &'static str, pub(super) Goal);

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Goal {
    None,
    AtMost(f64),
    RatioAtMost(f64),
    RatioAtLeast(f64),
}

impl Goal {
    fn label(self) -> String {
        match self {
            Self::None => "-".to_owned(),
            Self::AtMost(limit) => format!("≤ {limit}"),
            Self::RatioAtMost(ratio) => format!("≤ {ratio}x"),
            Self::RatioAtLeast(ratio) => format!("≥ {ratio}x"),
        }
    }

    /// Returns `None` if there is no goal, or if a value that it needs is missing.
    fn is_met(self, etcd: Option<f64>, kvorum: Option<f64>) -> Option<bool> {
        match self {
            Self::None => None,
            Self::AtMost(limit) => Some(kvorum? <= limit),
            Self::RatioAtMost(ratio) => Some(kvorum? <= ratio * etcd?),
            Self::RatioAtLeast(ratio) => Some(kvorum? >= ratio * etcd?),
        }
    }
}

/// The result of one scenario on one server.
pub(super) struct Outcome {
    pub(super) metrics: &'static [Metric],
    pub(super) contender: Contender,
    /// One value per metric, or `None` if the scenario failed. The last metrics may not apply to this server.
    pub(super) values: Option<Vec<f64>>,
}

impl Outcome {
    fn value(&self, index: usize) -> Option<f64> {
        self.values.as_ref()?.get(index).copied()
    }
}

/// All outcomes. Those of one scenario are adjacent.
pub(crate) struct Results(pub(super) Vec<Outcome>);

impl Results {
    pub(crate) fn table(&self) -> Table {
        let mut lines = vec![HEADER.map(str::to_owned).into()];
        for outcomes in self.0.chunk_by(|a, b| a.metrics == b.metrics) {
            let metrics = outcomes[0].metrics.iter().enumerate();
            lines.extend(metrics.map(|(index, metric)| line(metric, index, outcomes)));
        }

        Table { lines }
    }

    /// Returns the values for the results file.
    pub(crate) fn values(&self) -> Vec<Value> {
        let mut values = Vec::new();
        for outcomes in self.0.chunk_by(|a, b| a.metrics == b.metrics) {
            for (index, Metric(name, goal)) in outcomes[0].metrics.iter().enumerate() {
                let better = match goal {
                    Goal::RatioAtLeast(_) => Better::Higher,
                    _ => Better::Lower,
                };
                let [etcd, tuned, kvorum] = columns(outcomes).map(|outcome| outcome?.value(index));
                values.extend(kvorum.map(|kvorum| Value::new(name, better, etcd, tuned, kvorum)));
            }
        }

        values
    }

    pub(crate) fn ensure_complete(&self) -> Result<()> {
        let failed = self
            .0
            .iter()
            .filter(|outcome| outcome.values.is_none())
            .count();
        ensure!(
            failed == 0,
            "{failed} of {} runs failed; the errors are listed above the table\n\
             Repeat them with --scenarios, and add --keep to keep the servers' logs.",
            self.0.len()
        );
        Ok(())
    }
}

/// Returns the outcomes of etcd, tuned etcd and kvorum.
fn columns(outcomes: &[Outcome]) -> [Option<&Outcome>; 3] {
    [Contender::Etcd, Contender::TunedEtcd, Contender::Kvorum].map(|contender| {
        outcomes
            .iter()
            .find(|outcome| outcome.contender == contender)
    })
}

fn line(metric: &Metric, index: usize, outcomes: &[Outcome]) -> Vec<String> {
    let Metric(name, goal) = *metric;
    let columns = columns(outcomes);
    let values = columns.map(|outcome| outcome?.value(index));

    let mut line = vec![name.to_owned()];
    line.extend(columns.iter().zip(values).map(|column| match column {
        (_, Some(value)) if value.fract() == 0.0 => value.to_string(),
        (_, Some(value)) => format_number(value),
        (Some(outcome), None) if outcome.values.is_none() => "error".to_owned(),
        (_, None) => "-".to_owned(),
    }));

    let [etcd, tuned, kvorum] = values;
    line.extend([etcd, tuned].map(|etcd| {
        match etcd.zip(kvorum) {
            // The result column judges the row, so the ratio carries no mark.
            Some((etcd, kvorum)) => Ratio {
                lost: false,
                ..Ratio::new(etcd, kvorum, Better::Lower)
            }
            .to_string(),
            None => "-".to_owned(),
        }
    }));

    let result = match (goal.is_met(etcd, kvorum), goal.is_met(tuned, kvorum)) {
        (None, _) => "-",
        (Some(false), _) => "**missed**",
        (Some(true), Some(false)) => "met; **missed** against tuned",
        (Some(true), _) => "met",
    };
    line.extend([goal.label(), result.to_owned()]);
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    const METRICS: &[Metric] = &[
        Metric("bytes", Goal::RatioAtMost(0.25)),
        Metric("rate", Goal::RatioAtLeast(3.0)),
        Metric("elections", Goal::AtMost(1.0)),
    ];

    fn results(values: [Option<[f64; 3]>; 3]) -> Results {
        let contenders = [Contender::Etcd, Contender::TunedEtcd, Contender::Kvorum];
        let outcomes = contenders
            .into_iter()
            .zip(values)
            .map(|(contender, values)| Outcome {
                metrics: METRICS,
                contender,
                values: values.map(Vec::from),
            });
        Results(outcomes.collect())
    }

    #[test]
    fn judges_goals_against_both_configurations() {
        let results = results([
            Some([20.0, 10.0, 0.0]),
            Some([8.0, 10.0, 0.0]),
            Some([4.0, 29.0, 1.0]),
        ]);
        let lines: Vec<_> = results
            .table()
            .lines
            .iter()
            .map(|line| line.join("|"))
            .collect();

        let expected = [
            "bytes|20|8|4|0.20x|0.50x|≤ 0.25x|met; **missed** against tuned",
            "rate|10|10|29|2.90x|2.90x|≥ 3x|**missed**",
            "elections|0|0|1|-|-|≤ 1|met",
        ];
        assert_eq!(lines[1..], expected);
        assert!(results.ensure_complete().is_ok());
    }

    #[test]
    fn failed_run_meets_no_goal() {
        let results = results([Some([1.0; 3]), Some([1.0; 3]), None]);

        assert_eq!(
            results.table().lines[3].join("|"),
            "elections|1|1|error|-|-|≤ 1|-"
        );
        assert!(results.ensure_complete().is_err());
    }
}
