//! A screen that is redrawn until the user quits.

use std::thread;
use std::time::Duration;

use anyhow::{Context as _, Result};
use console::{Key, Term};
use kvorum_daemon::error_chain::error_chain;

use crate::output::escape::escape_lines;
use crate::output::terminal::{Tone, fit};
use crate::print;

/// ANSI sequence that moves the cursor home and clears the screen.
pub(super) const CLEAR: &str = "\x1b[H\x1b[2J";

/// Shows the escaped text from `update` at every `interval`, until `q` or Ctrl-C is pressed. The process must then exit.
///
/// Only an error of the first update is returned. A later one is shown instead of the text, since a member may restart.
pub(super) fn show_until_quit(
    interval: Duration,
    update: impl Fn() -> Result<String> + Send + 'static,
) -> Result<()> {
    draw(&update()?);

    // Reading a key puts the terminal into raw mode until it returns, so the reader has to be the one that exits.
    let redraw = move || {
        loop {
            thread::sleep(interval);
            draw(&update().unwrap_or_else(|error| {
                let cause = escape_lines(&error_chain(&error));
                fit(
                    &format!("{}: {cause}\n", Tone::Critical.paint("No data")),
                    2,
                )
            }));
        }
    };
    let spawned = thread::Builder::new().spawn(redraw);
    spawned.context("failed to start a thread")?;

    loop {
        let key = Term::stdout().read_key_raw();
        if let Key::Char('q' | 'Q') | Key::CtrlC = key.context("failed to read the terminal")? {
            return Ok(());
        }
    }
}

fn draw(text: &str) {
    let hint = Tone::Muted.paint("Press q to quit.");
    print(&format!("{CLEAR}{text}{hint}\n"));
}
