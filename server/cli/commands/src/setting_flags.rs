//! Command-line flags generated from the table of settings.

use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches};
use kvorum_daemon::address_monitor;
use kvorum_daemon::config::{self, Flags, HostSettings};
use kvorum_settings::{CONFIG, SettingDefinition, host_settings};

/// Flag that prints the help with all settings instead of only the common ones.
pub(crate) const HELP_ALL: &str = "help-all";

/// One flag per setting, for use with `#[command(flatten)]`.
///
/// The values remain strings, because `config` validates them together with those from the environment and the
/// configuration file.
#[derive(Debug)]
pub(crate) struct SettingFlags {
    pub(crate) flags: Flags,
}

impl Args for SettingFlags {
    fn augment_args(command: Command) -> Command {
        let help_all = Arg::new(HELP_ALL)
            .long(HELP_ALL)
            .action(ArgAction::SetTrue)
            .help("Print help with all settings");
        command.args(options().map(to_arg)).arg(help_all)
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for SettingFlags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let flags = options()
            .filter_map(|option| {
                Some((option.name, matches.get_one::<String>(option.name)?.clone()))
            })
            .collect();
        Ok(Self { flags })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

/// Saves the address and the console's URL in a new member's data directory, so that its starts need no flags for them.
pub(crate) fn save_for_later_starts(settings: &HostSettings) -> anyhow::Result<()> {
    address_monitor::save_address(settings);
    Ok(config::save_console_url(settings)?)
}

/// Unhides all settings in the help of a command and its subcommands.
pub(crate) fn show_all(command: Command) -> Command {
    command
        .mut_args(|arg| arg.hide_short_help(false).hide_long_help(false))
        .mut_subcommands(show_all)
}

fn options() -> impl Iterator<Item = &'static SettingDefinition> {
    [&CONFIG].into_iter().chain(host_settings())
}

fn to_arg(option: &SettingDefinition) -> Arg {
    let help = match option.default.or(option.default_description) {
        Some(default) => format!("{} [default: {default}]", option.help),
        None => option.help.to_owned(),
    };
    let arg = Arg::new(option.name)
        .long(option.name)
        .value_name(option.value_name)
        .help(help)
        .help_heading(option.topic.title())
        .hide(option.is_hidden)
        .hide_short_help(!option.is_common)
        .hide_long_help(!option.is_common);

    if option.is_bool() {
        // As in etcd, a boolean flag without `=value` means true and does not consume the next argument.
        arg.num_args(0..=1)
            .require_equals(true)
            .default_missing_value("true")
    } else {
        arg.allow_hyphen_values(true)
    }
}
