//! `cargo xtask conformance`: the test suites of Kubernetes and etcd, unmodified, against kvorum.
//!
//! The Go modules in `tests/conformance` pin their versions. Each test runs in a process and in namespaces of its own, so
//! that fixed ports do not collide, and a test that hangs or panics takes no others with it.

mod results;

use std::fs::{self, File};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use anyhow::{Context, Result, ensure};
use clap::{Args, ValueEnum};

use self::results::{ExpectedFailures, Tally};
use crate::install::{self, Tool};
use crate::workspace::{Workspace, create_empty_dir, execute, join, read, stdout};
use crate::{build, chaos};

const EXPECTED_FAILURES: &str = "tests/conformance/expected-failures.txt";
/// Some tests allow 100 ms for two writes, so their files are in memory. Others write beside their sources, so they get a copy.
const NAMESPACE_SETUP: &str = r#"ip link set lo up && mount -t tmpfs none /run && cp -r .. /run/source && cd "/run/source/${PWD##*/}" && "$@""#;

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Suites to run [default: all]
    suites: Vec<Suite>,
    /// Run them on a real etcd instead
    #[arg(long)]
    control: bool,
    /// Test this binary instead of an optimized build
    #[arg(long, conflicts_with = "control")]
    binary: Option<PathBuf>,
    /// Run only the tests whose names match this regular expression
    #[arg(long, value_name = "PATTERN", default_value = ".")]
    only: String,
    /// Also run the tests that tests/conformance/expected-failures.txt lists
    #[arg(long)]
    listed_failures: bool,
    /// Duration of the robustness suite
    #[arg(long, default_value_t = 20)]
    minutes: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Suite {
    /// Kubernetes' storage tests
    Kubernetes,
    /// etcd's robustness traffic and validators, under kills, freezes and partitions
    Robustness,
    /// etcd's tests/e2e and tests/common
    E2e,
    /// The errors that etcd's client sees after ordinary faults, on both servers
    Floor,
}

/// How a suite is built and run.
struct Recipe {
    /// Folder of its Go module in `tests/conformance`.
    module: &'static str,
    packages: &'static [&'static str],
    /// Start of the names of its tests.
    prefix: &'static str,
    concurrency: usize,
    /// Time limit of one test.
    minutes: u32,
}

impl Suite {
    const fn recipe(self, options: &Options) -> Recipe {
        match self {
            Self::Kubernetes => Recipe {
                module: "kubernetes",
                packages: &[
                    "k8s.io/apiserver/pkg/storage/etcd3",
                    "k8s.io/apiserver/pkg/storage/cacher",
                    "k8s.io/apiserver/pkg/storage/cacher/delegator",
                    "k8s.io/apiserver/pkg/storage/storagebackend/factory",
                ],
                prefix: "Test",
                concurrency: 1,
                minutes: 15,
            },
            Self::Robustness => Recipe {
                module: "etcd",
                packages: &["./faults"],
                prefix: "TestRobustness",
                concurrency: 1,
                minutes: options.minutes + 15,
            },
            Self::E2e => Recipe {
                module: "etcd",
                packages: &[
                    "go.etcd.io/etcd/tests/v3/e2e",
                    "go.etcd.io/etcd/tests/v3/common",
                ],
                prefix: "Test",
                concurrency: 4,
                minutes: 8,
            },
            Self::Floor => Recipe {
                module: "etcd",
                packages: &["./faults"],
                prefix: "TestFloor",
                concurrency: 2,
                minutes: 10,
            },
        }
    }
}

pub(crate) fn run(repo: &Workspace, options: &Options) -> Result<()> {
    ensure!(
        chaos::can_run(repo),
        "failed to create namespaces\nRun this command as root."
    );
    install::required(
        repo,
        &[
            install::GO,
            Tool::debian("curl", "curl"),
            Tool::debian("ip", "iproute2"),
            Tool::debian("nft", "nftables"),
        ],
    )?;

    let etcd = install::etcd(repo)?;
    let server = match &options.binary {
        Some(binary) => binary
            .canonicalize()
            .with_context(|| format!("failed to find {}", binary.display()))?,
        None if options.control => etcd.clone(),
        None => build::optimized_server(repo)?,
    };
    let expected = if options.control {
        ExpectedFailures::default()
    } else {
        ExpectedFailures::parse(&fs::read_to_string(repo.path().join(EXPECTED_FAILURES))?)
    };
    let runner = Runner {
        repo,
        options,
        etcd,
        server,
        expected,
    };

    let mut unexpected = 0;
    let suites = if options.suites.is_empty() {
        Suite::value_variants()
    } else {
        &options.suites
    };
    for suite in suites {
        let tally = runner.run_suite(*suite)?;
        eprintln!("{suite:?}: {tally}");
        unexpected += tally.unexpected;
    }

    ensure!(unexpected == 0, "{unexpected} tests failed unexpectedly");
    Ok(())
}

struct Runner<'a> {
    repo: &'a Workspace,
    options: &'a Options,
    etcd: PathBuf,
    server: PathBuf,
    expected: ExpectedFailures,
}

/// A top-level test of a Go package.
struct Test {
    /// Last part of the package's path, which is also the name of its test binary.
    package: &'static str,
    name: String,
    /// Source directory of the package, from which the test finds its fixtures.
    working_dir: PathBuf,
}

impl Runner<'_> {
    fn run_suite(&self, suite: Suite) -> Result<Tally> {
        let side = if self.options.control {
            "etcd"
        } else {
            "kvorum"
        };
        let dir = self
            .repo
            .target(&format!("conformance/{side}/{suite:?}").to_lowercase());
        create_empty_dir(&dir)?;

        let recipe = suite.recipe(self.options);
        let flags = self.prepare_programs(suite, &dir)?;
        let tests = self.build_tests(&recipe, &dir)?;
        ensure!(!tests.is_empty(), "no test of {suite:?} matches --only");
        eprintln!(
            "\n==> {suite:?}: {} tests, with their logs in {}",
            tests.len(),
            dir.display()
        );

        let next = AtomicUsize::new(0);
        let work = || {
            let mut tally = Tally::default();
            while let Some(test) = tests.get(next.fetch_add(1, Ordering::Relaxed)) {
                tally += self.run_test(test, &dir, recipe.minutes, &flags)?;
            }
            anyhow::Ok(tally)
        };
        thread::scope(|scope| {
            let mut tally = Tally::default();
            for worker in Vec::from_iter((0..recipe.concurrency).map(|_| scope.spawn(work))) {
                tally += join(worker)?;
            }
            Ok(tally)
        })
    }

    /// Links the programs into `dir` under etcd's names, and returns the flags that lead a suite to them.
    fn prepare_programs(&self, suite: Suite, dir: &Path) -> Result<Vec<String>> {
        let is_control = self.options.control;
        // etcdutl works on the server's files, so each server brings its own.
        let etcdutl = if is_control {
            &self.etcd.with_file_name("etcdutl")
        } else {
            &self.server
        };
        let link = dir.join("etcd");
        symlink(&self.server, &link)?;
        symlink(etcdutl, dir.join("etcdutl"))?;
        symlink(self.etcd.with_file_name("etcdctl"), dir.join("etcdctl"))?;
        if suite == Suite::Robustness && !is_control {
            execute(&mut self.repo.cargo(&["build", "--bin=kvorum-log-requests"]))?;
        }

        let flag = |name: &str, path: &Path| format!("-{name}={}", path.display());
        Ok(match suite {
            Suite::Kubernetes => Vec::new(),
            Suite::E2e => vec![flag("bin-dir", dir)],
            Suite::Robustness | Suite::Floor => vec![
                flag("server", if is_control { &self.etcd } else { &link }),
                flag("control", &self.etcd),
                flag(
                    "log-reader",
                    &self.repo.artifact("debug/kvorum-log-requests"),
                ),
                format!("-duration={}m", self.options.minutes),
            ],
        })
    }

    fn build_tests(&self, recipe: &Recipe, dir: &Path) -> Result<Vec<Test>> {
        let go = |arguments: &[&str]| {
            let mut go = self.repo.command("go");
            // Kubernetes needs a newer Go than most hosts have.
            go.env("CGO_ENABLED", "0").env("GOTOOLCHAIN", "auto");
            go.args(["-C", &format!("tests/conformance/{}", recipe.module)])
                .args(arguments);
            go
        };

        let mut tests = Vec::new();
        for path in recipe.packages {
            eprintln!("building {path}");
            let package = path.rsplit('/').next().unwrap_or(path);
            let binary = dir.join(package);
            execute(
                go(&["test", "-c", "-vet=off", "-tags=e2e", "-o"])
                    .arg(&binary)
                    .arg(path),
            )?;

            let working_dir = stdout(&mut go(&["list", "-f", "{{.Dir}}", path]))?;
            let names = stdout(Command::new(&binary).args(["-test.list", &self.options.only]))?;
            let names = names.lines().filter(|name| name.starts_with(recipe.prefix));
            tests.extend(names.map(|name| Test {
                package,
                name: name.to_owned(),
                working_dir: working_dir.trim().into(),
            }));
        }
        Ok(tests)
    }

    fn run_test(&self, test: &Test, dir: &Path, minutes: u32, flags: &[String]) -> Result<Tally> {
        let Test { package, name, .. } = test;
        let is_listed = self.expected.lists(package, name);
        if is_listed && !self.options.listed_failures {
            return Ok(Tally::left_out());
        }

        let subtests = self.expected.subtest_pattern(package, name);
        let left_out = subtests.filter(|_| !self.options.listed_failures);
        // Several of the listed tests wait forever for a line in the log.
        let minutes = if is_listed { 1 } else { minutes };

        let log_path = dir.join(format!("{package}.{name}.log"));
        let log = File::create(&log_path)?;
        let status = Command::new("unshare")
            .args(["--net", "--mount", "--pid", "--kill-child", "--mount-proc"])
            .args(["sh", "-c", NAMESPACE_SETUP, "sh"])
            .arg(dir.join(package))
            .args([
                "-test.v",
                &format!("-test.run=^{name}$"),
                &format!("-test.timeout={minutes}m"),
            ])
            .args(
                left_out
                    .iter()
                    .map(|pattern| format!("-test.skip={pattern}")),
            )
            .args(flags)
            .current_dir(&test.working_dir)
            // A proxy or a setting in the user's environment would reach the servers.
            .env_clear()
            .env("PATH", self.repo.search_path())
            .envs([("HOME", "/run"), ("TMPDIR", "/run")])
            .env("STORE_BINARY", dir.join("etcd"))
            .stdout(log.try_clone()?)
            .stderr(log)
            .status()?;

        let output = read(&log_path)?;
        let output = String::from_utf8_lossy(&output);
        if left_out.is_some() {
            // What remains of the test must pass.
            let tally = ExpectedFailures::default().judge(package, name, &output, status.success());
            return Ok(tally.with_subtests_left_out());
        }
        Ok(self
            .expected
            .judge(package, name, &output, status.success()))
    }
}
