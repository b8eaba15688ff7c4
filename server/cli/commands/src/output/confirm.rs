//! Questions before a command does something that cannot be undone.

use std::io::{self, IsTerminal as _};

use anyhow::{Result, ensure};
use clap::Args;

use super::escape::escape_for_terminal;

/// The `--yes` flag of the commands that ask on a terminal, but never in a script.
#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct YesFlag {
    /// Do not ask for confirmation on a terminal
    #[arg(id = "yes", short = 'y', long = "yes", help_heading = None::<&str>)]
    is_set: bool,
}

impl YesFlag {
    /// Fails if the user is at a terminal and does not agree.
    pub(crate) fn ask(self, question: &str) -> Result<()> {
        // With standard error redirected, no one would see the question.
        let is_attended = io::stdin().is_terminal() && io::stderr().is_terminal();
        if is_attended && !self.is_set {
            ensure!(confirm(question)?, "nothing was changed");
        }
        Ok(())
    }
}

/// Asks a question on the terminal. Returns `false` without one.
pub(crate) fn confirm(question: &str) -> Result<bool> {
    if !io::stdin().is_terminal() {
        return Ok(false);
    }

    eprint!("{} [y/N] ", escape_for_terminal(question));
    let mut answer = String::new();
    io::stdin().read_line(&mut answer)?;
    Ok(matches!(answer.trim(), "y" | "Y" | "yes"))
}
