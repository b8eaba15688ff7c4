//! Runs the tester in namespaces of its own, so that no process, mount or network outlives it.

use std::env;
use std::os::unix::process::CommandExt as _;
use std::process::{self, Command, ExitCode};

use clap::Parser as _;
use kvorum_chaos::run::{self, Options};
use tokio::runtime::Runtime;
use tokio::signal::unix::{SignalKind, signal};

fn main() -> ExitCode {
    let options = Options::parse();

    if process::id() != 1 {
        let error = Command::new("unshare")
            .args(["--mount", "--net", "--pid", "--kill-child", "--mount-proc"])
            .args(env::current_exe())
            .args(env::args_os().skip(1))
            .exec();
        eprintln!("failed to start unshare: {error}");
        return ExitCode::FAILURE;
    }

    let runtime = Runtime::new().expect("failed to start the runtime");
    let _entered = runtime.enter();

    // The first process of a PID namespace ignores the signals that it does not handle.
    for kind in [SignalKind::interrupt(), SignalKind::terminate()] {
        let mut signal = signal(kind).expect("failed to register a signal handler");
        runtime.spawn(async move {
            signal.recv().await;
            process::exit(130);
        });
    }

    run::main(&options)
}
