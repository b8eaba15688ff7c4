//! `kvorum join` and `kvorum member rejoin`: use a join token to add this host to a cluster or to replace its
//! member's certificate.

use std::net::IpAddr;

use anyhow::{Context as _, Result, anyhow};
use clap::Args;
use kvorum_admin_api::{MemberRole, StatusReport, endpoints};
use kvorum_daemon::config::{self, Flags, HostSettings, SingleAddress};
use kvorum_daemon::data_dir::owner;
use kvorum_daemon::host::{network, sudo};
use kvorum_daemon::startup::{bind, certificates, transport};
use kvorum_pki::{JoinToken, RootPin, certificates_from_pem, safe_path, secret_files};
use kvorum_storage::data_dir::{IDENTITY, Marker, PKI, STATE};
use kvorum_trust::{JoinError, JoinOptions, JoinedMember};
use kvorum_types::shell_quote;

use crate::client::AdminClient;
use crate::join_token::{JOIN_TIMEOUT, read_token};
use crate::setting_flags::{SettingFlags, save_for_later_starts};
use crate::{init, read_settings, service, set_aside};

pub(crate) const JOIN_HELP: &str = "\
As root on a host with the kvorum package, this reads /etc/kvorum/kvorum.toml, starts the service
and waits until the member becomes a voter. Use --advertise if peers reach this host at an address
other than the one it connects from.

Otherwise, or with --data-dir, pass the member's settings and then start it with the same settings.

--name, --advertise and --listen-console-url are saved for later starts. To reach the console from a
workstation, pass --listen-console-url https://0.0.0.0:2382.

A token is single-use, but the same command can be retried if the response was lost.";

pub(crate) const REJOIN_HELP: &str = "\
Create the token with `kvorum token create --role rejoin --member ID`. The member's other files are
not modified. This is also how a member that ran without certificates gets its first one, after
`kvorum ca create` on another member.";

const RESTORED_HINT: &str = "If the cluster was restored or recovered without this member, stop it, and repeat this command \
                             with --replace-files.\n";

/// Arguments of `join` and `member rejoin`.
#[derive(Debug, Args)]
pub(crate) struct TokenArgs {
    /// Join token (kv1.…), or - to read it from standard input
    pub(crate) token: String,
    #[command(flatten)]
    pub(crate) settings: SettingFlags,
}

#[derive(Debug, Args)]
pub(crate) struct JoinArgs {
    /// Move the files of the stopped member in the data directory to its folder `replaced`
    #[arg(long)]
    replace_files: bool,
    #[command(flatten)]
    pub(crate) member: TokenArgs,
}

impl JoinArgs {
    pub(crate) fn run(self) -> Result<String> {
        let token = read_token(&self.member.token)?;
        let flags = self.member.settings.flags;

        if service::can_manage() && service::is_targeted_by(&flags) {
            join_service(flags, &token, self.replace_files)
        } else {
            join(flags, &token, self.replace_files)
        }
    }
}

impl TokenArgs {
    pub(crate) fn rejoin(self) -> Result<String> {
        let token = read_token(&self.token)?;
        let settings = read_settings(&self.settings.flags)?;

        let member_id = owner::as_owner(&settings.data_dir, || {
            Ok(kvorum_trust::rejoin(&token, &options(&settings))?)
        })?;
        Ok(format!(
            "member {:x} has a new certificate and can be started\n",
            member_id.0
        ))
    }
}

fn join(mut flags: Flags, token: &JoinToken, replace_files: bool) -> Result<String> {
    let settings = read_settings(&flags)?;
    if !replace_files && is_current_member(&settings, token) {
        return Ok(format!(
            "this host is already a member of that cluster; nothing changed\n{RESTORED_HINT}"
        ));
    }

    let reread = |flags: &Flags| read_settings(flags).map_err(|error| anyhow!("{error}"));
    let settings = &with_address(&mut flags, settings, token, reread)?;
    owner::check(
        &settings.data_dir,
        &format!("join{} TOKEN", format_flags(&flags)),
    )?;
    if !replace_files {
        certificates::check_new(&settings.data_dir)?;
    }

    let JoinedMember {
        identity: joined,
        stays_learner,
        is_arbiter,
    } = use_token(token, settings, replace_files)?;
    let role = if stays_learner {
        "it stays a non-voting learner"
    } else if is_arbiter {
        "it becomes an arbiter once it has caught up"
    } else {
        "it becomes a voter once it has caught up"
    };
    Ok(format!(
        "this host is member {:x} of cluster {:x}, named {}; {role}\n{}\n\
         start it:\n  {}\n",
        joined.member_id.0,
        joined.cluster_id.0,
        joined.name,
        init::describe_console(settings, false),
        start_command(flags, settings.advertise.is_some()),
    ))
}

/// Joins as the installed service, starts it, and waits until it is a voter (unless the token is for a learner).
fn join_service(mut flags: Flags, token: &JoinToken, replace_files: bool) -> Result<String> {
    let settings = service::settings(&flags)?;
    if !replace_files && is_current_member(&settings, token) {
        return Ok(init::already_member(&flags)? + RESTORED_HINT);
    }

    let settings = &with_address(&mut flags, settings, token, service::settings)?;
    if !replace_files {
        certificates::check_new(&settings.data_dir)?;
    }
    service::prepare(settings)?;

    let JoinedMember {
        identity: joined,
        stays_learner,
        is_arbiter,
    } = use_token(token, settings, replace_files)?;
    let has_joined = |report: &StatusReport| {
        let mut members = report.overview.members.iter();
        let own = members.find(|member| member.is_self);
        stays_learner || own.is_some_and(|own| own.role != MemberRole::Learner)
    };
    let report = service::start(settings, has_joined)
        .with_context(|| format!("this host has joined as member {:x}", joined.member_id.0))?;

    let role = if stays_learner {
        "a non-voting learner"
    } else if is_arbiter {
        "an arbiter"
    } else {
        "a voter"
    };
    Ok(format!(
        "This host is member {:?} of the cluster and {role}. The cluster has {} members.\n{}\n\
         Check the cluster status:\n  {}kvorum status\n",
        joined.name,
        report.overview.members.len(),
        init::describe_console(settings, true),
        sudo::prefix()
    ))
}

/// Returns `true` if the data directory has a usable member with the CA of the token.
///
/// A member that has run and is stopped does not count. It may have been removed, or belong to the cluster before a restore,
/// which has the same CA and must not be started again.
fn is_current_member(settings: &HostSettings, token: &JoinToken) -> bool {
    let dir = &settings.data_dir;
    let roots = safe_path::read(&dir.join(PKI).join(secret_files::CA_PEM)).unwrap_or_default();
    let roots = certificates_from_pem(&roots).unwrap_or_default();
    let is_pinned = roots
        .iter()
        .any(|root| RootPin::from_certificate(root).is_ok_and(|pin| pin == token.pin));

    let is_stopped =
        || dir.join(STATE).exists() && AdminClient::local(dir).get(endpoints::GetStatus).is_err();
    is_pinned && dir.join(IDENTITY).exists() && !Marker::Fenced.is_set(dir) && !is_stopped()
}

/// If the settings have no peer URL, advertises the local address from which this host reaches the cluster.
fn with_address(
    flags: &mut Flags,
    settings: HostSettings,
    token: &JoinToken,
    read: impl Fn(&Flags) -> Result<HostSettings>,
) -> Result<HostSettings> {
    if !transport::peer_urls(&settings).is_empty() {
        return Ok(settings);
    }
    flags.push((
        config::ADVERTISE,
        SingleAddress::auto(local_address(token)?).to_string(),
    ));
    read(flags)
}

/// Redeems the token for the new member's certificates and writes its files.
fn use_token(
    token: &JoinToken,
    settings: &HostSettings,
    replace_files: bool,
) -> Result<JoinedMember> {
    // The name may resolve to a NAT gateway, so it need not be a local address.
    bind::check_resolvable(settings)?;

    // The key of an interrupted attempt must stay, because its token can be redeemed again only with that key.
    let dir = &settings.data_dir;
    let is_retry =
        !dir.join(IDENTITY).exists() && dir.join(PKI).join(secret_files::JOINING_KEY).exists();
    let kept = if replace_files && !is_retry {
        set_aside::move_member(dir)?
    } else {
        None
    };

    owner::as_owner(dir, || {
        let joined = kvorum_trust::join(token, &options(settings));
        // The cluster may have rejected this host for being the earlier member.
        match kept {
            Some(kept) if joined.is_err() => set_aside::move_back(dir, &kept),
            Some(kept) => set_aside::hand_over_certificates(dir, &kept),
            None => {}
        }

        let joined = joined?;
        save_for_later_starts(settings)?;
        Ok(joined)
    })
}

fn options(settings: &HostSettings) -> JoinOptions {
    JoinOptions {
        data_dir: settings.data_dir.clone(),
        name: settings.name.clone(),
        peer_urls: transport::peer_urls(settings),
        retry_timeout: JOIN_TIMEOUT,
        on_retry: report_retry,
    }
}

/// Prints a failed attempt immediately, because the retries may take a minute.
fn report_retry(error: &JoinError) {
    eprintln!(
        "kvorum: {error}\nretrying for up to {} s",
        JOIN_TIMEOUT.as_secs()
    );
}

/// Returns the source address of connections to the members listed in the token.
fn local_address(token: &JoinToken) -> Result<IpAddr> {
    let addresses = &token.addresses;
    let mut found = addresses
        .iter()
        .filter_map(|address| network::source_address_for(address));
    found.next().with_context(|| {
        format!(
            "no route to {}; check the network, or use --advertise to specify the address at which peers reach this \
             host",
            addresses.join(", ")
        )
    })
}

/// Formats flags for a shell, each with a leading space.
fn format_flags(flags: &Flags) -> String {
    flags
        .iter()
        .map(|(name, value)| format!(" --{name} {}", shell_quote(value)))
        .collect()
}

/// Returns the command that starts the member, omitting the settings that are saved in its data directory.
fn start_command(mut flags: Flags, is_address_saved: bool) -> String {
    flags.retain(|(name, _)| {
        *name != config::NAME && !(is_address_saved && *name == config::ADVERTISE)
    });
    format!("kvorum{}", format_flags(&flags))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn start_command_omits_token_and_saved_settings() {
        let args = [
            "join",
            "kv1.x",
            "--name",
            "b",
            "--advertise",
            "10.0.0.1",
            "--data-dir",
            "/var/lib/my kvorum",
        ];
        let matches = TokenArgs::augment_args(clap::Command::new("join")).get_matches_from(args);
        let join: TokenArgs =
            clap::FromArgMatches::from_arg_matches(&matches).expect("valid arguments");
        let line = |is_address_saved| start_command(join.settings.flags.clone(), is_address_saved);
        assert_eq!(line(true), "kvorum --data-dir '/var/lib/my kvorum'");

        assert_eq!(
            line(false),
            "kvorum --advertise 10.0.0.1 --data-dir '/var/lib/my kvorum'"
        );
    }
}
