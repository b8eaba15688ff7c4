//! `cargo xtask run`: builds and starts a member with its console, from a fresh clone.

use std::env;
use std::net::{Ipv4Addr, TcpListener};
use std::path::PathBuf;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail};
use clap::{Args, value_parser};

use crate::console::{self, ConsoleProfile};
use crate::workspace::{Workspace, exec, remove_dir};
use crate::{build, install};

/// The hidden task that calls [`build_console`].
pub(crate) const CONSOLE_TASK: &str = "build-console";

/// Niceness of the console's build. It then gets about a tenth of a core that the server's build also wants.
const CONSOLE_NICENESS: i32 = 10;

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Client port; metrics and console use PORT+2 and PORT+3
    #[arg(long, default_value_t = 2379, value_parser = value_parser!(u16).range(1..=65_532))]
    port: u16,
    /// Delete the data of earlier runs
    #[arg(long)]
    fresh: bool,
    /// Start an optimized build, which takes several times as long to compile
    #[arg(long)]
    release: bool,
}

/// Builds the server and replaces this process with a member, which prints the next steps.
pub(crate) fn run(repo: &Workspace, options: &Options) -> Result<()> {
    let listeners = [
        ("--listen-client-urls", "https", options.port),
        ("--listen-metrics-urls", "http", options.port + 2),
        ("--listen-console-url", "https", options.port + 3),
    ];

    // Before the build, which takes minutes.
    for (_, _, port) in listeners {
        if let Err(error) = TcpListener::bind((Ipv4Addr::LOCALHOST, port)) {
            bail!(
                "failed to listen on 127.0.0.1:{port}: {error}\n\
                 Stop the process that uses it (`ss -ltnp sport = :{port}`), or choose other ports with --port."
            );
        }
    }

    let binary = if options.release {
        build::optimized_server(repo)?
    } else {
        build_for_development(repo)?
    };

    let data_dir = repo.target("run");
    if options.fresh {
        remove_dir(&data_dir)?;
    }

    let mut member = Command::new(binary);
    member.arg("--welcome").arg("--data-dir").arg(data_dir);
    member.env("KVORUM_SHOW_SETUP_LINK", "1");
    for (flag, scheme, port) in listeners {
        member.args([flag, &format!("{scheme}://127.0.0.1:{port}")]);
    }

    exec(&mut member)
}

/// Builds the server, and returns its path while the build of the console may still be running.
fn build_for_development(repo: &Workspace) -> Result<PathBuf> {
    // In the foreground, where the user sees a failure.
    install::check(repo, &[build::C_COMPILER])?;
    console_build::add_rust_target(console::TARGET)?;

    // A process instead of a thread, because the member replaces this process. Ctrl-C reaches both.
    let xtask = env::current_exe().context("failed to find the path of xtask")?;
    let mut task = repo.command(xtask);
    task.arg(CONSOLE_TASK).stdin(Stdio::null());
    // Its progress would scroll the member's instructions off the screen.
    task.env("CARGO_TERM_QUIET", "true");
    let mut task = task.spawn().context("failed to build the console")?;

    let binary = build::server_only(repo)?;

    eprintln!(
        "\nThis is a development build, which is several times slower than a packaged one.\n\
         For an optimized build, use `cargo xtask run --release`."
    );
    if task.try_wait()?.is_none() {
        eprintln!(
            "The console is built in the background; the first time, that takes a few minutes."
        );
    }
    Ok(binary)
}

/// Builds the console with the CPU time that the server's build leaves.
pub(crate) fn build_console(repo: &Workspace) -> Result<()> {
    rustix::process::nice(CONSOLE_NICENESS).context("failed to lower the priority")?;
    let built = console::build(repo, ConsoleProfile::Dev);
    built.map(drop).context("failed to build the console")
}
