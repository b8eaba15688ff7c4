//! The rules of Cobra, the Go library that parses the command lines of etcdctl and etcdutl.

use std::ffi::OsString;

use clap::{Arg, ArgAction, Command};

/// Makes a command parse as Cobra does: subcommands may be abbreviated, boolean flags accept `=true` and `=false`, values
/// may start with `-`, and the last occurrence wins. Pass its arguments through [`subcommands_first`].
#[must_use]
pub fn like_cobra(command: Command) -> Command {
    command
        .infer_subcommands(true)
        .args_override_self(true)
        .mut_args(|arg| {
            let is_on = arg.get_default_values() == ["true"];

            match arg.get_action() {
                ArgAction::Set | ArgAction::SetTrue
                    if is_on || matches!(arg.get_action(), ArgAction::SetTrue) =>
                {
                    arg.action(ArgAction::Set)
                        .value_name("BOOL")
                        .num_args(0..=1)
                        .require_equals(true)
                        .default_missing_value("true")
                        .default_value(if is_on { "true" } else { "false" })
                        .hide_default_value(!is_on)
                        .value_parser(parse_bool)
                }
                ArgAction::Set | ArgAction::Append if !arg.is_positional() => {
                    arg.allow_hyphen_values(true)
                }
                _ => arg,
            }
        })
        .mut_subcommands(like_cobra)
}

fn parse_bool(text: &str) -> Result<bool, &'static str> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(false),
        _ => Err("expected true or false"),
    }
}

/// Moves the names of the subcommands before all options, because Cobra accepts an option anywhere, and clap only after
/// its subcommand. `args` starts with the program name. An invalid command line is unchanged, for the parser to report.
#[must_use]
pub fn subcommands_first(root: &Command, mut args: Vec<OsString>) -> Vec<OsString> {
    let positions = find_subcommand(&[root], &args);
    for (depth, position) in positions.into_iter().flatten().enumerate() {
        args[depth + 1..=position].rotate_right(1);
    }

    args
}

/// Returns the positions of the names of the first subcommand below `path` that the arguments fit.
///
/// Only the subcommand determines whether the word after an option is its value: `--prefix` has one in `make-mirror`, but
/// not in `get`. Each subcommand is therefore tried with its own options.
fn find_subcommand(path: &[&Command], args: &[OsString]) -> Option<Vec<usize>> {
    let command = path.last()?;
    if !command.has_subcommands() {
        return name_positions(path, args);
    }

    command
        .get_subcommands()
        .find_map(|child| find_subcommand(&[path, &[child]].concat(), args))
}

/// Returns the positions of the names in `path` after the first, if only options of these commands precede them.
fn name_positions(path: &[&Command], args: &[OsString]) -> Option<Vec<usize>> {
    let mut positions = Vec::new();
    let mut position = 1;

    while let Some(command) = path.get(positions.len() + 1) {
        let word = args.get(position)?.to_string_lossy();
        if word.starts_with('-') {
            let mut options = path.iter().flat_map(|command| command.get_arguments());
            position += options.find_map(|option| word_count(option, &word))?;
        } else if command.get_name().starts_with(&*word) {
            positions.push(position);
            position += 1;
        } else {
            return None;
        }
    }

    Some(positions)
}

/// Returns the number of words that an option has with its value, or `None` if `word` is not this option.
fn word_count(option: &Arg, word: &str) -> Option<usize> {
    let attached = match word.strip_prefix("--") {
        Some(long) => long
            .strip_prefix(option.get_long()?)
            .filter(|rest| rest.is_empty() || rest.starts_with('='))?,
        None => word.strip_prefix('-')?.strip_prefix(option.get_short()?)?,
    };

    let needs_value = option.get_action().takes_values() && !option.is_require_equals_set();
    Some(if needs_value && attached.is_empty() {
        2
    } else {
        1
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn moves_only_names_of_subcommands() {
        let option = |name: &'static str| Arg::new(name).long(name);
        let get = Command::new("get").arg(option("prefix").action(ArgAction::SetTrue));
        let mirror = Command::new("mirror").arg(option("prefix"));
        let add = Command::new("add").arg(option("urls"));
        let root = like_cobra(
            Command::new("ctl")
                .arg(option("format").short('w').global(true))
                .subcommands([get, mirror, Command::new("member").subcommand(add)]),
        );

        for (given, expected) in [
            ("--prefix get a", "get --prefix a"),
            ("--prefix get mirror", "get --prefix mirror"),
            ("--prefix a mirror", "mirror --prefix a"),
            ("--prefix=true g a", "g --prefix=true a"),
            ("-w get get -w x", "get -w get -w x"),
            ("-wx member --urls add add a", "member add -wx --urls add a"),
            ("--urls -1 -w=x mem add", "mem add --urls -1 -w=x"),
            ("--urls a get", "--urls a get"),
            ("--prefixes get", "--prefixes get"),
            ("-- get", "-- get"),
            ("-w x member", "-w x member"),
            ("-w", "-w"),
        ] {
            let words = |line| {
                format!("ctl {line}")
                    .split(' ')
                    .map(OsString::from)
                    .collect::<Vec<_>>()
            };
            assert_eq!(subcommands_first(&root, words(given)), words(expected));
        }
    }
}
