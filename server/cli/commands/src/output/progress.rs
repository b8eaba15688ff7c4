//! Progress of a long-running command, on standard error. A terminal shows one line that is updated in place, and is
//! cleared at the end. Without a terminal, only [`Progress::show`] prints anything.

use std::io::{IsTerminal as _, Write};
use std::time::Duration;

use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};

use super::escape::escape_for_terminal;

const REDRAW_INTERVAL: Duration = Duration::from_millis(100);

const SPINNER: &str = "{spinner} {elapsed:>3} {wide_msg}";
const ITEMS: &str = "{spinner} {elapsed:>3} {msg} {wide_bar} {human_pos} of {human_len}";
const BYTES: &str = "{spinner} {elapsed:>3} {msg} {wide_bar} {bytes} of {total_bytes}";
const ITEMS_WITHOUT_TOTAL: &str = "{spinner} {elapsed:>3} {msg}: {human_pos}";
const BYTES_WITHOUT_TOTAL: &str = "{spinner} {elapsed:>3} {msg}: {bytes}";

/// What a step counts.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Unit {
    Items,
    Bytes,
}

/// Appears with its first step, so that it does not overwrite a prompt before that. Drop it before printing.
pub(crate) struct Progress {
    bar: ProgressBar,
    /// The current step, and the template that shows it.
    shown: Option<(String, &'static str)>,
}

impl Progress {
    pub(crate) fn new() -> Self {
        let bar = ProgressBar::no_length().with_style(style(""));
        Self {
            bar: bar.with_finish(ProgressFinish::AndClear),
            shown: None,
        }
    }

    /// Creates a progress line that shows this step until it is dropped.
    pub(crate) fn of(step: &str) -> Self {
        let mut progress = Self::new();
        progress.wait(step);
        progress
    }

    /// Shows the current step. Without a terminal, prints it as a line of its own.
    pub(crate) fn show(&mut self, step: &str) {
        if !step.is_empty() && self.switch(step, SPINNER) && self.bar.is_hidden() {
            eprintln!("{step}");
        }
    }

    /// Shows a step of unknown length.
    pub(crate) fn wait(&mut self, step: &str) {
        self.switch(step, SPINNER);
    }

    /// Shows how much of a step is done.
    pub(crate) fn count(&mut self, step: &str, unit: Unit, done: u64, total: Option<u64>) {
        let template = match (unit, total) {
            (Unit::Items, Some(_)) => ITEMS,
            (Unit::Items, None) => ITEMS_WITHOUT_TOTAL,
            (Unit::Bytes, Some(_)) => BYTES,
            (Unit::Bytes, None) => BYTES_WITHOUT_TOTAL,
        };

        // Together, so that the position of the previous step is never drawn beside this total.
        self.bar.update(|state| {
            state.set_pos(done);
            if let Some(total) = total {
                state.set_len(total);
            }
        });
        self.switch(step, template);
    }

    /// Returns a writer that counts the bytes of a step.
    pub(crate) fn writer<W: Write + Send>(
        &mut self,
        step: &str,
        total: Option<u64>,
        output: W,
    ) -> impl Write + Send + use<W> {
        self.count(step, Unit::Bytes, 0, total);
        self.bar.wrap_write(output)
    }

    /// Returns `true` if the step has changed.
    fn switch(&mut self, step: &str, template: &'static str) -> bool {
        let is_current = |shown: &(String, &str)| shown.0 == step && shown.1 == template;
        if self.shown.as_ref().is_some_and(is_current) {
            return false;
        }

        self.bar.set_style(style(template));
        self.bar.set_message(escape_for_terminal(step));
        if self.shown.is_none() && !self.bar.is_hidden() {
            self.bar.enable_steady_tick(REDRAW_INTERVAL);
        }

        self.shown = Some((step.to_owned(), template));
        true
    }
}

/// Prints a warning, in place of a progress line if there is one. That line appears again below it.
pub(crate) fn warn(text: &str) {
    const ERASE_LINE: &str = "\r\x1b[2K";

    let is_terminal = std::io::stderr().is_terminal();
    let erase = if is_terminal { ERASE_LINE } else { "" };
    eprintln!("{erase}warning: {}", escape_for_terminal(text));
}

fn style(template: &str) -> ProgressStyle {
    ProgressStyle::with_template(template).expect("the templates are valid")
}
