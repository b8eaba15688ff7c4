//! The command line, and the loop over rounds, episodes and actions.

use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use clap::builder::PossibleValuesParser;
use clap::{Parser, ValueEnum};
use kvorum_tests::cli::{output, succeeded};
use kvorum_tests::process::repo_path;

use crate::actions::{ACTIONS, Action, SABOTAGE};
use crate::invariant::{Invariant, Outcome};
use crate::model::{HostId, Role};
use crate::site::RoundHosts;
use crate::summary::Summary;
use crate::{checks, files, operator, statements};

/// A round starts no episode after this time, because the history check reads all revisions each time.
const ROUND_MAX: Duration = Duration::from_secs(90);
const DEFAULT_DURATION_S: u64 = 120;
const ACTIONS_PER_EPISODE_MAX: u64 = 3;

/// Injects faults into real clusters under load, and checks their history, progress and status. Needs root.
#[derive(Debug, Parser)]
#[command(bin_name = "cargo xtask chaos")]
pub struct Options {
    /// The kvorum to test; `cargo xtask chaos` builds the development binary by default
    #[arg(long, value_name = "FILE")]
    binary: PathBuf,
    /// Approximate duration; each shape gets at least one episode, and each scenario one run [default: 120, or one pass with --statements]
    #[arg(long, value_name = "SECONDS")]
    duration: Option<u64>,
    /// Seed of the first round or pass; each further one adds one [default: the time]
    #[arg(long)]
    seed: Option<u64>,
    /// Members of the clusters [default: each shape in turn]
    #[arg(long)]
    shape: Option<Shape>,
    /// Enable authentication
    #[arg(long)]
    auth: bool,
    /// Form every cluster from a list of hosts, instead of every third
    #[arg(long)]
    listed: bool,
    /// Perform only these actions
    #[arg(long, value_delimiter = ',', value_parser = PossibleValuesParser::new(ACTIONS.iter().map(|action| action.name)))]
    actions: Vec<String>,
    /// Continue with the next round after a violation
    #[arg(long)]
    keep_going: bool,
    /// Instead of a run, verify that the checks detect sabotage
    #[arg(long)]
    self_test: bool,
    /// Instead of random faults, run scenarios that check what kvorum says about a site, and report all findings
    #[arg(long, conflicts_with_all = ["shape", "auth", "listed", "actions", "self_test"])]
    statements: bool,
    /// With --statements, run only these scenarios
    #[arg(long, value_delimiter = ',', value_parser = PossibleValuesParser::new(statements::scenario_names()))]
    scenarios: Vec<String>,
    /// With --statements, the number of sites that run side by side
    #[arg(long, value_name = "SITES", default_value_t = 10)]
    parallel: u32,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Shape {
    #[value(name = "1")]
    One,
    #[value(name = "3")]
    Three,
    #[value(name = "5")]
    Five,
    /// Two servers and an arbiter
    Arbiter,
}

impl Shape {
    fn roles(self) -> &'static [Role] {
        match self {
            Self::One => &[Role::Server],
            Self::Three => &[Role::Server; 3],
            Self::Five => &[Role::Server; 5],
            Self::Arbiter => &[Role::Server, Role::Server, Role::Arbiter],
        }
    }
}

/// Runs the tester. The process must have its own mount and network namespaces, and have entered a runtime.
pub fn main(options: &Options) -> ExitCode {
    if options.statements {
        return check_statements(options);
    }

    let failure = if options.self_test {
        (self_test(options) > 0).then_some("a check has missed its sabotage")
    } else {
        let summary = run_rounds(options);
        println!("{summary}");
        summary.failure()
    };

    match failure {
        None => {
            println!("chaos: passed");
            ExitCode::SUCCESS
        }
        Some(reason) => {
            println!("chaos: failed, because {reason}");
            ExitCode::FAILURE
        }
    }
}

fn check_statements(options: &Options) -> ExitCode {
    // faketime leaves files in /dev/shm that are named after process IDs, which repeat in each PID namespace.
    let prepare = "ip link set lo up && mount -t tmpfs none /dev/shm";
    let prepared = succeeded(&output(Command::new("sh").args(["-c", prepare])));
    prepared.expect("failed to prepare the namespaces");

    let seed = options.seed.unwrap_or_else(|| unix_time().as_secs());
    let dir = round_dir(seed).with_extension("statements");
    println!("statements: --seed {seed} (in {})", dir.display());

    let findings = statements::run(&statements::Options {
        binary: options.binary.clone(),
        dir: dir.clone(),
        scenarios: options.scenarios.clone(),
        seed,
        duration: options.duration.map(Duration::from_secs),
        parallel: options.parallel,
    });

    if findings.is_empty() {
        files::remove(&dir);
        println!("statements: passed");
        ExitCode::SUCCESS
    } else {
        println!(
            "\n{}\nstatements: {} findings",
            findings.join("\n"),
            findings.len()
        );
        ExitCode::FAILURE
    }
}

fn run_rounds(options: &Options) -> Summary {
    let shapes = options
        .shape
        .as_ref()
        .map_or(Shape::value_variants(), std::slice::from_ref);
    let mut actions = ACTIONS.to_vec();
    actions.retain(|action| {
        options.actions.is_empty() || options.actions.iter().any(|name| name == action.name)
    });

    let duration = Duration::from_secs(options.duration.unwrap_or(DEFAULT_DURATION_S));
    let end = Instant::now() + duration;
    let round_duration = ROUND_MAX.min(duration / shapes.len() as u32);

    let mut summary = Summary::default();
    let first_seed = options.seed.unwrap_or_else(|| unix_time().as_secs());
    for (rounds, seed) in (1..).zip(first_seed..) {
        let shape = shapes[(seed % shapes.len() as u64) as usize];
        let round_end = end.min(Instant::now() + round_duration);
        let dir = round_dir(seed);

        let found = round(options, &dir, seed, shape, &actions, round_end);
        for violation in &found.violations {
            println!("FAILED: {violation}\nlogs and files: {}", dir.display());
        }
        if found.violations.is_empty() {
            files::remove(&dir);
        }
        summary.add(found);

        let is_complete = Instant::now() >= end && rounds >= shapes.len();
        if is_complete || (!summary.violations.is_empty() && !options.keep_going) {
            break;
        }
    }

    summary
}

/// Returns the number of sabotages that no check, or the wrong one, has detected.
fn self_test(options: &Options) -> usize {
    let is_missed = |(action, expected): &&(Action, _)| {
        let dir = round_dir(0);
        let summary = round(options, &dir, 0, Shape::One, &[*action], Instant::now());
        files::remove(&dir);

        let found = summary
            .violations
            .first()
            .map(|violation| violation.invariant);
        println!(
            "{}: expected a violation of {expected:?}, found {found:?}",
            action.name
        );
        found != Some(*expected)
    };

    SABOTAGE.iter().filter(is_missed).count()
}

fn unix_time() -> Duration {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default()
}

fn round_dir(seed: u64) -> PathBuf {
    repo_path(format!("target/chaos/{seed}-{}", unix_time().as_millis()))
}

/// Creates a cluster, and runs episodes on it until `end`, but at least one.
fn round(
    options: &Options,
    dir: &Path,
    seed: u64,
    shape: Shape,
    actions: &[Action],
    end: Instant,
) -> Summary {
    let name = shape.to_possible_value().expect("every shape has a name");
    let auth = if options.auth { " --auth" } else { "" };
    let listed = if options.listed { " --listed" } else { "" };
    println!(
        "round: --seed {seed} --shape {}{auth}{listed} (in {})",
        name.get_name(),
        dir.display()
    );

    let site = &mut RoundHosts::new(dir, &options.binary, seed);
    // Three is coprime to the number of shapes, so each shape gets such rounds.
    site.model.is_listed = options.listed || (seed % 3 == 2);

    let mut summary = Summary::default();
    let outcome = operator::create_cluster(site, shape.roles(), options.auth).and_then(|()| {
        loop {
            episode(site, actions, &mut summary)?;
            if site.model.has_timeline_ended || Instant::now() >= end {
                return checks::check_restore(site);
            }
        }
    });
    summary.violations.extend(outcome.err());
    summary
}

/// Runs a check of the status. A wrong status harms no data, so the round continues, and its history is still checked.
///
/// Later checks would wait for the same fault to end, so a round reports only the first.
fn check_accuracy(
    site: &mut RoundHosts,
    summary: &mut Summary,
    check: fn(&mut RoundHosts) -> Outcome,
) -> Outcome {
    if summary.count(&[Invariant::TruthfulStatus]) > 0 {
        return Ok(());
    }

    match check(site) {
        Err(violation) if violation.invariant == Invariant::TruthfulStatus => {
            summary.violations.push(violation);
            Ok(())
        }
        outcome => outcome,
    }
}

fn episode(site: &mut RoundHosts, actions: &[Action], summary: &mut Summary) -> Outcome {
    site.start_load();
    site.pause(Duration::from_millis(500))?;

    for _ in 0..=site.random.u64(..ACTIONS_PER_EPISODE_MAX) {
        let Some((action, host)) = choose(site, actions) else {
            break;
        };
        site.note(&format!("{} m{host}", action.name));
        (action.perform)(site, host)?;

        let pause = Duration::from_millis(site.random.u64(..1500));
        site.pause(pause)?;
        checks::check_progress(site)?;
        check_accuracy(site, summary, checks::check_status)?;
    }

    site.note("end the faults");
    operator::end_faults(site);
    operator::settle(site)?;
    check_accuracy(site, summary, checks::check_status)?;

    if !site.model.has_timeline_ended
        && let Some(stats) = checks::check_history(site)?
    {
        site.note(&stats.to_string());
        summary.histories += 1;
        summary.undecided += usize::from(stats.undecided > 0);
        check_accuracy(site, summary, checks::check_outages)?;
    }
    Ok(())
}

/// Chooses a possible action and its host. The leader depends on timing, so a seed repeats a round only roughly.
fn choose(site: &mut RoundHosts, actions: &[Action]) -> Option<(Action, HostId)> {
    let intact = site.model.intact();
    if intact.is_empty() || site.model.has_timeline_ended {
        return None;
    }

    let possible = actions
        .iter()
        .filter(|action| (action.is_possible)(&site.model));
    let weighted: Vec<Action> = possible
        .flat_map(|action| (0..action.weight).map(|_| *action))
        .collect();
    if weighted.is_empty() {
        return None;
    }

    let any = site.pick(&intact);
    let status = site.status(any).unwrap_or_default();
    let leader = intact
        .iter()
        .find(|host| status["raft"]["leader_name"] == format!("m{host}"));
    Some((
        site.pick(&weighted),
        site.pick(&[any, *leader.unwrap_or(&any)]),
    ))
}
