//! Command line flags of the settings.

use clap::{Arg, ArgAction, ArgMatches, Command};

use crate::config::{CONFIG, KEYS};

/// Flag that prints help with every setting.
pub(crate) const HELP_ALL: &str = "help-all";

/// Settings that `--help` shows; `--help-all` shows every one.
const COMMON: [&str; 10] = [
    "config",
    "data-dir",
    "name",
    "advertise",
    "listen-client-urls",
    "listen-peer-urls",
    "listen-console-url",
    "quota-backend-bytes",
    "auto-compaction-retention",
    "log-level",
];

/// Adds a flag for every setting.
pub(crate) fn with_flags(command: Command) -> Command {
    let args = [&CONFIG].into_iter().chain(KEYS).map(|key| {
        let help = match key.default {
            Some(default) => format!("{} [default: {default}]", key.help),
            None => key.help.to_owned(),
        };
        let is_rare = !COMMON.contains(&key.name);
        let arg = Arg::new(key.name)
            .long(key.name)
            .value_name(key.value)
            .help(help)
            .hide_short_help(is_rare)
            .hide_long_help(is_rare);

        if key.is_bool() {
            // A switch without `=value` is true, as in etcd, whatever argument follows.
            arg.num_args(0..=1)
                .require_equals(true)
                .default_missing_value("true")
        } else {
            arg.allow_hyphen_values(true)
        }
    });

    let help_all = Arg::new(HELP_ALL)
        .long(HELP_ALL)
        .action(ArgAction::SetTrue)
        .help("Print help with every setting");
    command.args(args).arg(help_all)
}

/// Shows every setting in the help of a command and its subcommands.
pub(crate) fn show_all(command: Command) -> Command {
    command
        .mut_args(|arg| arg.hide_short_help(false).hide_long_help(false))
        .mut_subcommands(show_all)
}

/// Returns the given settings.
pub(crate) fn flags(matches: &ArgMatches) -> Vec<(&'static str, String)> {
    [&CONFIG]
        .into_iter()
        .chain(KEYS)
        .filter_map(|key| Some((key.name, matches.get_one::<String>(key.name)?.clone())))
        .collect()
}
