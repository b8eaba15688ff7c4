//! Command line parser: subcommand and unchecked flags.

use std::ffi::OsString;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use clap::{Arg, ArgAction, ArgMatches, Command, value_parser};
use clap_complete::{Shell, generate};

use kvorum_v3rpc::SERVER_VERSION;

use crate::cli_flags::{HELP_ALL, flags, show_all, with_flags};
use crate::commands::{self, CommandFn};
use crate::config::KEYS;
use crate::exit::ProcessExit;

/// Parsed command line.
#[derive(Debug)]
pub(crate) enum CliCommand {
    /// Run a member with these flags.
    Start(Vec<(&'static str, String)>, FirstStart),
    /// Print the version.
    Version,
    /// Print the completions of a shell.
    Completions(Shell),
    /// Write the manual pages into a directory.
    ManPages(PathBuf),
    /// Run another subcommand.
    Subcommand(CommandFn, ArgMatches),
}

/// What a start with an empty data directory does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FirstStart {
    /// Founds a cluster.
    Founds,
    /// Fails, as the machine may be meant to join a cluster.
    Refused,
}

/// Flag of `serve` for [`FirstStart::Refused`].
const EXISTING: &str = "existing";

const EXIT_CODES: &str = "\
Every setting is also a variable (KVORUM_DATA_DIR) and a key of the file (data-dir); two of them that \
disagree are an error.

Exit codes:
  0  stopped when asked to
  1  stopped because the disk failed; of doctor: something is not as it should be
  2  a flag, a variable or the configuration file cannot be used
  3  the data directory cannot be opened, or holds no member although it must
  4  an address cannot be bound
  5  the operating system refuses a thread or a signal handler
  6  the cluster has removed this member
  7  another command failed or found damage
A panic, which is a bug, ends the process with SIGABRT.";

/// Parses the command line. Prints help or errors, and exits, where clap requires it.
pub(crate) fn parse() -> CliCommand {
    let mut words = join_bool_values(std::env::args_os());
    let mut command = command();
    if let Some(word) = words
        .iter_mut()
        .find(|word| **word == *format!("--{HELP_ALL}"))
    {
        *word = "--help".into();
        command = show_all(command);
    }

    let matches = command.get_matches_from(words);
    match matches.subcommand() {
        Some(("version", _)) => CliCommand::Version,
        Some(("completions", matches)) => {
            CliCommand::Completions(matches.get_one("shell").copied().unwrap_or(Shell::Bash))
        }
        Some(("man", matches)) => {
            CliCommand::ManPages(matches.get_one("dir").cloned().unwrap_or_default())
        }
        Some((name, matches)) => match commands::all().into_iter().find(|t| t.0.get_name() == name)
        {
            Some((_, tool)) => CliCommand::Subcommand(tool, matches.clone()),
            None => {
                let first_start = if matches.get_flag(EXISTING) {
                    FirstStart::Refused
                } else {
                    FirstStart::Founds
                };
                CliCommand::Start(flags(matches), first_start)
            }
        },
        None => CliCommand::Start(flags(&matches), FirstStart::Founds),
    }
}

/// Joins `--switch true` to `--switch=true`, as clap reads it. Other words after a switch are separate arguments.
fn join_bool_values(words: impl Iterator<Item = OsString>) -> Vec<OsString> {
    let is_switch = |word: &OsString| {
        let name = word.to_str().and_then(|word| word.strip_prefix("--"));
        KEYS.iter()
            .any(|key| key.is_bool() && Some(key.name) == name)
    };
    let mut all: Vec<OsString> = Vec::new();
    for word in words {
        match all.last_mut() {
            Some(switch) if (word == "true" || word == "false") && is_switch(switch) => {
                switch.push("=");
                switch.push(word);
            }
            _ => all.push(word),
        }
    }

    all
}

/// Writes the version to standard output.
pub(crate) fn print_version() -> ProcessExit {
    print(&format!(
        "kvorum {} (API of etcd {SERVER_VERSION})\n",
        env!("CARGO_PKG_VERSION")
    ))
}

/// Writes the completions of a shell to standard output.
pub(crate) fn print_completions(shell: Shell) -> ProcessExit {
    let mut script = Vec::new();
    generate(shell, &mut command(), "kvorum", &mut script);
    print(&String::from_utf8_lossy(&script))
}

/// Writes one manual page for each subcommand.
pub(crate) fn write_man_pages(dir: &Path) -> ProcessExit {
    let written = std::fs::create_dir_all(dir)
        .and_then(|()| clap_mangen::generate_to(command().disable_help_subcommand(true), dir));
    match written {
        Ok(()) => ProcessExit::Stopped,
        Err(error) => {
            eprintln!("kvorum: cannot write to {}: {error}", dir.display());
            ProcessExit::CommandFailed
        }
    }
}

/// Writes to standard output. A reader that closes the pipe early is no error.
fn print(text: &str) -> ProcessExit {
    let _ = io::stdout().write_all(text.as_bytes());
    ProcessExit::Stopped
}

fn command() -> Command {
    let serve = Command::new("serve")
        .about("Run a member (the default)")
        .arg(Arg::new(EXISTING).long(EXISTING).action(ArgAction::SetTrue).help(
            "Start only a member that `kvorum init` or `kvorum join` has made here, or one of an --initial-cluster, as \
             the packaged service does; without it, a start with an empty data directory creates a cluster",
        ))
        .after_help(EXIT_CODES);

    let shell = Arg::new("shell")
        .required(true)
        .value_parser(value_parser!(Shell));
    let dir = Arg::new("dir")
        .value_name("DIR")
        .required(true)
        .value_parser(value_parser!(PathBuf));

    with_flags(Command::new("kvorum"))
        .about("A key-value store with etcd's v3 API in one static binary")
        .version(env!("CARGO_PKG_VERSION"))
        .args_conflicts_with_subcommands(true)
        .subcommands(commands::all().into_iter().map(|tool| tool.0))
        .subcommands(commands::ctl::commands())
        .subcommand(with_flags(serve))
        .subcommand(Command::new("version").about("Print the version"))
        .subcommand(
            Command::new("completions")
                .about("Print shell completions")
                .arg(shell),
        )
        .subcommand(
            Command::new("man")
                .about("Write the manual pages into a directory")
                .arg(dir),
        )
        .after_help(EXIT_CODES)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_well_formed() {
        command().debug_assert();
    }

    #[test]
    fn serve_is_the_default_and_takes_the_same_flags() {
        for words in [
            vec!["kvorum", "--name", "a"],
            vec!["kvorum", "serve", "--name=a"],
        ] {
            let matches = command().try_get_matches_from(words).expect("parses");
            let matches = matches.subcommand().map_or(&matches, |(_, inner)| inner);
            assert_eq!(flags(matches), [("name", "a".to_owned())]);
        }
    }

    #[test]
    fn a_switch_alone_says_true_and_takes_nothing_of_what_follows() {
        for (words, said) in [
            (vec!["kvorum", "--peer-allow-plain", "--name", "a"], "true"),
            (vec!["kvorum", "--name", "a", "--peer-allow-plain"], "true"),
            (
                vec!["kvorum", "--peer-allow-plain=false", "--name", "a"],
                "false",
            ),
            (
                vec!["kvorum", "--peer-allow-plain", "false", "--name", "a"],
                "false",
            ),
        ] {
            let read = join_bool_values(words.iter().map(OsString::from));
            let matches = command().try_get_matches_from(read).expect("parses");
            let expected = [
                ("name", "a".to_owned()),
                ("peer-allow-plain", said.to_owned()),
            ];
            assert_eq!(flags(&matches), expected, "{words:?}");
        }
    }

    #[test]
    fn a_switch_leaves_a_token_and_a_subcommand_alone() {
        let words = ["kvorum", "join", "--auto-promote", "kv1.x"];
        let read = join_bool_values(words.iter().map(OsString::from));
        let matches = command().try_get_matches_from(read).expect("parses");
        let (_, join) = matches.subcommand().expect("join");
        assert_eq!(
            join.get_one::<String>("token").map(String::as_str),
            Some("kv1.x")
        );
        assert_eq!(flags(join), [("auto-promote", "true".to_owned())]);
    }

    #[test]
    fn an_unknown_flag_is_refused_with_the_nearest_one() {
        let error = command()
            .try_get_matches_from(["kvorum", "--data-dri", "x"])
            .expect_err("unknown");
        assert!(error.to_string().contains("--data-dir"), "{error}");
    }
}
