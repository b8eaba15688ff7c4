//! Command line of etcd, in the syntax of Go's flag package.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::path::Path;

use super::flags::{self, EtcdFlag, OBSOLETE, ValueFormat};

/// What a command line of etcd asks for.
#[derive(Debug)]
pub(crate) enum EtcdCommand {
    /// Run a member with these flags.
    Start(EtcdFlags),
    /// Print the help text.
    Help,
    /// Print the version.
    Version,
}

/// Flags of one command line.
#[derive(Clone, Debug, Default)]
pub(crate) struct EtcdFlags {
    /// Flags with their values, in their order.
    pub(super) given: Vec<(&'static EtcdFlag, String)>,
    /// Configuration file. etcd then ignores all other flags.
    pub(super) config_file: Option<String>,
}

/// Returns the words after the name of the program if it is called as etcd: under that name, or as `kvorum etcd`.
pub(crate) fn etcd_words(words: impl Iterator<Item = OsString>) -> Option<Vec<OsString>> {
    let mut words = words.peekable();
    let program = words.next()?;
    let is_etcd = Path::new(&program).file_name() == Some(OsStr::new("etcd"));
    let is_command = !is_etcd && words.next_if(|word| word == "etcd").is_some();
    (is_etcd || is_command).then(|| words.collect())
}

/// Parses the words after the name of the program.
///
/// # Errors
/// Returns the first mistake.
pub(crate) fn parse(words: Vec<OsString>) -> Result<EtcdCommand, String> {
    let mut flags = EtcdFlags::default();
    let mut names = BTreeMap::new();
    let mut words = words.into_iter();
    while let Some(word) = words.next() {
        let word = utf8(word)?;
        if word == "--" && words.len() == 0 {
            break;
        }

        let flag = word.strip_prefix("--").or_else(|| word.strip_prefix('-'));
        let flag = match flag {
            Some(flag) if !flag.is_empty() => flag,
            _ if matches!(word.as_str(), "gateway" | "grpc-proxy") => {
                return Err(format!(
                    "`etcd {word}` does not exist here: clients connect to the members themselves"
                ));
            }
            _ => return Err(format!("{word:?} is not a valid flag")),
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
            (None, false) => match words.next() {
                Some(value) => utf8(value),
                None => Err(format!("--{name} needs a value")),
            },
        };

        match known {
            Some(flag) => {
                if names
                    .insert(flag.name, name.to_owned())
                    .is_some_and(|earlier| earlier != name)
                {
                    let name = flag.name;
                    return Err(format!(
                        "cannot set --experimental-{name} and --{name} at the same time, please use --{name} only"
                    ));
                }

                // The last value counts.
                flags.given.retain(|(earlier, _)| earlier.name != flag.name);
                flags.given.push((flag, value()?));
            }
            None if name == "config-file" => flags.config_file = Some(value()?),
            None if OBSOLETE.contains(&name) => {
                value()?;
            }
            None => return Err(format!("no flag --{name}: see `etcd --help`")),
        }
    }

    Ok(EtcdCommand::Start(flags))
}

fn utf8(word: OsString) -> Result<String, String> {
    word.into_string()
        .map_err(|word| format!("{} is not valid UTF-8", word.display()))
}
