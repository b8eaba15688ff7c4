//! A step that is repeated until it succeeds.

use std::time::Duration;

use tokio::time::Instant;

use crate::output::escape::escape_lines;

/// Logs a problem once, however often it recurs in a row.
#[derive(Default)]
pub(super) struct Warning(Option<String>);

impl Warning {
    pub(super) fn raise(&mut self, problem: String) {
        if self.0.as_ref() != Some(&problem) {
            eprintln!("warning: {}", escape_lines(&problem));
            self.0 = Some(problem);
        }
    }

    /// Returns `true` if there was a problem.
    pub(super) fn clear(&mut self) -> bool {
        self.0.take().is_some()
    }
}

/// Delays that double from one failure to the next.
pub(super) struct Retry {
    first: Duration,
    longest: Duration,
    next: Duration,
    warning: Warning,
}

impl Retry {
    pub(super) fn new((first, longest): (Duration, Duration)) -> Self {
        Self {
            first,
            longest,
            next: first,
            warning: Warning::default(),
        }
    }

    /// Logs a failure, and returns the time of the next attempt.
    pub(super) fn fail(&mut self, problem: String) -> Instant {
        self.warning.raise(problem);

        let delay = self.next;
        self.next = self.longest.min(2 * delay);
        Instant::now() + delay
    }

    /// Forgets the failures. Returns `true` if there were any.
    pub(super) fn reset(&mut self) -> bool {
        self.next = self.first;
        self.warning.clear()
    }
}
