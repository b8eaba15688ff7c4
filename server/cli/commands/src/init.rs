//! `kvorum init`: creates a cluster with this host's installed service as its first member.

use std::path::{Path, PathBuf};

use anyhow::{Result, bail, ensure};
use clap::Args;
use kvorum_admin_api::{CreateSetupLinkRequest, Empty, endpoints};
use kvorum_daemon::config::{Flags, HostSettings, SingleAddress};
use kvorum_daemon::data_dir::owner;
use kvorum_daemon::host::network::HostNetwork;
use kvorum_daemon::host::sudo;
use kvorum_daemon::listeners::AdvertisedUrls;
use kvorum_daemon::startup::{bind, transport};
use kvorum_daemon::{config, welcome};
use kvorum_pki::secret_files;
use kvorum_settings::LISTEN_CONSOLE_URL;
use kvorum_storage::data_dir::{IDENTITY, PKI};

use crate::admin::setup_link;
use crate::client::{AdminClient, data_dir_or_default};
use crate::service;
use crate::setting_flags::save_for_later_starts;

const AFTER_HELP: &str = "\
Run as root on the first host only. Add other hosts with `kvorum token create` and `kvorum join`.
Settings are read from /etc/kvorum/kvorum.toml.";

#[derive(Debug, Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct InitArgs {
    /// Addresses or DNS names to advertise to clients and peers [default: auto, which listens on all addresses and
    /// advertises that of the default route]
    #[arg(long, value_name = "HOSTS")]
    advertise: Option<String>,
    /// URL for the web console, which is saved for later starts; https://0.0.0.0:2382 lets workstations reach it
    /// [default: https://127.0.0.1:2382]
    #[arg(long, value_name = "URL", conflicts_with = "start_empty")]
    listen_console_url: Option<String>,
    /// Create a new cluster even if backups or certificates of an earlier one exist. Only for a host that is listed in
    /// the `members` setting
    #[arg(long, conflicts_with = "advertise")]
    start_empty: bool,
    /// Data directory, for --start-empty [default: $KVORUM_DATA_DIR, or the service's]
    #[arg(long, value_name = "DIR", requires = "start_empty")]
    data_dir: Option<PathBuf>,
}

impl InitArgs {
    pub(crate) fn run(self) -> Result<String> {
        if self.start_empty {
            return start_empty(&data_dir_or_default(self.data_dir.as_ref()));
        }

        let flags = [
            self.advertise.map(|hosts| (config::ADVERTISE, hosts)),
            self.listen_console_url.map(|url| (LISTEN_CONSOLE_URL, url)),
        ];
        init(flags.into_iter().flatten().collect())
    }
}

fn start_empty(data_dir: &Path) -> Result<String> {
    if data_dir.join(IDENTITY).exists() {
        return Ok("This host is already a member of a cluster; nothing changed.\n".to_owned());
    }

    let Empty {} = AdminClient::local(data_dir).call(endpoints::StartEmpty, &Empty {})?;
    Ok("The hosts create a new cluster once all of them are reachable and empty. `kvorum status` shows the progress.\n".to_owned())
}

/// Returns the result of `init` or `join` on a host that is a member. Saves a new URL of the console, and fails if
/// the flags request another name or address.
pub(crate) fn already_member(flags: &Flags) -> Result<String> {
    let current = service::settings(&Vec::new())?;
    let requested = service::settings(flags)?;
    if (&requested.name, transport::peer_urls(&requested))
        != (&current.name, transport::peer_urls(&current))
    {
        bail!(
            "this host is already member {:?} at {}; to change that, set name or advertise in {} and run `systemctl restart \
             kvorum`",
            current.name,
            transport::peer_urls(&current).join(","),
            config::service::CONFIG_FILE
        );
    }

    if requested.listen.console != current.listen.console {
        owner::as_owner(&current.data_dir, || {
            Ok(config::save_console_url(&requested)?)
        })?;
        return Ok(format!(
            "This host is already member {:?}. The console's new URL is saved; to apply it, run:\n  {}systemctl restart kvorum\n",
            current.name,
            sudo::prefix()
        ));
    }

    Ok(format!(
        "This host is already member {:?}; {}.\n",
        current.name,
        service::ensure_running()?
    ))
}

fn init(flags: Flags) -> Result<String> {
    if !service::can_manage() {
        if service::is_installed() {
            bail!("this command starts the installed service and requires root; run it with sudo");
        }

        bail!(
            "this command starts the installed service and requires root, systemd and the kvorum package. Without \
             them, `kvorum --data-dir DIR` creates a cluster on its first start"
        );
    }

    if service::settings(&flags)?.data_dir.join(IDENTITY).exists() {
        return already_member(&flags);
    }

    let has_console_flag = flags.iter().any(|(name, _)| *name == LISTEN_CONSOLE_URL);
    let settings = settings(flags)?;
    let data_dir = &settings.data_dir;
    if settings.formation.is_some() {
        // A declared host replaces its files by itself, so it would lose a saved URL.
        ensure!(
            !has_console_flag,
            "this host is in the members setting; set {LISTEN_CONSOLE_URL} beside it in {}, and retry without the flag",
            config::service::CONFIG_FILE
        );
        return Ok(format!(
            "This host forms its cluster with the others in the members setting; {}. `kvorum status` shows the progress.\n",
            service::ensure_running()?
        ));
    }

    service::prepare(&settings)?;
    owner::as_owner(data_dir, || {
        // `serve --existing` treats this directory as the sign of an initialized member.
        secret_files::create_dir(&data_dir.join(PKI))?;
        save_for_later_starts(&settings)
    })?;

    let started = service::start(&settings, |_| true)?;
    let link = setup_link(
        &AdminClient::local(data_dir),
        &CreateSetupLinkRequest::default(),
    )
    .ok();
    let urls = AdvertisedUrls::unbound(&settings);
    let addresses = match &settings.advertise {
        // The configuration file accepts only addresses that the host has.
        Some(address) if bind::forwarded_address(&settings).is_some() => format!(
            "It advertises {} on ports 2379 and 2380.",
            address.hosts.join(", ")
        ),
        Some(address) => format!(
            "It advertises {} on ports 2379 and 2380. To change this, set advertise in \
             /etc/kvorum/kvorum.toml and run `systemctl restart kvorum`.",
            address.hosts.join(", ")
        ),
        None => "Its addresses are configured in /etc/kvorum/kvorum.toml.".to_owned(),
    };
    Ok(format!(
        "This host is member {:?} of a new cluster. {addresses}\n{}{}",
        started.overview.identity.member_name,
        describe_console(&settings, true),
        welcome::next_steps(
            &settings,
            &urls,
            link.is_some(),
            link.as_ref(),
            sudo::prefix()
        )
    ))
}

/// Says from where a new member's console can be reached, and how to reach it from a workstation.
pub(crate) fn describe_console(settings: &HostSettings, is_service: bool) -> String {
    let Some(url) = settings.listen.console else {
        return String::new();
    };

    let port = url.address.port();
    if !url.address.ip().is_loopback() {
        return format!(
            "\nThe console listens on {url}. To reach it from a workstation, allow port {port} in the firewall.\n"
        );
    }

    let flag = format!("--{LISTEN_CONSOLE_URL} https://0.0.0.0:{port}");
    let sudo = sudo::prefix();
    let remedy = if is_service {
        format!(
            "run this, and pass the same flag to `kvorum join` on further hosts:\n  \
             {sudo}kvorum init {flag} && {sudo}systemctl restart kvorum"
        )
    } else {
        format!("start the member with {flag}.")
    };
    format!("\nThe console listens only on this host. To reach it from a workstation, {remedy}\n")
}

/// Reads the service's settings. If they contain no address, this host's address is detected and added.
pub(crate) fn settings(mut flags: Flags) -> Result<HostSettings> {
    let settings = service::settings(&flags)?;
    if flags.iter().any(|(name, _)| *name == config::ADVERTISE) {
        return match &settings.advertise {
            Some(_) => bind::check_resolvable(&settings).map(|()| settings),
            None => bail!(
                "--advertise conflicts with the URLs in /etc/kvorum/kvorum.toml; change them there"
            ),
        };
    }

    if settings.advertise.is_some() || !settings.listen.peers.is_empty() {
        return Ok(settings);
    }

    match HostNetwork::read().first_address() {
        Some(address) => {
            flags.push((config::ADVERTISE, SingleAddress::auto(address).to_string()));
            let detected = service::settings(&flags)?;
            // If the file sets peer URLs, the detected address would not be saved for later starts.
            Ok(if detected.advertise.is_some() {
                detected
            } else {
                settings
            })
        }
        None => bail!(
            "failed to detect a routable address for this host; specify it with --advertise, or use --advertise \
             127.0.0.1 for a local-only cluster"
        ),
    }
}
