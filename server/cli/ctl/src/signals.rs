//! How SIGINT and SIGTERM end a command.

use std::sync::atomic::{AtomicBool, Ordering};
use std::{io, process};

use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::flag::register_conditional_shutdown;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// True until the process reacts to the signals by itself.
static EXITS_ON_SIGNAL: AtomicBool = AtomicBool::new(true);

/// Makes both signals end the first process of a container as they end any other. The kernel delivers to PID 1 only
/// the signals that it has a handler for.
pub fn exit_on_signal_as_pid_1() {
    if process::id() != 1 {
        return;
    }

    for number in [SIGINT, SIGTERM] {
        // The exit code is the one that a shell reports for a signal.
        register_conditional_shutdown(number, 128 + number, &EXITS_ON_SIGNAL)
            .expect("these signals can be handled");
    }
}

/// Reverts [`exit_on_signal_as_pid_1`], for a process that has handlers of its own.
pub fn leave_signals_to_handlers() {
    EXITS_ON_SIGNAL.store(false, Ordering::SeqCst);
}

/// SIGINT and SIGTERM, for a command that cleans up before it exits.
pub struct Signals([Signal; 2]);

impl Signals {
    /// Keeps both signals from ending this process. Requires a runtime.
    pub fn listen() -> io::Result<Self> {
        let signals = [
            signal(SignalKind::interrupt())?,
            signal(SignalKind::terminate())?,
        ];
        leave_signals_to_handlers();
        Ok(Self(signals))
    }

    /// Waits for either signal.
    pub async fn next(&mut self) {
        let [interrupt, terminate] = &mut self.0;
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
    }
}
