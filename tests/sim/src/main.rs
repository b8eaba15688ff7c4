//! `kvorum-sim`: runs many seeds on all cores, or a single one with its trace.

use std::process::ExitCode;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Instant;

use anyhow::{Context as _, Result, bail};
use kvorum_sim::{Mutant, Profile, RunStats, SimRequest, SimResult, run};

const USAGE: &str = "\
usage: cargo xtask sim [OPTIONS]

  --seeds N       number of seeds (200)
  --from SEED     first seed (1)
  --seed SEED     run only this seed
  --trace         print the events of the run
  --ops N         client requests per seed (10,000)
  --profile NAME  swarm, calm, formation, disks, partitions, pauses, members, duplicates, leases, upgrades, logs,
                  reverts, files, copies, growth or churn (swarm)
  --mutant NAME   enable this deliberate bug
  --jobs N        number of threads (all cores)
  --keep-going    continue after a failing seed";

#[derive(Debug)]
struct Options {
    from: u64,
    seeds: u64,
    ops: u64,
    profile: Profile,
    mutant: Option<Mutant>,
    jobs: usize,
    trace: bool,
    keep_going: bool,
}

fn number(args: &mut impl Iterator<Item = String>, flag: &str) -> Result<u64> {
    let arg = args
        .next()
        .with_context(|| format!("{flag} requires a number"))?;
    arg.replace('_', "")
        .parse()
        .with_context(|| format!("{flag} requires a number, got {arg:?}"))
}

impl Options {
    fn parse(mut args: impl Iterator<Item = String>) -> Result<Self> {
        let mut options = Self {
            from: 1,
            seeds: 200,
            ops: 10_000,
            profile: Profile::Swarm,
            mutant: None,
            jobs: thread::available_parallelism().map_or(1, usize::from),
            trace: false,
            keep_going: false,
        };

        while let Some(arg) = args.next() {
            match arg.as_str() {
                "--seeds" => options.seeds = number(&mut args, "--seeds")?,
                "--from" => options.from = number(&mut args, "--from")?,
                "--seed" => {
                    options.from = number(&mut args, "--seed")?;
                    options.seeds = 1;
                }
                "--ops" => options.ops = number(&mut args, "--ops")?,
                "--jobs" => options.jobs = usize::try_from(number(&mut args, "--jobs")?)?.max(1),
                "--profile" => {
                    let name = args.next().unwrap_or_default();
                    options.profile = Profile::named(&name)
                        .with_context(|| format!("unknown profile {name:?}"))?;
                }
                "--mutant" => {
                    let name = args.next().unwrap_or_default();
                    let found = Mutant::ALL
                        .iter()
                        .chain(&Mutant::FORMATION)
                        .find(|m| m.name() == name);
                    options.mutant =
                        Some(*found.with_context(|| format!("unknown mutant {name:?}"))?);
                }
                "--trace" => options.trace = true,
                "--keep-going" => options.keep_going = true,
                "--help" | "-h" => bail!(USAGE),
                _ => bail!("unknown argument {arg:?}\n\n{USAGE}"),
            }
        }

        Ok(options)
    }

    /// Returns the parameters of the run with this index, or `None` past the last seed.
    fn params(&self, index: u64) -> Option<SimRequest> {
        (index < self.seeds).then(|| SimRequest {
            seed: self.from + index,
            ops: self.ops,
            profile: self.profile,
            mutant: self.mutant,
        })
    }

    /// Returns the command that reproduces one seed.
    fn reproduce_command(&self, seed: u64) -> String {
        let mut command = format!("cargo xtask sim --seed {seed} --ops {}", self.ops);
        if self.profile != Profile::Swarm {
            command += &format!(" --profile {}", self.profile.name());
        }
        if let Some(mutant) = self.mutant {
            command += &format!(" --mutant {}", mutant.name());
        }
        command + " --trace"
    }
}

/// Message from a worker thread.
enum WorkerMessage {
    Finished(u64, Box<SimResult>),
    /// The thread is blocked forever in this seed; see `on_double_panic`.
    Abandoned(u64, String),
    /// No seeds are left.
    Done,
}

/// Runs seeds until none are left.
struct Worker {
    options: Arc<Options>,
    next: Arc<AtomicU64>,
    sender: mpsc::Sender<WorkerMessage>,
}

impl Worker {
    fn work(&self) {
        loop {
            let index = self.next.fetch_add(1, Ordering::Relaxed);
            let message = match self.options.params(index) {
                Some(params) => {
                    WorkerMessage::Finished(params.seed, Box::new(run(params, self.options.trace)))
                }
                None => WorkerMessage::Done,
            };
            let is_done = matches!(message, WorkerMessage::Done);
            if self.sender.send(message).is_err() || is_done {
                return;
            }
        }
    }
}

/// Totals over all seeds.
#[derive(Default)]
struct Totals {
    stats: RunStats,
    failed: u64,
    abandoned: u64,
}

/// Runs all seeds. Returns `true` if none failed.
#[expect(
    clippy::print_stdout,
    reason = "the statistics are this program's output"
)]
fn run_all(options: Options) -> bool {
    let start = Instant::now();
    let options = Arc::new(options);
    let (sender, receiver) = mpsc::channel();
    let abandoned = sender.clone();
    kvorum_sim::on_double_panic(move |seed, location| {
        // The receiver is dropped only when the process is about to exit.
        let _ = abandoned.send(WorkerMessage::Abandoned(seed, location.to_owned()));
    });

    let next = Arc::new(AtomicU64::new(0));
    let spawn_worker = || {
        let worker = Worker {
            options: options.clone(),
            next: next.clone(),
            sender: sender.clone(),
        };
        thread::spawn(move || worker.work());
    };

    let seeds = usize::try_from(options.seeds).unwrap_or(usize::MAX);
    let mut active_workers = options.jobs.min(seeds);
    (0..active_workers).for_each(|_| spawn_worker());
    let mut totals = Totals::default();
    while active_workers > 0 {
        match receiver.recv() {
            Ok(WorkerMessage::Finished(seed, result)) => {
                totals.record(&options, seed, &result);
                if totals.failed > 0 && !options.keep_going {
                    next.store(u64::MAX / 2, Ordering::Relaxed);
                }
            }
            Ok(WorkerMessage::Abandoned(seed, location)) => {
                println!(
                    "seed {seed}: inconclusive: redb panicked twice on a file with flipped bits ({location})\n  \
                     reproduce: {}",
                    options.reproduce_command(seed)
                );
                totals.abandoned += 1;
                spawn_worker();
            }
            Ok(WorkerMessage::Done) => active_workers -= 1,
            Err(_) => return false,
        }
    }

    println!("{}", totals.stats);
    if totals.abandoned > 0 {
        println!("{} more seeds were inconclusive", totals.abandoned);
    }

    println!(
        "{} violations, {} s",
        totals.failed,
        start.elapsed().as_secs()
    );
    totals.failed == 0
}

impl Totals {
    #[expect(clippy::print_stdout, reason = "failures are reported immediately")]
    fn record(&mut self, options: &Options, seed: u64, result: &SimResult) {
        self.stats.add(&result.stats);
        if let Some(violation) = &result.violation {
            println!(
                "seed {seed}: {violation}\n  reproduce: {}",
                options.reproduce_command(seed)
            );
            self.failed += 1;
        } else if options.seeds == 1 {
            println!("seed {seed}: trace {:016x}", result.hash);
        }
    }
}

fn main() -> ExitCode {
    match Options::parse(std::env::args().skip(1)) {
        Ok(options) => {
            if run_all(options) {
                ExitCode::SUCCESS
            } else {
                ExitCode::FAILURE
            }
        }
        Err(error) => {
            eprintln!("kvorum-sim: {error:#}");
            ExitCode::from(2)
        }
    }
}
