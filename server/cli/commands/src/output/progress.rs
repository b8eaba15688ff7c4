//! Progress of a long-running command on standard error: updated in place on a terminal, one line per step otherwise.

use std::io::{IsTerminal as _, Write as _};

pub(crate) struct Progress {
    is_terminal: bool,
    current_step: String,
}

impl Progress {
    pub(crate) fn new() -> Self {
        Self {
            is_terminal: std::io::stderr().is_terminal(),
            current_step: String::new(),
        }
    }

    /// Shows the current step.
    pub(crate) fn show(&mut self, step: &str) {
        if step.is_empty() || step == self.current_step {
            return;
        }

        step.clone_into(&mut self.current_step);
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
        if self.is_terminal && !self.current_step.is_empty() {
            eprint!("\r\x1b[K");
        }
    }
}
