//! Global options, and etcdctl's rules for parsing options and environment variables.

use std::convert::Infallible;
use std::env;
use std::path::PathBuf;
use std::time::Duration;

use clap::parser::ValueSource;
use clap::{ArgAction, ArgMatches, Args, Command, FromArgMatches as _};
use kvorum_pki::redact;
use kvorum_proto::parse_duration;

use crate::cobra::like_cobra;
use crate::failure::Failure;

const PREFIX: &str = "ETCDCTL_";
/// Known variables that do not correspond to a global option. `ETCDCTL_API` selected the API in old versions.
const OTHER_VARIABLES: [&str; 3] = [
    "ETCDCTL_API",
    "ETCDCTL_WATCH_KEY",
    "ETCDCTL_WATCH_RANGE_END",
];
/// The only global option without a variable.
const SITE: &str = "site";

/// Endpoints and certificates as specified by the user.
#[derive(Clone, Debug, Default)]
pub struct EndpointOptions {
    /// Addresses or URLs.
    pub endpoints: Vec<String>,
    /// Data directory of a member on this host.
    pub data_dir: Option<PathBuf>,
    /// Name of a site in the workstation's profile.
    pub site: Option<String>,
    /// Root certificates for verifying the members.
    pub trusted_ca: Option<PathBuf>,
    /// Client certificate chain.
    pub cert: Option<PathBuf>,
    /// Client private key.
    pub key: Option<PathBuf>,
}

impl EndpointOptions {
    /// Returns `true` if an option says which cluster to use.
    #[must_use]
    pub const fn selects_cluster(&self) -> bool {
        !self.endpoints.is_empty() || self.data_dir.is_some() || self.site.is_some()
    }
}

/// Options shared by all commands.
#[derive(Args, Clone, Debug)]
#[command(next_help_heading = "Global options")]
pub(crate) struct GlobalFlags {
    /// Client URLs of members; the first reachable one is used [default: the member on this host]
    #[arg(long, global = true, value_name = "URLS", value_delimiter = ',', value_parser = parse_list_item)]
    pub(crate) endpoints: Vec<String>,
    /// Data directory of the local member, which provides the default URLs and certificate [default: $KVORUM_DATA_DIR,
    /// ~/.local/state/kvorum or /var/lib/kvorum]
    #[arg(long, global = true, value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,
    /// Site that client.toml lists
    #[arg(long, global = true, value_name = "NAME", conflicts_with = "data_dir")]
    pub(crate) site: Option<String>,
    /// PEM root certificates for verifying the members
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) cacert: Option<PathBuf>,
    /// PEM client certificate chain
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) cert: Option<PathBuf>,
    /// PEM client private key
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) key: Option<PathBuf>,
    /// User, as NAME or NAME:PASSWORD; prompts for a missing password
    #[arg(long, global = true, value_name = "NAME")]
    pub(crate) user: Option<String>,
    /// Password; --user is then taken as the name only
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
    /// Print keys, values and IDs in hexadecimal
    #[arg(long, global = true)]
    pub(crate) hex: bool,
    /// Connection timeout
    #[arg(long, global = true, value_name = "DURATION", default_value = "2s", value_parser = parse_duration)]
    pub(crate) dial_timeout: Duration,
    /// Request timeout
    #[arg(long, global = true, value_name = "DURATION", default_value = "5s", value_parser = parse_duration)]
    pub(crate) command_timeout: Duration,
    /// Keepalive ping interval; values below 10s are raised to 10s
    #[arg(long, global = true, value_name = "DURATION", default_value = "2s", value_parser = parse_duration)]
    pub(crate) keepalive_time: Duration,
    /// Keepalive ping timeout
    #[arg(long, global = true, value_name = "DURATION", default_value = "6s", value_parser = parse_duration)]
    pub(crate) keepalive_timeout: Duration,
    /// Maximum request size [default: 2 MiB]
    #[arg(
        long,
        global = true,
        value_name = "BYTES",
        default_value = "0",
        hide_default_value = true
    )]
    pub(crate) max_request_bytes: usize,
    /// Maximum response size [default: 2 GiB]
    #[arg(
        long,
        global = true,
        value_name = "BYTES",
        default_value = "0",
        hide_default_value = true
    )]
    pub(crate) max_recv_bytes: usize,
    /// Connect without TLS unless certificate files or https:// URLs are given
    #[arg(long, global = true, value_name = "BOOL", action = ArgAction::Set, default_value = "true")]
    pub(crate) insecure_transport: bool,
    /// Skip verification of member certificates; for testing only
    #[arg(long, global = true)]
    pub(crate) insecure_skip_tls_verify: bool,
    /// Print the effective settings
    #[arg(long, global = true)]
    pub(crate) debug: bool,
}

impl GlobalFlags {
    /// Returns the options of a command without flags; `None` if a variable is invalid.
    pub(crate) fn from_variables() -> Option<Self> {
        let command = like_etcdctl(Self::augment_args(Command::new("ctl")));
        Self::from_arg_matches(&command.try_get_matches_from(["ctl"]).ok()?).ok()
    }

    /// Returns the options without the address, the credentials and the TLS options that variables have set.
    pub(crate) fn without_connection_variables(&self, matches: &ArgMatches) -> Self {
        let is_flag = |id| matches.value_source(id) == Some(ValueSource::CommandLine);
        let mut flags = self.clone();

        flags.endpoints.retain(|_| is_flag("endpoints"));
        for (id, path) in [
            ("data_dir", &mut flags.data_dir),
            ("cacert", &mut flags.cacert),
            ("cert", &mut flags.cert),
            ("key", &mut flags.key),
        ] {
            path.take_if(|_| !is_flag(id));
        }
        flags.user.take_if(|_| !is_flag("user"));
        flags.password.take_if(|_| !is_flag("password"));
        flags.insecure_skip_tls_verify &= is_flag("insecure_skip_tls_verify");
        flags.insecure_transport |= !is_flag("insecure_transport");
        flags
    }

    pub(crate) fn endpoint_options(&self) -> EndpointOptions {
        EndpointOptions {
            endpoints: self.endpoints.clone(),
            data_dir: self.data_dir.clone(),
            site: self.site.clone(),
            trusted_ca: self.cacert.clone(),
            cert: self.cert.clone(),
            key: self.key.clone(),
        }
    }
}

/// Makes a command parse options as etcdctl does: [`like_cobra`], and with environment variables for the global options.
pub(crate) fn like_etcdctl(command: Command) -> Command {
    like_cobra(with_variables(command))
}

fn with_variables(command: Command) -> Command {
    command
        .mut_args(|arg| {
            let variable = variable(arg.get_id().as_str());
            let is_set = env::var_os(&variable).is_some_and(|value| !value.is_empty());
            if arg.is_global_set() && is_set && arg.get_id() != SITE {
                arg.env(variable).hide_env(true)
            } else {
                arg
            }
        })
        .mut_subcommands(with_variables)
}

/// Returns the name of an option's environment variable.
fn variable(id: &str) -> String {
    format!("{PREFIX}{}", id.to_uppercase())
}

/// Parses an item of a list. etcdctl reads lists as CSV, so an item may be in double quotes.
fn parse_list_item(text: &str) -> Result<String, Infallible> {
    let text = text.trim();
    let unquoted = text
        .strip_prefix('"')
        .and_then(|rest| rest.strip_suffix('"'));
    Ok(unquoted.unwrap_or(text).trim().to_owned())
}

/// Rejects options that are set both by flag and by variable, and warns about unknown variables. With `--debug`, prints
/// all values. `allows_both` is for a command line whose flags replace the variables.
pub(crate) fn check_variables(
    command: &Command,
    matches: &ArgMatches,
    allows_both: bool,
) -> Result<(), Failure> {
    let known: Vec<(&str, String)> = command
        .get_arguments()
        .map(|arg| arg.get_id().as_str())
        .filter(|id| *id != SITE)
        .map(|id| (id, variable(id)))
        .collect();
    for (id, variable) in &known {
        let is_flag = matches.value_source(id) == Some(ValueSource::CommandLine);
        if is_flag && !allows_both && env::var_os(variable).is_some() {
            return Err(Failure::error(format!(
                "environment variable {variable} conflicts with --{}: set only one of them",
                id.replace('_', "-")
            )));
        }
    }

    if matches.get_flag("debug") {
        for (id, variable) in known.iter().filter(|(id, _)| *id != "password") {
            let values: Vec<_> = matches
                .get_raw(id)
                .into_iter()
                .flatten()
                .map(|value| value.to_string_lossy())
                .collect();
            let values = values.join(",");
            match values.split_once(':').filter(|_| *id == "user") {
                Some((name, _)) => eprintln!("{variable}={name}:{}", redact::HIDDEN),
                None => eprintln!("{variable}={values}"),
            }
        }
    }

    for (name, _) in env::vars_os() {
        let name = name.to_string_lossy();
        let is_known = known.iter().any(|(_, known)| *known == name)
            || OTHER_VARIABLES.contains(&name.as_ref());
        if name.starts_with(PREFIX) && !is_known {
            eprintln!("Warning: unrecognized environment variable {name}");
        }
    }

    Ok(())
}

/// Parses a line of interactive input by etcdctl's rules.
pub(crate) fn parse<P: clap::Parser>(
    words: impl Iterator<Item = std::ffi::OsString>,
) -> Result<P, clap::Error> {
    let matches = like_etcdctl(P::command()).try_get_matches_from(words)?;
    P::from_arg_matches(&matches)
}
