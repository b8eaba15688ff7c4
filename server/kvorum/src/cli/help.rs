//! Top-level help, which lists the commands by task. clap itself supports only one list.

use clap::Command;

use crate::commands::ctl::UNLISTED_SHORTCUTS;

const TEMPLATE: &str =
    "{about-with-newline}\n{usage-heading} {usage}\n\n{before-help}{all-args}{after-help}";
const USAGE: &str = "kvorum [OPTIONS]\n       kvorum <COMMAND>";

/// Headings and the names of their commands. The descriptions come from the command definitions.
const GROUPS: [(&str, &[&str]); 8] = [
    ("Get started", &["init", "join", "demo", "serve", "connect"]),
    (
        "Read and write keys",
        &["get", "put", "del", "watch", "keys", "revision-at", "ctl"],
    ),
    (
        "Monitor and diagnose",
        &["status", "top", "events", "logs", "doctor", "notify"],
    ),
    (
        "Manage the cluster",
        &["member", "token", "config", "upgrade"],
    ),
    ("Manage security", &["cert", "ca", "admin"]),
    (
        "Back up and recover",
        &[
            "backup", "snapshot", "restore", "recover", "rejoin", "verify",
        ],
    ),
    (
        "Migrate from or to etcd",
        &["etcd", "import", "shadow", "convert-to-etcd"],
    ),
    ("Other", &["version", "completions", "man"]),
];

/// Replaces clap's list of commands with the grouped one. The result is unsuitable for completions and man pages,
/// because its commands are hidden.
pub(super) fn group_commands(command: Command) -> Command {
    let list = list_commands(&command);
    command
        .mut_subcommands(|subcommand| subcommand.hide(true))
        .override_usage(USAGE)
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
            let about = found.get_about().map(ToString::to_string);
            let about = about.unwrap_or_default();
            text += &format!("  {:width$}  {about}\n", found.get_name());
        }
        text.push('\n');
    }

    format!(
        "{text}These commands of `kvorum ctl` also work without `ctl`:\n  {}\n\n\
         Run `kvorum COMMAND --help` for the options of a command.",
        UNLISTED_SHORTCUTS.join(", ")
    )
}
