//! `kvorum init`: creates a cluster whose first member is the installed service of this machine.

use clap::{ArgMatches, Command};
use kvorum_console::admin_socket;
use kvorum_pki::secret_files;

use super::service::{self, Flags};
use super::{report, text};
use crate::config::{self, Config, SingleAddress};
use crate::data_dir::files::{MEMBER, PKI};
use crate::data_dir::owner;
use crate::exit::ProcessExit;
use crate::host::network::HostNetwork;
use crate::host::own_address;
use crate::listeners::AdvertisedUrls;
use crate::{member_pki, welcome};

/// Returns the command line definition.
pub(super) fn command() -> Command {
    Command::new("init")
        .about("Create a cluster on this machine: start the installed service as its first member")
        .after_help(
            "Run it as root, on the first machine only; the others join with `kvorum token create` and `kvorum join`. \
             The settings are those in /etc/kvorum/kvorum.toml.",
        )
        .arg(text(
            config::ADVERTISE,
            "HOSTS",
            "Addresses or names at which clients and other members reach this host [default: auto, which listens on \
             all addresses and advertises that of the default route]",
        ))
}

/// Executes the command.
pub(super) fn run(matches: &ArgMatches) -> ProcessExit {
    let advertise = matches.get_one::<String>(config::ADVERTISE).cloned();
    let flags = advertise.map(|host| (config::ADVERTISE, host));
    report(init(flags.into_iter().collect()))
}

fn init(flags: Flags) -> Result<String, String> {
    if !service::is_ours() {
        return Err(
            "this starts the installed service: run it as root on a machine where kvorum is installed and systemd runs. \
             Elsewhere, `kvorum --data-dir DIR` creates a cluster with its first start"
                .to_owned(),
        );
    }

    let settings = settings(flags)?;
    let data_dir = &settings.data_dir;
    if data_dir.join(MEMBER).exists() {
        return Err(format!(
            "{} holds a member already: `systemctl enable --now kvorum` starts it, and `kvorum status` shows its cluster",
            data_dir.display()
        ));
    }

    service::prepare(&settings)?;
    owner::as_owner(data_dir, || {
        // The service starts where this directory exists.
        secret_files::create_dir(&data_dir.join(PKI)).map_err(|error| error.to_string())?;
        member_pki::save_address(&settings);
        Ok(())
    })?;

    let started = service::start(&settings, |_| true)?;
    let link = admin_socket::login_link(data_dir, None).ok();
    let urls = AdvertisedUrls::unbound(&settings);
    let place = match &settings.advertise {
        Some(address) => format!(
            "Other machines reach it at {}, on ports 2379 and 2380. To change that, set advertise in \
             /etc/kvorum/kvorum.toml and run `systemctl restart kvorum`.",
            address.hosts.join(", ")
        ),
        None => "Its addresses are those in /etc/kvorum/kvorum.toml.".to_owned(),
    };
    Ok(format!(
        "This machine is member {:?} of a new cluster. {place}\n{}",
        started.overview.identity.member_name,
        welcome::next_steps(&settings, &urls, link.is_some(), link.as_ref())
    ))
}

/// Reads the settings of the service, with the address of this machine if they have none.
///
/// # Errors
/// Returns an error with the remedy if settings are wrong or this machine has no address.
pub(super) fn settings(mut flags: Flags) -> Result<Config, String> {
    let settings = service::settings(&flags)?;
    if flags.iter().any(|(name, _)| *name == config::ADVERTISE) {
        return match &settings.advertise {
            Some(_) => own_address::check_resolvable(&settings).map(|()| settings),
            None => Err(
                "--advertise: /etc/kvorum/kvorum.toml has URLs for this member: change them there"
                    .to_owned(),
            ),
        };
    }

    if settings.advertise.is_some() || !settings.listen.peers.is_empty() {
        return Ok(settings);
    }

    match HostNetwork::read().first_address() {
        Some(address) => {
            flags.push((config::ADVERTISE, SingleAddress::auto(address).to_string()));
            let found = service::settings(&flags)?;
            // With URLs for clients in the file, the address would not be remembered.
            Ok(if found.advertise.is_some() { found } else { settings })
        }
        None => Err(
            "this machine has no address in a network that leads to others: add --advertise with the one at which they \
             reach it, or with 127.0.0.1 for a cluster that serves this machine only"
                .to_owned(),
        ),
    }
}
