//! Top-level help, which lists the commands by task on one screen. clap itself supports only one list.

use clap::Command;

/// Omits the options, which are the server's: `kvorum serve --help` lists them.
const TEMPLATE: &str = "{about-with-newline}\n{usage-heading} {usage}\n\n{before-help}";

const FOOTER: &str = "\
Also: version, completions, man. Most commands of ctl work without it: kvorum get KEY
Run `kvorum COMMAND --help` for its options, and `kvorum serve --help` for the settings.";

/// Headings and the names of their commands. The descriptions come from the command definitions.
const GROUPS: [(&str, &[&str]); 5] = [
    ("Get started", &["init", "join", "demo", "serve"]),
    ("Use", &["app", "keys", "ctl"]),
    (
        "Monitor",
        &["status", "top", "events", "logs", "doctor", "notify"],
    ),
    (
        "Manage",
        &[
            "member", "token", "config", "upgrade", "admin", "cert", "ca",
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
            let about = found.get_about().map(ToString::to_string);
            let about = about.unwrap_or_default();
            text += &format!("  {:width$}  {about}\n", found.get_name());
        }
        text.push('\n');
    }

    text + FOOTER
}
