//! `cargo xtask run`: builds and starts a member with its console, from a fresh clone.

use std::net::{Ipv4Addr, TcpListener};
use std::process::Command;

use anyhow::{Result, bail};
use clap::{Args, value_parser};

use crate::build;
use crate::workspace::{Workspace, exec, remove_dir};

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Client port; metrics and console use PORT+2 and PORT+3
    #[arg(long, default_value_t = 2379, value_parser = value_parser!(u16).range(1..=65_532))]
    port: u16,
    /// Delete the data of earlier runs
    #[arg(long)]
    fresh: bool,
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

    let binary = build::server(repo)?;
    let data_dir = repo.target("run");
    if options.fresh {
        remove_dir(&data_dir)?;
    }

    let mut member = Command::new(binary);
    member.arg("--welcome").arg("--data-dir").arg(data_dir);
    for (flag, scheme, port) in listeners {
        member.args([flag, &format!("{scheme}://127.0.0.1:{port}")]);
    }

    exec(&mut member)
}
