//! Walks the command tree and checks its conventions. `tests/it/remote_admin.rs` checks the output of each report.

use std::fs;
use std::path::{Path, PathBuf};

use clap::Command;

use crate::cli::{command, completions, try_parse};
use crate::ctl::{UNLISTED_SHORTCUTS, is_command};

/// Last words of the commands that print no data, only what they have done. All others take `--json`.
const ACTIONS: &str = "accept admit completions convert-to-etcd create demo dismiss download finalize force-single import init join man \
    promote reinstate rejoin relocate remove renew revoke rotate serve set set-aside set-groups setup test unrevoke unset update upgrade";

/// Last words of the commands that destroy something, and so ask first.
const DESTRUCTIVE: &str =
    "delete-prefix finalize force-single remove rename replace reset restore revoke rollback";

/// Words that would make a flag select another operation.
const VERBS: &str = "add create delete finalize force-single list plan reissue remove renew restore revoke rollback show";

fn contains(words: &str, word: &str) -> bool {
    words.split(' ').any(|listed| listed == word)
}

/// Returns `true` for the commands that keep etcd's interface.
fn is_from_etcd(name: &str) -> bool {
    is_command(name) || name == "etcd"
}

/// Returns the commands below `parent` that can be run, with their full names.
fn runnable(parent: &Command, prefix: &str) -> Vec<(String, Command)> {
    let mut found = Vec::new();
    for child in parent.get_subcommands() {
        let name = format!("{prefix}{}", child.get_name());
        if is_from_etcd(&name) {
            continue;
        }

        if !child.is_subcommand_required_set() {
            found.push((name.clone(), child.clone()));
        }
        found.extend(runnable(child, &format!("{name} ")));
    }
    found
}

#[test]
fn verbs_are_subcommands_and_reports_have_json() {
    let commands = runnable(&command(), "");
    assert!(commands.len() > 50, "{}", commands.len());

    for (name, command) in commands {
        assert!(command.get_about().is_some(), "{name} has no description");

        let flags: Vec<_> = command
            .get_arguments()
            .filter_map(clap::Arg::get_long)
            .collect();
        for flag in &flags {
            assert!(
                !contains(VERBS, flag),
                "make `{name} --{flag}` a subcommand"
            );
        }

        let is_action = contains(ACTIONS, command.get_name()) || name == "notify add";
        assert!(
            is_action || flags.contains(&"json"),
            "add --json to `{name}`"
        );
    }
}

#[test]
fn commands_ask_and_connect_alike() {
    for (name, command) in runnable(&command(), "") {
        let flag = |long| {
            command
                .get_arguments()
                .find(|arg| arg.get_long() == Some(long))
        };

        // An unused token is replaced with one command.
        if contains(DESTRUCTIVE, command.get_name()) && name != "token revoke" {
            assert!(flag("yes").is_some(), "add YesFlag to `{name}`");
        }
        assert!(
            flag("yes").is_none_or(|yes| yes.get_short() == Some('y')),
            "{name}"
        );

        if flag("endpoints").is_some() {
            assert!(
                flag("site").and(flag("data-dir")).is_some(),
                "use EndpointArgs in `{name}`"
            );
        }

        let details = command.get_after_help().map(ToString::to_string);
        assert!(
            details.unwrap_or_default().matches("Example").count() <= 1,
            "{name}"
        );
    }
}

#[test]
fn completions_have_all_shortcuts_with_their_connection_flags() {
    let script = completions(clap_complete::Shell::Fish);
    for name in ["get", "user", "role", "auth", "lease", "lock", "txn"]
        .into_iter()
        .chain(UNLISTED_SHORTCUTS)
    {
        let is_own = |line: &&str| line.contains(&format!("using_subcommand {name}"));
        assert!(
            script
                .lines()
                .filter(is_own)
                .any(|line| line.contains("-l site")),
            "{name}"
        );
    }
}

#[test]
fn help_fits_one_screen_and_names_every_command() {
    let help = try_parse(["kvorum", "--help"].into_iter().map(Into::into))
        .expect_err("help")
        .to_string();
    assert!(help.trim_end().lines().count() <= 46, "{help}");
    assert!(help.lines().all(|line| line.len() <= 100), "{help}");
    assert!(!help.contains("--data-dir"), "{help}");

    let (list, footer) = help.split_once("Also: ").expect("a footer");
    for subcommand in command().get_subcommands() {
        let name = subcommand.get_name();
        let is_listed = list.contains(&format!("\n  {name}  "));
        let is_mentioned = footer.split([' ', ',', '.']).any(|word| word == name);
        assert!(
            is_listed || is_mentioned,
            "add {name} to a group in cli/help.rs"
        );
    }
}

fn text_files(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).expect("the directory is in the repository");
    let paths = entries.map(|entry| entry.expect("the entry is readable").path());
    let files = paths.flat_map(|path| {
        if path.is_dir() {
            text_files(&path)
        } else {
            vec![path]
        }
    });
    files
        .filter(|path| {
            path.extension()
                .is_some_and(|extension| extension == "rs" || extension == "md")
        })
        .collect()
}

/// Returns the first word of a command line that the command tree does not have.
fn unknown_word<'a>(root: &Command, line: &'a str) -> Option<&'a str> {
    let is_name = |word: &str| {
        word.starts_with(|first: char| first.is_ascii_lowercase())
            && word
                .chars()
                .all(|letter| letter.is_ascii_lowercase() || letter == '-')
    };

    let mut command = root;
    for word in line
        .split_whitespace()
        .take_while(|word| !["|", "&&", "--"].contains(word))
    {
        let is_top = std::ptr::eq(command, root);
        if is_top && is_from_etcd(word) {
            return None;
        }

        if let Some(flag) = word
            .strip_prefix("--")
            .and_then(|flag| flag.split('=').next())
        {
            let mut known = command
                .get_arguments()
                .filter_map(clap::Arg::get_long)
                .chain(["help", "version"]);
            if is_name(flag) && !known.any(|known| known == flag) {
                return Some(word);
            }
        } else if let Some(child) = command.find_subcommand(word) {
            command = child;
        } else if is_name(word)
            && (command.is_subcommand_required_set() || is_top && line.starts_with(word))
        {
            return Some(word);
        }
    }
    None
}

/// Advice is read during an incident, and most of it is in messages that no other test runs.
#[test]
fn messages_and_manual_name_only_existing_commands() {
    let root = command();
    assert_eq!(unknown_word(&root, "cert client app"), Some("client"));
    assert_eq!(
        unknown_word(&root, "upgrade --finalize"),
        Some("--finalize")
    );

    let repository = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..");
    let files = ["server", "ui/src", "ui/logic/src", "assets/manual"]
        .map(|dir| text_files(&repository.join(dir)));
    let mut problems = Vec::new();
    for path in files.concat() {
        // Joins the continued lines of string literals and shell commands.
        let text = fs::read_to_string(&path)
            .expect("the file is UTF-8")
            .replace("\\\n", " ");
        let starts = ["`kvorum ", "sudo kvorum "].iter();
        for rest in starts.flat_map(|start| text.split(start).skip(1)) {
            let line = rest
                .split(['`', '"', '\n', '\\'])
                .next()
                .unwrap_or_default();
            if let Some(word) = unknown_word(&root, line.trim_start()) {
                problems.push(format!("{}: {word} in {line:?}", path.display()));
            }
        }
    }
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}
