//! `kvorum ctl`: etcdctl's commands, with the certificates of the member on this machine.

use std::ffi::{OsStr, OsString};
use std::path::Path;
use std::process::ExitCode;

use clap::Command;

use super::endpoint::find_endpoints;

/// Name of the binary under which it has only these commands.
const ETCDCTL: &str = "etcdctl";
/// Commands that need no `ctl`.
const SHORTCUTS: [&str; 5] = ["get", "put", "del", "watch", "shadow"];

/// Returns the command line definitions, for help and completions.
pub(crate) fn commands() -> Vec<Command> {
    let all = kvorum_ctl::command();
    let shortcuts = SHORTCUTS.map(|name| all.find_subcommand(name).cloned());
    shortcuts.into_iter().flatten().chain([all]).collect()
}

/// Runs the command if it is one of these. They have etcdctl's errors and exit codes, and so their own parser.
pub(crate) fn run(words: impl Iterator<Item = OsString>) -> Option<ExitCode> {
    let words = ctl_words(words.collect())?;
    Some(kvorum_ctl::run(words, find_endpoints))
}

/// Returns the words for etcdctl's parser, the first of which is the name of the program.
fn ctl_words(mut words: Vec<OsString>) -> Option<Vec<OsString>> {
    let program = words
        .first()
        .and_then(|program| Path::new(program).file_name());
    if program == Some(OsStr::new(ETCDCTL)) {
        words[0] = ETCDCTL.into();
        return Some(words);
    }

    let command = words.get(1)?.to_str()?;
    if command == "ctl" {
        words.splice(..2, ["kvorum ctl".into()]);
    } else if SHORTCUTS.contains(&command) {
        words[0] = "kvorum".into();
    } else {
        return None;
    }

    Some(words)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_its_own_commands_go_to_etcdctls_parser() {
        for (words, expected) in [
            ("/usr/bin/etcdctl member list", Some("etcdctl|member|list")),
            ("./kvorum ctl get a", Some("kvorum ctl|get|a")),
            ("kvorum get a", Some("kvorum|get|a")),
            ("kvorum member list", None),
            ("kvorum", None),
        ] {
            let found = ctl_words(words.split(' ').map(OsString::from).collect());
            let found = found.map(|words| words.join(OsStr::new("|")));
            assert_eq!(found, expected.map(OsString::from), "{words}");
        }
    }
}
