//! What `keys changes` and `keys history` share: the progress of a search in the backups, and the notes on its end.

use std::fmt::Write as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use kvorum_admin_api::format;
use kvorum_admin_api::past::{PastEnd, PastSearch};

use crate::output::escape::escape_for_terminal;
use crate::output::progress::Progress;

/// Exit status of a shell's command that SIGINT has ended.
const INTERRUPTED: i32 = 130;

/// A search that the user can stop without losing its results. Drop it before printing.
pub(super) struct Search {
    progress: Progress,
    /// Set once the search has reached the backups.
    is_stopped: Option<Arc<AtomicBool>>,
}

impl Search {
    pub(super) fn new() -> Self {
        Self {
            progress: Progress::new(),
            is_stopped: None,
        }
    }

    /// Shows how far the search has come before its next page. Returns `false` if the user has stopped it.
    pub(super) fn should_continue(&mut self, past: &PastSearch) -> bool {
        if !past.is_in_backups {
            return true;
        }

        let reached = searched(past).map_or_else(String::new, |time| format!(", back to {time}"));
        self.progress.wait(&format!(
            "Searching the backups{reached}; Ctrl-C shows what was found"
        ));
        !self
            .is_stopped
            .get_or_insert_with(stop_on_interrupt)
            .load(Ordering::Relaxed)
    }
}

/// Returns a flag that the first Ctrl-C sets. The second one ends the process.
fn stop_on_interrupt() -> Arc<AtomicBool> {
    let is_stopped = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&is_stopped);

    // Without the handler, the first one ends it.
    std::thread::spawn(move || {
        crate::block_on::<()>(async {
            tokio::signal::ctrl_c().await?;
            flag.store(true, Ordering::Relaxed);
            tokio::signal::ctrl_c().await?;
            std::process::exit(INTERRUPTED)
        })
    });
    is_stopped
}

fn searched(past: &PastSearch) -> Option<String> {
    let unix_ms = past.searched_unix_ms?;
    Some(format::moment(unix_ms.cast_signed()))
}

/// Returns a line for each gap that a search has passed, and one on why it has ended, if it has.
pub(super) fn describe(past: &PastSearch) -> String {
    let gaps = past.gaps.iter().map(|gap| gap.describe(format::moment));
    let mut text = String::new();
    for line in gaps.chain(past.describe_end()) {
        let _ = writeln!(text, "{}", escape_for_terminal(&line));
    }

    if past.end == Some(PastEnd::NoBackups) {
        let command = crate::advice::command("backup setup");
        let _ = writeln!(text, "To set them up, run `{command}`.");
    }
    text
}

/// Says how to continue a search that was stopped before this revision.
pub(super) fn describe_stop(past: &PastSearch, next: i64) -> String {
    let reached = searched(past).map_or_else(String::new, |time| format!(" at {time}"));
    format!("The search was stopped{reached}. To continue it, add --before {next}\n")
}
