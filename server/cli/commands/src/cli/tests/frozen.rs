//! Compares the command tree and the settings with their records in `tests/frozen`. Help texts may change freely.

use clap::{Arg, Command};
use kvorum_settings::{cluster_settings, host_setting, host_settings};
use kvorum_tests::golden::assert_frozen;

use crate::setting_flags::HELP_ALL;

/// Adds one line for a command and for each of its arguments, then those of its subcommands.
fn describe(command: &Command, path: &str, lines: &mut Vec<String>) {
    let positionals: String = command.get_positionals().map(syntax).collect();
    lines.push(format!("{path}{positionals}"));
    lines.extend(
        command
            .get_all_aliases()
            .map(|alias| format!("{path} (alias {alias})")),
    );

    let takes_settings = command.get_arguments().any(|arg| arg.get_id() == HELP_ALL);
    for flag in command.get_arguments().filter(|arg| !arg.is_positional()) {
        if takes_settings && host_setting(flag.get_id().as_str()).is_some() {
            lines.push(format!("{path} (all host settings)"));
        } else {
            lines.push(format!("{path}{}", syntax(flag)));
        }
    }

    for child in command.get_subcommands() {
        describe(child, &format!("{path} {}", child.get_name()), lines);
    }
}

fn syntax(arg: &Arg) -> String {
    let mut words = Vec::new();
    words.extend(arg.get_long().map(|long| format!("--{long}")));
    words.extend(arg.get_short().map(|short| format!("-{short}")));

    if arg.get_action().takes_values() {
        let choices = arg.get_possible_values();
        let choices: Vec<_> = choices.iter().map(|choice| choice.get_name()).collect();
        words.push(if choices.is_empty() {
            "VALUE".to_owned()
        } else {
            choices.join("|")
        });
    }

    let defaults = arg.get_default_values().iter();
    words.extend(defaults.map(|value| format!("(default {})", value.display())));
    words.extend(arg.get_env().map(|name| format!("(or {})", name.display())));
    words.extend(arg.is_required_set().then(|| "(required)".to_owned()));
    format!(" {}", words.join(" "))
}

#[test]
fn commands() {
    let mut lines = Vec::new();
    describe(&crate::cli::command(), "kvorum", &mut lines);
    assert_frozen("commands", lines);
}

#[test]
fn settings() {
    let lines = host_settings().chain(cluster_settings()).map(|row| {
        let default = row.default.unwrap_or("-");
        format!("{} {:?} {:?} {default}", row.name, row.scope, row.kind)
    });
    assert_frozen("settings", lines);
}
