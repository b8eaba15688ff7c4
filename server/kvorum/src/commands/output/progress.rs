//! Progress of a long command on standard error: one line that changes on a terminal, a line for each step elsewhere.

use std::io::{IsTerminal as _, Write as _};

/// Progress of one command.
pub(crate) struct Progress {
    is_terminal: bool,
    shown: String,
}

impl Progress {
    /// Begins with an empty line.
    pub(crate) fn new() -> Self {
        Self {
            is_terminal: std::io::stderr().is_terminal(),
            shown: String::new(),
        }
    }

    /// Shows the current step.
    pub(crate) fn show(&mut self, step: &str) {
        if step.is_empty() || step == self.shown {
            return;
        }

        step.clone_into(&mut self.shown);
        if self.is_terminal {
            eprint!("\r\x1b[K{step} …");
            let _ = std::io::stderr().flush();
        } else {
            eprintln!("{step}")
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if self.is_terminal && !self.shown.is_empty() {
            eprint!("\r\x1b[K");
        }
    }
}
