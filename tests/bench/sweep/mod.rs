//! `--sweep`: times every feature through every interface, at two sizes, beside etcd's counterpart.
//!
//! `groups` lists the rows; add a feature there. Each group runs on fresh servers, one server and one size at a time.

mod calls;
mod console;
mod files;
mod groups;
mod inputs;
mod meter;
mod results;
mod row;
mod testbed;

use std::{
    path,
    sync::{Mutex, PoisonError},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Result, anyhow, ensure};

use self::{
    groups::GROUPS,
    inputs::{FULL_SIZE, Inputs},
    meter::Sample,
    results::{Measurement, Outcome, Results, Size},
    row::{Group, Row},
    testbed::{Setup, Testbed},
};
use crate::{args::Args, server::ServerBinary, side_by_side::WorkDir};

/// A row that changes nothing is repeated until it has taken this long, and its median counts.
const REPEAT_FOR: Duration = Duration::from_millis(150);
const RUNS_MAX: usize = 3;

/// The selected rows of one group, on one server and at one size.
struct Job<'a> {
    args: &'a Args,
    group: &'static Group,
    binary: &'a ServerBinary,
    size: Size,
    inputs: &'a Inputs,
    dir: path::PathBuf,
}

pub(crate) fn run(args: &Args, binaries: &[ServerBinary]) -> Result<Results> {
    let work_dir = WorkDir::new(args)?;
    let root = path::absolute(&work_dir.path)?;
    let sizes = [
        (Size::Usual, key_count(args) / 10),
        (Size::Large, key_count(args)),
    ];
    let sizes = sizes.map(|(size, keys)| (size, Inputs::generate(keys, args.seed)));

    let mut jobs = Vec::new();
    for group in GROUPS {
        for (size, inputs) in &sizes {
            jobs.extend(binaries.iter().map(|binary| Job {
                args,
                group,
                binary,
                size: *size,
                inputs,
                dir: root.join(format!("{}-{}-{}", group.name, inputs.keys(), binary.kind)),
            }));
        }
    }
    jobs.retain(|job| !job.rows().is_empty());
    ensure!(!jobs.is_empty(), "no row matches --rows");

    // Change files accumulate slowly and without load, so those servers are set up while the others are measured.
    let (slow, quick): (Vec<_>, Vec<_>) = jobs
        .iter()
        .partition(|job| job.group.setup == Setup::ChangeFiles);
    let turn = &Mutex::new(());
    let take_turn = || turn.lock().unwrap_or_else(PoisonError::into_inner);

    thread::scope(|scope| {
        let first_turn = take_turn();
        let spawn = |job| {
            scope.spawn(move || {
                let testbed = Job::set_up(job);
                let _turn = take_turn();
                Job::measure(job, testbed)
            })
        };
        let threads: Vec<_> = slow.into_iter().map(spawn).collect();

        let mut measurements = Vec::new();
        for job in quick {
            measurements.extend(job.measure(job.set_up()));
        }
        drop(first_turn);

        for thread in threads {
            let joined = thread.join();
            measurements.extend(joined.map_err(|_| anyhow!("a benchmark thread panicked"))?);
        }
        Ok(Results::new(&measurements, key_count(args)))
    })
}

/// Returns the lines above the table that describe the run.
pub(crate) fn legend(args: &Args) -> [String; 2] {
    let keys = key_count(args);
    [
        format!(
            "Stores of {keys} keys. Growth is the time divided by that at a tenth of each number"
        ),
        "In parentheses: the first server, if it has a counterpart. The ratio is that of the times"
            .to_owned(),
    ]
}

fn key_count(args: &Args) -> u64 {
    args.keys.unwrap_or(FULL_SIZE)
}

impl Job<'_> {
    fn is_selected(&self, row: &Row) -> bool {
        let name = self.group.row_name(row, key_count(self.args));
        let mut texts = self.args.rows.iter();
        !row.is_step() && (texts.len() == 0 || texts.any(|text| name.contains(text)))
    }

    /// Returns the selected rows that apply to this server, and the earlier ones whose writes they may need.
    fn rows(&self) -> Vec<&'static Row> {
        let has_counterpart = |row: &Row| self.group.setup.is_compared() && row.has_counterpart();
        let rows = self.group.rows.iter();
        let mut rows: Vec<_> = rows
            .filter(|row| self.binary.is_kvorum() || has_counterpart(row))
            .collect();

        let last = rows.iter().rposition(|row| self.is_selected(row));
        rows.truncate(last.map_or(0, |last| last + 1));
        rows.retain(|row| row.writes || self.is_selected(row));
        rows
    }

    fn set_up(&self) -> Result<Testbed> {
        Testbed::start(
            self.group.setup,
            self.binary,
            &self.dir,
            self.inputs.clone(),
            self.args.keep,
        )
    }

    fn measure(&self, mut testbed: Result<Testbed>) -> Vec<Measurement> {
        let mut measurements = Vec::new();
        for row in self.rows() {
            let result = match &mut testbed {
                _ if !row.exists_in(self.binary) => Ok(Outcome::Absent),
                Ok(testbed) => median(row, testbed).map(Outcome::Measured),
                Err(error) => Err(anyhow!("an earlier step failed: {error:#}")),
            };

            let name = self.group.row_name(row, self.inputs.keys());
            let server = self.binary.kind;
            let outcome = match result {
                Ok(outcome) => outcome,
                Err(error) => {
                    eprintln!("{server}, {name}: {error:#}");
                    // The later rows would measure something else than they say.
                    if row.writes && testbed.is_ok() {
                        testbed = Err(anyhow!(name.clone()));
                    }
                    Outcome::Failed
                }
            };

            if self.is_selected(row) {
                eprintln!("{server}, {name}: {outcome}");
                measurements.push(Measurement {
                    group: self.group,
                    row,
                    server,
                    size: self.size,
                    outcome,
                });
            }
        }

        measurements
    }
}

fn median(row: &Row, testbed: &mut Testbed) -> Result<Sample> {
    let start = Instant::now();
    let mut samples = vec![row.run(testbed)?];
    if row.writes {
        testbed.settle();
    }

    while !row.writes && samples.len() < RUNS_MAX && start.elapsed() < REPEAT_FOR {
        samples.push(row.run(testbed)?);
    }
    samples.sort_by(|one, other| one.ms.total_cmp(&other.ms));
    Ok(samples[samples.len() / 2])
}
