//! `kvorum etcd`: runs a member with etcd's flags, environment variables, configuration file and defaults.

use std::ffi::OsString;
use std::fmt::Write as _;

use kvorum_daemon::config::etcd;
use kvorum_daemon::config::etcd::{Effect, EtcdCommand, EtcdFlag, EtcdFlags};
use kvorum_daemon::exit::ProcessExit;
use kvorum_v3rpc::SERVER_VERSION;

use crate::print;

/// Parses etcd's command line, or returns `None` unless invoked as etcd. `Err` holds the exit code if no member is to
/// be started, as after `--help`.
pub(crate) fn parse(
    args: impl Iterator<Item = OsString>,
) -> Option<Result<EtcdFlags, ProcessExit>> {
    Some(match etcd::parse(etcd::etcd_args(args)?) {
        Ok(EtcdCommand::Start(flags)) => Ok(flags),
        Ok(EtcdCommand::Help) => Err(print(&help())),
        Ok(EtcdCommand::Version) => Err(print(&version())),
        Err(error) => {
            eprintln!("kvorum: {error}");
            Err(ProcessExit::InvalidConfig)
        }
    })
}

/// Returns the version in the format of `etcd --version`. Tools parse the first line.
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
    let mut text = "Usage: etcd [flags]\n\nRun a kvorum member as a drop-in replacement for etcd. Each flag can also \
                    be set as an\nenvironment variable (ETCD_DATA_DIR) or in --config-file.\n\nFlags:\n"
        .to_owned();
    for flag in etcd::FLAGS {
        // Writing to a string cannot fail.
        let _ = writeln!(
            text,
            "  --{} '{}'\n    {}",
            flag.name,
            flag.default,
            description(flag)
        );
    }

    text
}

/// Describes in one line what a flag does in kvorum.
fn description(flag: &EtcdFlag) -> String {
    match flag.effect {
        Effect::Is(name) if name == flag.name => {
            let option = kvorum_settings::host_setting(name);
            option.map_or_else(String::new, |option| format!("{}.", option.help))
        }
        Effect::Is(name) => format!("Sets {name}."),
        Effect::Own(description) => format!("In kvorum: {description}."),
        Effect::NotNeeded(reason) => format!("Not needed: {reason}."),
        Effect::Ignored(reason) => format!("No effect: {reason}."),
        Effect::Rejected(reason) => format!("Unsupported: {reason}."),
    }
}
