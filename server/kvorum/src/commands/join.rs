//! `kvorum join` and `kvorum rejoin`: add this machine to a cluster, or get a new certificate for its member, by join
//! token.

use std::io::{Read as _, Write as _};
use std::net::IpAddr;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use clap::{Arg, ArgMatches, Command};
use kvorum_console::admin_socket::StatusReport;
use kvorum_console_api::MemberRole;
use kvorum_member::ca::{self, JoinError, JoinOptions, JoinedMember};
use kvorum_pki::{JoinToken, shell_quote as word};
use zeroize::Zeroizing;

use super::cert::by_token;
use super::endpoint::listed;
use super::service::{self, Flags};
use super::{failed, path, path_of, read_settings, report, text_of};
use crate::config::{self, Config, SingleAddress};
use crate::data_dir::owner;
use crate::exit::ProcessExit;
use crate::host::{network, own_address};
use crate::{cli_flags, member_pki};

/// Stands for a token on standard input.
const STDIN: &str = "-";
/// Maximum length of a token, bytes.
const TOKEN_BYTES_MAX: u64 = 4096;
/// Time limit of a join, long enough for an election or another membership change.
pub(super) const PATIENCE: Duration = Duration::from_secs(60);
const NAME: &str = "name";
const OUT_DIR: &str = "out-dir";

/// Returns the command line definition of `join`.
pub(super) fn command() -> Command {
    let command = Command::new("join")
        .about("Make this machine a member of a cluster, with a token of `kvorum token create`")
        .after_help(
            "As root on a machine where kvorum is installed, this does everything: it takes the settings of \
             /etc/kvorum/kvorum.toml, starts the service, and waits until the member votes. --advertise is the address \
             at which the other members reach this machine, if it differs from the one it connects from.\n\n\
             Elsewhere, or with --data-dir, give the settings that the member will run with, and start it with the same \
             ones afterwards.\n\n\
             The token works once; the same command may be repeated if its response was lost.\n\n\
             With a token for a client, give --out-dir and nothing else: the machine gets a key and a certificate, \
             and becomes no member.",
        )
        .arg(path(
            OUT_DIR,
            "DIR",
            "Directory for USER.key, USER.crt and ca.crt, with a token for a client",
        ));
    cli_flags::with_flags(command.arg(token()))
}

/// Returns the command line definition of `rejoin`.
pub(super) fn rejoin_command() -> Command {
    let command = Command::new("rejoin")
        .about("Get a new certificate for the member on this host if its keys are lost or revoked, or it never had one")
        .after_help(
            "The token comes from `kvorum token create --role rejoin --member ID`. The other files of the member are \
             not changed. A member that has run without certificates gets its first one in this way, after `kvorum ca \
             create` on another member.",
        );
    cli_flags::with_flags(command.arg(token()))
}

fn token() -> Arg {
    Arg::new("token")
        .value_name("TOKEN")
        .required(true)
        .help("Token, which begins with kv1., or - to read it from standard input")
}

/// Executes `join`.
pub(super) fn run(matches: &ArgMatches) -> ProcessExit {
    if let Some(out_dir) = matches.get_one::<PathBuf>(OUT_DIR) {
        return enrolled(matches, out_dir, "", &[]);
    }
    let flags = cli_flags::flags(matches);
    if service::is_ours() && service::is_meant(&flags) {
        with_token(matches, |token| report(join_service(flags, token)))
    } else {
        of_member(matches, join)
    }
}

/// Executes `cert client NAME --token TOKEN`.
pub(super) fn run_for_client(matches: &ArgMatches) -> ProcessExit {
    let endpoints = listed(&text_of(matches, "endpoints"), ',');
    let out_dir = path_of(matches, OUT_DIR);
    let user = text_of(matches, NAME);
    enrolled(matches, &out_dir, &user, &endpoints)
}

fn enrolled(matches: &ArgMatches, out_dir: &Path, user: &str, endpoints: &[String]) -> ProcessExit {
    with_token(matches, |token| {
        report(by_token(token, out_dir, user, endpoints))
    })
}

/// Executes `rejoin`.
pub(super) fn run_again(matches: &ArgMatches) -> ProcessExit {
    of_member(matches, rejoin)
}

fn of_member(
    matches: &ArgMatches,
    work: fn(&ArgMatches, &Config, &JoinToken) -> Result<String, String>,
) -> ProcessExit {
    with_token(matches, |token| match read_settings(matches) {
        Ok(settings) => report(work(matches, &settings, token)),
        Err(exit) => exit,
    })
}

fn with_token(matches: &ArgMatches, work: impl FnOnce(&JoinToken) -> ProcessExit) -> ProcessExit {
    let given = text_of(matches, "token");
    if given != STDIN {
        // Returns only on failure.
        return failed(&restart_without_token(&given));
    }
    match read_token() {
        Ok(token) => work(&token),
        Err(error) => failed(&error),
    }
}

/// Restarts this process with the token on standard input, as all users of a machine can read command lines.
fn restart_without_token(token: &str) -> String {
    let again = || -> std::io::Result<std::io::Error> {
        let (reader, mut writer) = std::io::pipe()?;
        writer.write_all(token.as_bytes())?;
        drop(writer);
        let words = std::env::args_os().skip(1);
        let words = words.map(|word| match word.to_string_lossy().strip_suffix(token) {
            Some("") => STDIN.into(),
            Some(flag @ "--token=") => format!("{flag}{STDIN}").into(),
            _ => word,
        });
        let mut command = std::process::Command::new("/proc/self/exe");
        Ok(command.args(words).stdin(Stdio::from(reader)).exec())
    };
    let error = again().unwrap_or_else(|error| error);

    format!(
        "this command cannot be restarted without the token in its arguments ({error}): give - and the token on \
         standard input"
    )
}

fn read_token() -> Result<JoinToken, String> {
    let mut text = Zeroizing::new(String::new());
    let read = std::io::stdin()
        .take(TOKEN_BYTES_MAX)
        .read_to_string(&mut text);
    read.map_err(|e| format!("standard input: {e}"))?;
    JoinToken::parse(text.trim()).map_err(|typo| typo.to_string())
}

fn join(matches: &ArgMatches, settings: &Config, token: &JoinToken) -> Result<String, String> {
    let mut flags = cli_flags::flags(matches);
    let read = |flags: &Flags| {
        let read = config::read(flags.clone(), std::env::vars_os());
        read.map_err(|problems| config::describe(&problems))
    };
    let settings = &with_address(&mut flags, settings.clone(), token, read)?;
    owner::check(
        &settings.data_dir,
        &format!("join{} TOKEN", words_of(&flags)),
    )?;
    member_pki::check_new(&settings.data_dir)?;

    let joined = use_token(token, settings)?.identity;
    Ok(format!(
        "this machine is member {:x} of cluster {:x}, with the name {}; it becomes a voter once it has caught up\n\n\
         start it:\n  {}\n",
        joined.member_id.0,
        joined.cluster_id.0,
        joined.name,
        start_command(flags, settings.advertise.is_some()),
    ))
}

/// Joins with the member of the installed service, starts it, and waits until it votes.
fn join_service(mut flags: Flags, token: &JoinToken) -> Result<String, String> {
    let settings = service::settings(&flags)?;
    let settings = &with_address(&mut flags, settings, token, service::settings)?;
    member_pki::check_new(&settings.data_dir)?;
    service::prepare(settings)?;

    let JoinedMember {
        identity: joined,
        stays_learner,
    } = use_token(token, settings)?;
    let has_joined = |report: &StatusReport| {
        let mut members = report.overview.members.iter();
        let own = members.find(|member| member.is_self);
        stays_learner || own.is_some_and(|own| own.role != MemberRole::Learner)
    };
    let report = service::start(settings, has_joined).map_err(|error| {
        format!(
            "this machine has joined as member {:x}, but {error}",
            joined.member_id.0
        )
    })?;

    let role = if stays_learner {
        "copies all data and does not vote, as its token was for a learner"
    } else {
        "votes"
    };
    Ok(format!(
        "This machine is member {:?} of the cluster and {role}. The cluster has {} members.\n\n\
         See how it is:\n  kvorum status\n",
        joined.name,
        report.overview.members.len()
    ))
}

/// Adds the local address of connections to the token's members, unless the settings have one for the other members.
fn with_address(
    flags: &mut Flags,
    settings: Config,
    token: &JoinToken,
    read: impl Fn(&Flags) -> Result<Config, String>,
) -> Result<Config, String> {
    if !member_pki::peer_urls(&settings).is_empty() {
        return Ok(settings);
    }
    flags.push((
        config::ADVERTISE,
        SingleAddress::auto(local_address(token)?).to_string(),
    ));
    read(flags)
}

/// Gets the certificates of a new member, and writes its files.
fn use_token(token: &JoinToken, settings: &Config) -> Result<JoinedMember, String> {
    // A name may lead to a router that forwards to this host, so it need not be a local address.
    own_address::check_resolvable(settings)?;
    owner::as_owner(&settings.data_dir, || {
        let joined = ca::join(token, &options(settings)).map_err(|error| error.to_string())?;
        member_pki::save_address(settings);
        Ok(joined)
    })
}

fn options(settings: &Config) -> JoinOptions {
    JoinOptions {
        data_dir: settings.data_dir.clone(),
        name: settings.name.clone(),
        peer_urls: member_pki::peer_urls(settings),
        retry_timeout: PATIENCE,
        on_retry: report_retry,
    }
}

/// Tells the reason of a failed attempt, as the next ones may take a minute.
fn report_retry(reason: &JoinError) {
    failed(&format!(
        "{reason}\ntrying again for {} s",
        PATIENCE.as_secs()
    ));
}

/// Returns the local address of connections to the token's members.
fn local_address(token: &JoinToken) -> Result<IpAddr, String> {
    let addresses = &token.addresses;
    let mut found = addresses
        .iter()
        .filter_map(|address| network::towards(address));
    found.next().ok_or_else(|| {
        format!(
            "this machine has no address from which it reaches {}: check its network, or add --advertise with the \
             address or name at which the other members reach it; for a client certificate only, add --out-dir",
            addresses.join(", ")
        )
    })
}

fn rejoin(_: &ArgMatches, settings: &Config, token: &JoinToken) -> Result<String, String> {
    let member_id = owner::as_owner(&settings.data_dir, || {
        ca::rejoin(token, &options(settings)).map_err(|error| error.to_string())
    })?;
    Ok(format!(
        "member {:x} has a new certificate: start it\n",
        member_id.0
    ))
}

/// Returns the flags as words of a command line, each after a space.
fn words_of(flags: &[(&'static str, String)]) -> String {
    let words = flags.iter();
    words
        .map(|(key, value)| format!(" --{key} {}", word(value)))
        .collect()
}

/// Returns the command that starts the member with the same settings, without those that it remembers.
fn start_command(mut flags: Vec<(&'static str, String)>, is_address_saved: bool) -> String {
    flags.retain(|(key, _)| *key != NAME && !(is_address_saved && *key == config::ADVERTISE));
    format!("kvorum{}", words_of(&flags))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_command_has_the_same_settings_and_no_token() {
        let words = [
            "join",
            "kv1.x",
            "--name",
            "b",
            "--advertise",
            "10.0.0.1",
            "--data-dir",
            "/var/lib/my kvorum",
        ];
        let matches = command().try_get_matches_from(words).expect("well formed");
        let line = |is_address_saved| start_command(cli_flags::flags(&matches), is_address_saved);
        assert_eq!(line(true), "kvorum --data-dir '/var/lib/my kvorum'");

        assert_eq!(
            line(false),
            "kvorum --data-dir '/var/lib/my kvorum' --advertise 10.0.0.1"
        );
    }
}
