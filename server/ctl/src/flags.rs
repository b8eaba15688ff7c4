//! Options of all commands, and the rules by which etcdctl reads options.

use std::env;
use std::path::PathBuf;
use std::time::Duration;

use clap::parser::ValueSource;
use clap::{ArgAction, ArgMatches, Args, Command};

use crate::failure::Failure;
use crate::output::go_text::parse_duration;

const PREFIX: &str = "ETCDCTL_";
/// User of the other cluster that `shadow` connects to, and the password, which the list of processes would show.
pub(crate) const OTHER_USER: &str = "ETCDCTL_OTHER_USER";
pub(crate) const OTHER_PASSWORD: &str = "ETCDCTL_OTHER_PASSWORD";
/// Variables that are no options of all commands. The first selected the API of old versions.
const OTHER_VARIABLES: [&str; 5] = [
    OTHER_USER,
    OTHER_PASSWORD,
    "ETCDCTL_API",
    "ETCDCTL_WATCH_KEY",
    "ETCDCTL_WATCH_RANGE_END",
];

/// Options of all commands.
#[derive(Args, Clone, Debug)]
#[command(next_help_heading = "Options of all commands")]
pub(crate) struct GlobalFlags {
    /// Client URLs of members, the first reachable one is used; those of the member on this machine if not given
    #[arg(long, global = true, value_name = "URLS", value_delimiter = ',')]
    pub(crate) endpoints: Vec<String>,
    /// Data directory of the member on this machine, whose URLs and certificate are used if none are given [default:
    /// $KVORUM_DATA_DIR or /var/lib/kvorum]
    #[arg(long, global = true, value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,
    /// PEM root certificates for verifying the members
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) cacert: Option<PathBuf>,
    /// PEM certificate chain of the client
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) cert: Option<PathBuf>,
    /// PEM private key that belongs to it
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) key: Option<PathBuf>,
    /// User, with or without :password, which is asked for if missing
    #[arg(long, global = true, value_name = "NAME")]
    pub(crate) user: Option<String>,
    /// Password of the user; the name then has none
    #[arg(long, global = true, value_name = "TEXT")]
    pub(crate) password: Option<String>,
    /// Output format: simple, json, table, fields or protobuf
    #[arg(
        short = 'w',
        long,
        global = true,
        value_name = "FORMAT",
        default_value = "simple"
    )]
    pub(crate) write_out: String,
    /// Print keys, values and ids as hexadecimal numbers
    #[arg(long, global = true)]
    pub(crate) hex: bool,
    /// Time limit for connecting
    #[arg(long, global = true, value_name = "DURATION", default_value = "2s", value_parser = parse_duration)]
    pub(crate) dial_timeout: Duration,
    /// Time limit for a request
    #[arg(long, global = true, value_name = "DURATION", default_value = "5s", value_parser = parse_duration)]
    pub(crate) command_timeout: Duration,
    /// Interval of pings on an open connection; less than 10s counts as 10s
    #[arg(long, global = true, value_name = "DURATION", default_value = "2s", value_parser = parse_duration)]
    pub(crate) keepalive_time: Duration,
    /// Time in which a ping must be answered
    #[arg(long, global = true, value_name = "DURATION", default_value = "6s", value_parser = parse_duration)]
    pub(crate) keepalive_timeout: Duration,
    /// Size of the largest request that is sent [default: 2 MiB]
    #[arg(
        long,
        global = true,
        value_name = "BYTES",
        default_value = "0",
        hide_default_value = true
    )]
    pub(crate) max_request_bytes: usize,
    /// Size of the largest response that is received [default: 2 GiB]
    #[arg(
        long,
        global = true,
        value_name = "BYTES",
        default_value = "0",
        hide_default_value = true
    )]
    pub(crate) max_recv_bytes: usize,
    /// Without certificate files and https:// URLs, connect without TLS
    #[arg(long, global = true, value_name = "BOOL", action = ArgAction::Set, default_value = "true")]
    pub(crate) insecure_transport: bool,
    /// Accept any certificate of the members: for tests only
    #[arg(long, global = true)]
    pub(crate) insecure_skip_tls_verify: bool,
    /// Print the settings in use
    #[arg(long, global = true)]
    pub(crate) debug: bool,
}

/// Makes a command read its options as etcdctl does: switches take `=true` and `=false`, values may begin with `-`, the
/// last one counts, and the options of all commands are variables, too.
pub(crate) fn like_etcdctl(command: Command) -> Command {
    command
        .infer_subcommands(true)
        .args_override_self(true)
        .mut_args(|arg| {
            let variable = variable(arg.get_id().as_str());
            let is_set = env::var_os(&variable).is_some_and(|value| !value.is_empty());
            let arg = if arg.is_global_set() && is_set {
                arg.env(variable).hide_env(true)
            } else {
                arg
            };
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
        .mut_subcommands(like_etcdctl)
}

/// Returns the variable for an option.
fn variable(id: &str) -> String {
    format!("{PREFIX}{}", id.to_uppercase())
}

fn parse_bool(text: &str) -> Result<bool, String> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(false),
        _ => Err("write true or false".to_owned()),
    }
}

/// Rejects options that are given twice, on the command line and in a variable, and warns of unknown variables. Prints all
/// values with `--debug`.
///
/// # Errors
/// Returns an error that names the variable.
pub(crate) fn check_variables(command: &Command, matches: &ArgMatches) -> Result<(), Failure> {
    let known: Vec<(&str, String)> = command
        .get_arguments()
        .map(|arg| arg.get_id().as_str())
        .map(|id| (id, variable(id)))
        .collect();
    for (id, variable) in &known {
        let is_flag = matches.value_source(id) == Some(ValueSource::CommandLine);
        if is_flag && env::var_os(variable).is_some() {
            return Err(Failure::error(format!(
                "the variable {variable} and the option --{} are both set: leave one of them out",
                id.replace('_', "-")
            )));
        }
    }

    if matches.get_flag("debug") {
        for (id, variable) in known.iter().filter(|(id, _)| *id != "password") {
            let values = matches.get_raw(id).into_iter().flatten();
            let values: Vec<_> = values.map(|value| value.to_string_lossy()).collect();
            eprintln!("{variable}={}", values.join(","));
        }
    }

    for (name, _) in env::vars_os() {
        let name = name.to_string_lossy();
        let is_known = known.iter().any(|(_, known)| *known == name)
            || OTHER_VARIABLES.contains(&name.as_ref());
        if name.starts_with(PREFIX) && !is_known {
            eprintln!("Warning: no option has the variable {name}");
        }
    }

    Ok(())
}

/// Parses words as these commands or options.
///
/// # Errors
/// Returns the parser's error.
pub(crate) fn parse<P: clap::Parser>(
    words: impl Iterator<Item = std::ffi::OsString>,
) -> Result<P, clap::Error> {
    let matches = like_etcdctl(P::command()).try_get_matches_from(words)?;
    P::from_arg_matches(&matches)
}
