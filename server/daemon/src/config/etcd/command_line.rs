//! etcd's command line, in the syntax of Go's `flag` package.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::path::Path;

use super::flags::{self, EtcdFlag, OBSOLETE, ValueFormat};

#[derive(Debug, thiserror::Error)]
pub enum UsageError {
    #[error("`etcd {0}` is not supported; connect clients directly to the members")]
    UnsupportedCommand(String),
    #[error("{0:?} is not a valid flag")]
    NotAFlag(String),
    #[error("unknown flag --{0}; see `etcd --help`")]
    UnknownFlag(String),
    #[error("--{0} requires a value")]
    MissingValue(String),
    #[error("cannot set --experimental-{0} and --{0} at the same time, please use --{0} only")]
    ExperimentalConflict(&'static str),
    #[error("{} is not valid UTF-8", .0.display())]
    InvalidUtf8(OsString),
}

#[derive(Debug)]
pub enum EtcdCommand {
    /// Run a member with these flags.
    Start(EtcdFlags),
    /// Print the help text.
    Help,
    /// Print the version.
    Version,
}

#[derive(Clone, Debug, Default)]
pub struct EtcdFlags {
    /// Flags and their values, in command-line order.
    pub(super) given: Vec<(&'static EtcdFlag, String)>,
    /// Configuration file. etcd then ignores all other flags.
    pub(super) config_file: Option<String>,
}

/// Returns the remaining arguments if the binary was invoked as `etcd` or as `kvorum etcd`.
pub fn etcd_args(args: impl Iterator<Item = OsString>) -> Option<Vec<OsString>> {
    let mut args = args.peekable();
    let program = args.next()?;
    let is_etcd = Path::new(&program).file_name() == Some(OsStr::new("etcd"));
    let is_command = !is_etcd && args.next_if(|arg| arg == "etcd").is_some();
    (is_etcd || is_command).then(|| args.collect())
}

/// Parses the arguments that follow the program name.
pub fn parse(args: Vec<OsString>) -> Result<EtcdCommand, UsageError> {
    let mut flags = EtcdFlags::default();
    let mut names = BTreeMap::new();
    let mut args = args.into_iter();
    while let Some(arg) = args.next() {
        let arg = utf8(arg)?;
        if arg == "--" && args.len() == 0 {
            break;
        }

        let flag = arg.strip_prefix("--").or_else(|| arg.strip_prefix('-'));
        let flag = match flag {
            Some(flag) if !flag.is_empty() => flag,
            _ if matches!(arg.as_str(), "gateway" | "grpc-proxy") => {
                return Err(UsageError::UnsupportedCommand(arg));
            }
            _ => return Err(UsageError::NotAFlag(arg)),
        };
        let (name, value) = match flag.split_once('=') {
            Some((name, value)) => (name, Some(value.to_owned())),
            None => (flag, None),
        };
        match name {
            "h" | "help" => return Ok(EtcdCommand::Help),
            "version" => return Ok(EtcdCommand::Version),
            _ => {}
        }

        let known = flags::find(name);
        let is_bool = known.is_some_and(|flag| flag.format == ValueFormat::Bool);
        let mut value = || match (value.clone(), is_bool) {
            (Some(value), _) => Ok(value),
            (None, true) => Ok("true".to_owned()),
            (None, false) => match args.next() {
                Some(value) => utf8(value),
                None => Err(UsageError::MissingValue(name.to_owned())),
            },
        };

        match known {
            Some(flag) => {
                if names
                    .insert(flag.name, name.to_owned())
                    .is_some_and(|earlier| earlier != name)
                {
                    return Err(UsageError::ExperimentalConflict(flag.name));
                }

                // The last value wins.
                flags.given.retain(|(earlier, _)| earlier.name != flag.name);
                flags.given.push((flag, value()?));
            }
            None if name == "config-file" => flags.config_file = Some(value()?),
            None if OBSOLETE.contains(&name) => {
                value()?;
            }
            None => return Err(UsageError::UnknownFlag(name.to_owned())),
        }
    }

    Ok(EtcdCommand::Start(flags))
}

fn utf8(arg: OsString) -> Result<String, UsageError> {
    arg.into_string().map_err(UsageError::InvalidUtf8)
}
