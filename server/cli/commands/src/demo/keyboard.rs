//! The Enter key in the demo's terminal.

use std::io::{self, IsTerminal as _};

use tokio::sync::mpsc;

/// Returns a channel with a message for each line of standard input. It closes if there is no input.
pub(super) fn enter_presses() -> mpsc::Receiver<()> {
    let (sender, receiver) = mpsc::channel(1);
    if io::stdin().is_terminal() && !is_in_foreground() {
        return receiver;
    }

    // A read cannot be canceled, so as a task of the runtime it would delay the exit.
    std::thread::spawn(move || {
        let mut lines = io::stdin().lines().map_while(Result::ok);
        while lines.next().is_some() && sender.blocking_send(()).is_ok() {}
    });
    receiver
}

/// Returns `false` for a background job, which the kernel stops if it reads from its terminal.
fn is_in_foreground() -> bool {
    let Ok(stat) = std::fs::read_to_string("/proc/self/stat") else {
        return true;
    };

    // After the name: state, parent, process group, session, terminal, and the terminal's foreground group.
    let after_name = stat.rsplit(')').next().unwrap_or_default();
    let fields: Vec<_> = after_name.split_whitespace().collect();
    fields.get(2) == fields.get(5)
}
