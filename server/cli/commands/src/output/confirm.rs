//! The one rule for asking before a command destroys something: if standard input is a terminal, a person is there.
//!
//! The question appears on that terminal even if the output is redirected, and it starts with the cluster's name.

use std::fs::File;
use std::io::{self, IsTerminal as _, Write};
use std::sync::OnceLock;

use anyhow::{Result, ensure};
use clap::Args;

use super::escape::escape_for_terminal;

/// Describes the cluster that this process uses. That takes a request, which only a question is worth.
static DESCRIBE_CLUSTER: OnceLock<Box<dyn Fn() -> String + Send + Sync>> = OnceLock::new();

/// Notes the cluster that all further questions are about.
pub(crate) fn note_cluster(describe: impl Fn() -> String + Send + Sync + 'static) {
    DESCRIBE_CLUSTER.get_or_init(|| Box::new(describe));
}

/// The `--yes` flag of the commands that ask on a terminal, but never in a script.
#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct YesFlag {
    /// Do not ask for confirmation on a terminal
    #[arg(id = "yes", long = "yes", help_heading = None::<&str>)]
    is_set: bool,
}

impl YesFlag {
    /// Fails if the user is at a terminal and does not agree. Create the command's client first.
    pub(crate) fn ask(self, question: &str) -> Result<()> {
        if self.should_ask() {
            ensure!(confirm(question)?, "nothing was changed");
        }
        Ok(())
    }

    pub(crate) fn should_ask(self) -> bool {
        io::stdin().is_terminal() && !self.is_set
    }
}

/// Asks a question on the terminal. Returns `false` without one.
pub(crate) fn confirm(question: &str) -> Result<bool> {
    if !io::stdin().is_terminal() {
        return Ok(false);
    }

    let mut terminal = terminal();
    if let Some(describe) = DESCRIBE_CLUSTER.get() {
        writeln!(terminal, "{}:", escape_for_terminal(&describe()))?;
    }
    write!(terminal, "{} [y/N] ", escape_for_terminal(question))?;

    let mut answer = String::new();
    io::stdin().read_line(&mut answer)?;
    Ok(matches!(answer.trim(), "y" | "Y" | "yes"))
}

/// Returns where the person at standard input reads.
fn terminal() -> Box<dyn Write> {
    // A process may have no controlling terminal, and after `su` it may not open the device itself.
    let open = |path| File::options().write(true).open(path).ok();
    let device = || ["/dev/tty", "/dev/stdin"].into_iter().find_map(open);

    match (!io::stderr().is_terminal()).then(device).flatten() {
        Some(device) => Box::new(device),
        None => Box::new(io::stderr()),
    }
}
