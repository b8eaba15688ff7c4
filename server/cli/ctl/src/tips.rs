//! Leads from a rejected command line to the right one. The parser itself suggests only similar spellings.

use std::ffi::OsString;

use clap::Command;
use clap::error::{ContextKind, ContextValue, Error, ErrorKind};

/// The commands after which a word was rejected, the words, and the tip. `.` is kvorum itself, and `*` is any word.
#[rustfmt::skip]
const TIPS: &[(&str, &str, &str)] = &[
    (". keys", "set write put", "to write a key, run `kvorum put KEY VALUE`"),
    (". keys", "cat read get", "to read a key, run `kvorum get KEY`"),
    (". keys", "rm remove delete del", "to delete a key, run `kvorum del KEY`"),
    (".", "ls list", "to list a folder, run `kvorum keys list FOLDER`"),
    (". keys", "rollback roll-back revert undo", "to roll back a change, find its revisions with `kvorum keys changes FOLDER`, and pass them to `kvorum keys rollback --undo`"),
    (". keys", "import deploy apply", "to deploy files, run `kvorum keys import DIR --prefix FOLDER`"),
    (".", "export history changes copy rename", "this is a subcommand of `kvorum keys`"),
    (".", "health info", "to check the cluster, run `kvorum status`"),
    (".", "start run stop restart", "`kvorum serve` runs a member until Ctrl-C; the installed service is controlled with systemctl"),
    (".", "console dashboard ui login", "for a link to the console, run `kvorum admin login-link`"),
    (".", "-v", "for the version, run `kvorum version`"),
    ("backup snapshot", "restore", "to restore a cluster, run `kvorum restore --from SOURCE`"),
    ("backup", "create run save", "to take a backup, run `kvorum backup now`"),
    ("logs", "-n --tail", "for the last lines, run `kvorum logs | tail`"),
    ("cert", "renew", "run `kvorum app renew` or `kvorum admin renew`; members renew their own certificates"),
    ("upgrade", "*", "install the new package on every host, and then run `kvorum upgrade` without a version"),
    ("restore", "* --prefix --prune", "to restore a cluster, use --from SOURCE; to roll back keys, run `kvorum keys rollback`"),
    ("status logs events", "--config", "to select a member, use --data-dir DIR"),
    ("get del watch", "-r --recursive", "for all keys in a folder, use --prefix"),
    ("del", "--dry-run -y --yes", "this deletes without a confirmation; `kvorum get` with the same arguments shows the keys"),
    ("put", "--ttl", "run `kvorum lease grant SECONDS`, and pass its ID with --lease"),
    ("put", "-f --file --from-file", "to store a file, run `kvorum put KEY < FILE`"),
    ("export list changes browse", "--prefix", "leave out --prefix, and pass only its value"),
];

/// Names that different commands use for the same action.
const SYNONYMS: [&str; 3] = [
    "add create new grant",
    "remove delete del rm revoke unset",
    "list ls show status",
];
const FORMAT_FLAGS: &str = "--json --format --output -o --write-out -w";

/// Replaces the parser's suggestions if a better one is known. `root` has rejected `args`, which start with the binary's name.
#[must_use]
pub fn with_tip(mut error: Error, root: &Command, args: &[OsString]) -> Error {
    let rejected = match error.kind() {
        ErrorKind::UnknownArgument => error.get(ContextKind::InvalidArg),
        _ => error.get(ContextKind::InvalidSubcommand),
    };
    let Some(word) = rejected.map(ToString::to_string) else {
        return error;
    };

    let mut command = root;
    let mut name = ".";
    let mut rest = args.iter().skip(1).peekable();
    while let Some(child) = rest.peek().and_then(|arg| command.find_subcommand(arg)) {
        command = child;
        name = child.get_name();
        rest.next();
    }

    // The parser advises to pass an unknown flag as a value. That is rarely meant, and `del` would take it as the end of a range.
    if !contains("put lock elect watch", name) {
        error.remove(ContextKind::Suggested);
    }

    let starts_with_option = rest
        .peek()
        .is_some_and(|arg| arg.as_encoded_bytes().starts_with(b"-"));
    let tip = if starts_with_option && rest.any(|arg| command.find_subcommand(arg).is_some()) {
        Some("put the options after the command".to_owned())
    } else {
        find_tip(command, name, &word)
    };

    if let Some(tip) = tip {
        error.remove(ContextKind::SuggestedSubcommand);
        error.remove(ContextKind::SuggestedArg);
        error.insert(
            ContextKind::Suggested,
            ContextValue::StyledStrs(vec![tip.into()]),
        );
    }
    error
}

fn find_tip(command: &Command, name: &str, word: &str) -> Option<String> {
    for (commands, words, tip) in TIPS {
        let is_any = contains(words, "*") && !word.starts_with('-');
        if contains(commands, name) && (contains(words, word) || is_any) {
            return Some((*tip).to_owned());
        }
    }

    if contains(FORMAT_FLAGS, word) {
        return command
            .get_arguments()
            .find_map(|option| match option.get_long()? {
                "json" => Some("for JSON, use --json".to_owned()),
                "write-out" => Some("for JSON, use -w json".to_owned()),
                _ => None,
            });
    }

    let mut synonyms = SYNONYMS
        .iter()
        .find(|names| contains(names, word))?
        .split(' ');
    let known = synonyms.find(|name| command.find_subcommand(name).is_some())?;
    Some(format!("this subcommand is named '{known}'"))
}

fn contains(words: &str, word: &str) -> bool {
    words.split(' ').any(|listed| listed == word)
}
