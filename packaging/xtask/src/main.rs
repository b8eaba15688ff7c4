//! `cargo xtask`: builds, runs, tests, measures and packages kvorum, with one command each.
//!
//! Each task has a module. `install` installs what a task needs, and `workspace` creates the commands that it runs.

mod build;
mod chaos;
mod conformance;
mod console;
mod dist;
mod fresh;
mod fuzz;
mod install;
mod kernel;
mod kubernetes_schema;
mod lint;
mod machines;
mod release;
mod run;
mod screenshots;
mod test;
mod tools;
mod workspace;

use std::process::{Command, ExitCode};

use anyhow::Result;
use clap::{Args, Parser};

use dist::Architecture;
use workspace::{Workspace, exec, execute};

/// Builds, runs, tests, measures and packages kvorum.
#[derive(Debug, Parser)]
#[command(bin_name = "cargo xtask")]
enum Task {
    /// Build and start a member with its data in target/run, and build its console
    Run(run::Options),
    /// Build the console and the server, and start a temporary three-member cluster with sample data
    Demo,
    /// Run the tests; those that need a missing tool are skipped
    Test(test::Options),
    /// Install the tools that the tests use, with apt-get and micromamba
    Tools(tools::Options),
    /// Check the formatting, and fail for any warning of rustc, clippy or the linter of another language
    Lint,
    /// Build the console and the server, without starting a member
    Build,
    /// Build the static binary, the Debian and RPM packages, a tarball and container images in target/packages
    Dist(dist::Options),
    /// Test, build and collect the packages of a release for both architectures; does not tag or publish
    Release(release::Options),
    /// Test the packages on hosts in containers: cluster setup, cloud-init, power loss, upgrade; needs root
    Machines(machines::Options),
    /// Run `run` and `test` as an ordinary user in a minimal Debian; needs root
    Fresh,
    /// Run the test suites of Kubernetes and etcd against kvorum; needs root
    Conformance(conformance::Options),
    /// Fuzz the parsers of untrusted input
    Fuzz(fuzz::Options),
    /// Regenerate the table of Kubernetes field names; needs Go
    KubernetesSchema(kubernetes_schema::Options),
    /// Regenerate the screenshots of the manual and the README
    Screenshots,
    /// Simulate clusters with faults, in virtual time
    #[command(disable_help_flag = true)]
    Sim(Forwarded),
    /// Inject faults into real clusters under load; needs root
    #[command(disable_help_flag = true)]
    Chaos(Forwarded),
    /// Compare the packaged binary with etcd under load
    #[command(disable_help_flag = true)]
    Bench(Forwarded),
    #[command(name = run::CONSOLE_TASK, hide = true)]
    BuildConsole,
}

/// Arguments for another binary, which also handles `--help`.
#[derive(Debug, Args)]
struct Forwarded {
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<String>,
}

fn main() -> ExitCode {
    match perform(Task::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn perform(task: Task) -> Result<()> {
    let repo = Workspace::find()?;

    match task {
        Task::Run(options) => run::run(&repo, &options),
        Task::Demo => exec(Command::new(build::server(&repo)?).arg("demo")),
        Task::Test(options) => test::run(&repo, &options),
        Task::Tools(options) => tools::run(&repo, &options),
        Task::Lint => lint::run(&repo),
        Task::BuildConsole => run::build_console(&repo),
        Task::Fresh => fresh::run(&repo),
        Task::Build => build::server(&repo).map(|path| eprintln!("built {}", path.display())),
        Task::Dist(options) => dist::run(&repo, &options),
        Task::Release(options) => release::run(&repo, &options),
        Task::Machines(options) => machines::run(&repo, &options),
        Task::Conformance(options) => conformance::run(&repo, &options),
        Task::Fuzz(options) => fuzz::run(&repo, &options),
        Task::KubernetesSchema(options) => kubernetes_schema::run(&repo, &options),
        Task::Screenshots => screenshots::run(&repo),
        Task::Sim(Forwarded { arguments }) => exec(
            repo.cargo(&["run", "--profile=checked", "--bin=kvorum-sim", "--"])
                .args(arguments),
        ),
        Task::Chaos(Forwarded { arguments }) => exec(&mut chaos::command(&repo, &arguments)?),
        Task::Bench(Forwarded { arguments }) => bench(&repo, &arguments),
    }
}

/// Builds the servers that the arguments do not name, and replaces this process with the load generator.
fn bench(repo: &Workspace, arguments: &[String]) -> Result<()> {
    let has_any = |flags: &[&str]| {
        let mut passed = arguments.iter().filter_map(|word| word.split('=').next());
        passed.any(|flag| flags.contains(&flag))
    };
    if has_any(&["--render"]) {
        // Measures nothing, so the development build is enough.
        return exec(
            repo.cargo(&["run", "--bin=kvorum-bench", "--"])
                .args(arguments),
        );
    }

    let needs_servers = !has_any(&["--endpoint", "--help", "-h"]);

    let build = ["build", "--release", "--package", "kvorum-bench"];
    execute(&mut repo.cargo(&build))?;
    let mut bench = Command::new(repo.artifact("release/kvorum-bench"));

    if has_any(&["--sweep"]) {
        let tools = [
            install::Tool::debian("/usr/bin/time", "time"),
            install::Tool::debian("chromium", "chromium"),
            install::Tool::debian("curl", "curl"),
            install::NODE,
            install::NPM,
        ];
        install::optional(repo, &tools);
    }

    if needs_servers && !has_any(&["--etcd"]) {
        install::required(repo, &[install::GO])?;
        bench.arg("--etcd").arg(install::etcd(repo)?);
    }

    if needs_servers && !has_any(&["--kvorum"]) {
        let architecture = Architecture::of_host()?;
        install::required(repo, &architecture.tools())?;
        let packaged = dist::build_binary(repo, &architecture)?;
        bench.arg("--kvorum").arg(packaged);
    }

    exec(bench.args(arguments))
}
