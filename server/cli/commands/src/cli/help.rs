//! Top-level help, which lists the commands by task on one screen. clap itself supports only one list.

use clap::Command;
use console::{measure_text_width, strip_ansi_codes};

use crate::output::terminal::wrap;

/// Omits the options, which are the server's: `kvorum serve --help` lists them.
const TEMPLATE: &str = "{about-with-newline}{usage-heading} {usage}\n\n{before-help}";

const FOOTER: &str = "\
Also: ctl, which has all of etcdctl's commands, and version, completions, man.
Run `kvorum COMMAND --help` for options, and `kvorum serve --help` for settings.";

/// Width below which the description of an option starts on a line of its own.
const WIDE_COLUMNS: u16 = 120;

/// Headings and the names of their commands. The descriptions come from the command definitions.
const GROUPS: [(&str, &[&str]); 5] = [
    ("Get started", &["init", "join", "demo", "serve"]),
    (
        "Use",
        &[
            "put", "get", "del", "watch", "txn", "lease", "lock", "keys", "app",
        ],
    ),
    ("Monitor", &["status", "events", "logs", "doctor", "notify"]),
    (
        "Manage",
        &[
            "member", "token", "config", "upgrade", "access", "admin", "user", "role", "auth",
            "cert", "ca",
        ],
    ),
    (
        "Back up, recover and migrate",
        &[
            "backup", "snapshot", "restore", "recover", "migrate", "etcd",
        ],
    ),
];

/// Replaces clap's list of commands with the grouped one. The result is unsuitable for completions and man pages,
/// because its commands are hidden.
pub(super) fn group_commands(command: Command) -> Command {
    let list = list_commands(&command);
    command
        .mut_subcommands(|subcommand| subcommand.hide(true))
        .override_usage("kvorum <COMMAND>")
        .before_help(list)
        .help_template(TEMPLATE)
}

fn list_commands(command: &Command) -> String {
    let names = GROUPS.iter().flat_map(|(_, names)| names.iter());
    let width = names.map(|name| name.len()).max().unwrap_or_default();

    let mut text = String::new();
    for (heading, names) in GROUPS {
        text += &format!("{heading}:\n");
        for found in names
            .iter()
            .filter_map(|name| command.find_subcommand(name))
        {
            let about = found
                .get_about()
                .map(ToString::to_string)
                .unwrap_or_default();
            text += &format!("  {:width$}  {about}\n", found.get_name());
        }
    }

    text + "\n" + FOOTER
}

/// Leaves space for the descriptions of options on a narrow terminal.
pub(super) fn arrange(command: Command, width: u16) -> Command {
    let has_options = !command.is_subcommand_required_set();
    let command = command.mut_subcommands(|child| arrange(child, width));
    if has_options && width < WIDE_COLUMNS {
        command.mut_args(|arg| arg.next_line_help(true))
    } else {
        command
    }
}

/// Wraps rendered help, which may have colors. clap's own wrapping would leave the lines of our paragraphs ragged.
pub(super) fn fit(help: &str, width: u16) -> String {
    let is_prose = |line: &str| strip_ansi_codes(line).starts_with(|first| first != ' ');

    let mut text = String::new();
    let mut lines = help.lines().peekable();
    while let Some(line) = lines.next() {
        let mut line = line.to_owned();
        while is_prose(&line) && measure_text_width(&line) > width.into() {
            match lines.next_if(|next| is_prose(next)) {
                Some(next) => line = format!("{line} {next}"),
                None => break,
            }
        }

        // A description follows the last gap of its line. An example has only its indentation, and is not wrapped.
        let plain = strip_ansi_codes(&line);
        match plain.rfind("  ") {
            Some(0) => text += &line,
            gap => text += &wrap(&line, width, gap.map_or(0, |gap| gap + 2)),
        }
        text.push('\n');
    }

    text
}
