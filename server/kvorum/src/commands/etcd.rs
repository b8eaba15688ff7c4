//! `kvorum etcd`: a member with the flags, variables, configuration file and defaults of etcd.

use std::ffi::OsString;
use std::fmt::Write as _;

use kvorum_v3rpc::SERVER_VERSION;

use super::{failed, print};
use crate::config::etcd::{self, Effect, EtcdCommand, EtcdFlag, EtcdFlags};
use crate::exit::ProcessExit;

/// Returns the settings of a member if the program is called as etcd. The error is the exit code of a command that is done,
/// such as `--help`.
pub(crate) fn parse(
    words: impl Iterator<Item = OsString>,
) -> Option<Result<EtcdFlags, ProcessExit>> {
    Some(match etcd::parse(etcd::etcd_words(words)?) {
        Ok(EtcdCommand::Start(flags)) => Ok(flags),
        Ok(EtcdCommand::Help) => Err(print(&help())),
        Ok(EtcdCommand::Version) => Err(print(&version())),
        Err(reason) => {
            failed(&reason);
            Err(ProcessExit::InvalidConfig)
        }
    })
}

/// Returns the version in the lines of `etcd --version`, the first of which programs read.
fn version() -> String {
    format!(
        "etcd Version: {SERVER_VERSION}\nGit SHA: kvorum {}\nGo Version: none\nGo OS/Arch: linux/{}\n",
        env!("CARGO_PKG_VERSION"),
        match std::env::consts::ARCH {
            "x86_64" => "amd64",
            "aarch64" => "arm64",
            other => other,
        }
    )
}

fn help() -> String {
    let mut text = "Usage: etcd [flags]\n\nRun a kvorum member in the place of an etcd. Each flag is also a variable \
                    (ETCD_DATA_DIR) and a key of the file in --config-file.\n\nFlags:\n"
        .to_owned();
    for flag in etcd::FLAGS {
        // Writing to a string cannot fail.
        let _ = writeln!(
            text,
            "  --{} '{}'\n    {}",
            flag.name,
            flag.default,
            meaning(flag)
        );
    }

    text
}

/// Returns what a flag does here, in one line.
fn meaning(flag: &EtcdFlag) -> String {
    match flag.effect {
        Effect::Is(name) if name == flag.name => {
            let option = crate::config::KEYS.iter().find(|key| key.name == name);
            option.map_or_else(String::new, |option| format!("{}.", option.help))
        }
        Effect::Is(name) => format!("The setting {name}."),
        Effect::Own(meaning) => format!("Here: {meaning}."),
        Effect::NotNeeded(reason) => format!("Not needed: {reason}."),
        Effect::Ignored(reason) => format!("No effect: {reason}."),
        Effect::Refused(reason) => format!("Refused: {reason}."),
    }
}
