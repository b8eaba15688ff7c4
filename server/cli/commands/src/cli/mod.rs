//! Top-level command line. The subcommands other than `serve` are defined in [`crate::Command`].

mod examples;
mod help;

use std::borrow::Cow;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use anyhow::{Context as _, Result};
use clap::{ArgMatches, Args, CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use clap_complete::{Shell, generate};
use kvorum_settings::host_settings;
use kvorum_v3rpc::SERVER_VERSION;
use serde_json::json;

use crate::output::report::JsonFlag;
use crate::output::terminal;
use crate::setting_flags::{HELP_ALL, SettingFlags, show_all};

const AFTER_HELP: &str = "\
Each setting can also be specified as an environment variable (KVORUM_DATA_DIR) or in the
configuration file (data-dir). Conflicting values are an error.

Exit codes:
  0  success, or shutdown on request
  1  disk failure, or the cluster to join is unreachable; for doctor and status: a check failed
  2  invalid flag, environment variable or configuration file
  3  the data directory cannot be opened or is not initialized
  4  failed to bind an address
  5  failed to start a thread or register a signal handler
  6  the member was removed from the cluster
  7  a subcommand failed or found corruption
A panic aborts the process with SIGABRT.";

/// A key-value store with etcd's v3 API in a single static binary
#[derive(Debug, Parser)]
#[command(name = "kvorum", version, args_conflicts_with_subcommands = true)]
struct Cli {
    #[command(flatten)]
    settings: SettingFlags,
    #[command(subcommand)]
    command: Option<CliCommand>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum CliCommand {
    /// Run a member; the default command
    #[command(after_help = AFTER_HELP)]
    Serve(ServeArgs),
    #[command(flatten)]
    Other(Box<crate::Command>),
    /// Print the version
    Version(JsonFlag),
    /// Generate a shell completion script
    Completions {
        /// Target shell
        shell: Shell,
    },
    /// Generate man pages
    Man {
        /// Output directory
        dir: PathBuf,
    },
}

#[derive(Debug, Args)]
pub(crate) struct ServeArgs {
    /// Start only if the data directory was initialized (`kvorum init`, `kvorum join`) or --initial-cluster is set.
    /// Otherwise, fail instead of creating a new cluster
    #[arg(long)]
    pub(crate) existing: bool,
    #[command(flatten)]
    pub(crate) settings: SettingFlags,
}

/// The parser and the arguments of this process. Building the parser takes a third of a short command's time.
static PARSED: OnceLock<(clap::Command, ArgMatches)> = OnceLock::new();

/// Parses the command line. Exits the process after printing help or a usage error.
pub(crate) fn parse() -> CliCommand {
    try_parse(std::env::args_os()).unwrap_or_else(|error| exit_with(error))
}

/// Returns the definition of all commands.
pub(crate) fn parser() -> Cow<'static, clap::Command> {
    match PARSED.get() {
        Some((parser, _)) => Cow::Borrowed(parser),
        None => Cow::Owned(command()),
    }
}

/// Returns the definition and the arguments of the subcommand that this process runs.
pub(crate) fn invocation() -> Option<(&'static clap::Command, &'static ArgMatches)> {
    let (parser, all_matches) = PARSED.get()?;
    let (mut command, mut matches) = (parser, all_matches);

    while let Some((name, arguments)) = matches.subcommand() {
        command = command.find_subcommand(name)?;
        matches = arguments;
    }
    Some((command, matches))
}

/// Prints help or a usage error, and exits the process.
pub(crate) fn exit_with(error: clap::Error) -> ! {
    let error = kvorum_ctl::without_secrets(error);
    let mut text = error.render().ansi().to_string();
    if error.use_stderr() {
        // Before the lines are wrapped, which could split a secret.
        text = kvorum_pki::redact::message(&text);
    }
    if let Some(width) = terminal::width() {
        text = help::fit(&text, width);
    }

    if error.use_stderr() {
        eprintln!("{}", text.trim_end());
    } else {
        anstream::print!("{text}");
    }
    std::process::exit(error.exit_code());
}

fn try_parse(args: impl Iterator<Item = OsString>) -> Result<CliCommand, clap::Error> {
    let mut args = join_bool_values(args);
    let mut command = help::group_commands(command());
    let help_all = format!("--{HELP_ALL}");
    if let Some(arg) = args.iter_mut().find(|arg| **arg == *help_all) {
        *arg = "--help".into();
        command = show_all(command);
        // Without a command, the settings are those of `serve`.
        if args.len() == 2 {
            args.insert(1, "serve".into());
        }
    }

    if let Some(width) = terminal::width() {
        command = help::arrange(command, width);
    }

    let matches = command
        .try_get_matches_from_mut(&args)
        .map_err(|error| kvorum_ctl::with_tip(error, &command, &args))?;
    let cli = Cli::from_arg_matches(&matches)?;
    PARSED.get_or_init(|| (command, matches));

    Ok(cli.command.unwrap_or(CliCommand::Serve(ServeArgs {
        existing: false,
        settings: cli.settings,
    })))
}

/// Rewrites `--flag true` to `--flag=true`, the only form in which clap accepts the value of a boolean setting.
fn join_bool_values(args: impl Iterator<Item = OsString>) -> Vec<OsString> {
    let is_bool_flag = |arg: &OsString| {
        let name = arg.to_str().and_then(|arg| arg.strip_prefix("--"));
        host_settings().any(|option| option.is_bool() && Some(option.name) == name)
    };

    let mut joined: Vec<OsString> = Vec::new();
    for arg in args {
        match joined.last_mut() {
            Some(flag) if (arg == "true" || arg == "false") && is_bool_flag(flag) => {
                flag.push("=");
                flag.push(arg);
            }
            _ => joined.push(arg),
        }
    }

    joined
}

pub(crate) fn version(json: JsonFlag) -> Result<String> {
    let version = env!("CARGO_PKG_VERSION");
    let report = json!({ "version": version, "etcd_api": SERVER_VERSION });
    json.render(&report, |_| {
        format!("kvorum {version} (etcd API {SERVER_VERSION})\n")
    })
}

pub(crate) fn completions(shell: Shell) -> String {
    let mut script = Vec::new();
    let mut command = crate::ctl::complete_shortcuts(command());
    generate(shell, &mut command, "kvorum", &mut script);
    String::from_utf8_lossy(&script).into_owned()
}

/// Writes one man page per subcommand.
pub(crate) fn write_man_pages(dir: &Path) -> Result<()> {
    std::fs::create_dir_all(dir)
        .and_then(|()| clap_mangen::generate_to(command().disable_help_subcommand(true), dir))
        .with_context(|| format!("failed to write man pages to {}", dir.display()))
}

/// Adds etcdctl's commands and `etcd` for help and completions only: `main` dispatches them before this parser runs.
pub(crate) fn command() -> clap::Command {
    let etcd = clap::Command::new("etcd")
        .about("Run a member with etcd's flags, environment variables and configuration file")
        .after_help("Run `kvorum etcd --help` for the flags.");

    // List them after kvorum's own commands.
    let others = crate::ctl::commands().into_iter().chain([etcd]);
    examples::add(add_short_yes(Cli::command()), &["kvorum"])
        .subcommands(others.map(|command| command.display_order(100)))
}

/// Gives every `--yes` its short form.
fn add_short_yes(command: clap::Command) -> clap::Command {
    command
        .mut_args(|arg| match arg.get_long() {
            Some("yes") => arg.short('y'),
            _ => arg,
        })
        .mut_subcommands(add_short_yes)
}

#[cfg(test)]
mod tests;
