//! Binds the ports, checks that listen and advertise addresses belong to this host, and explains bind failures.

use std::io;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::thread;

use anyhow::{Result, anyhow, bail};
use kvorum_member::StartError;
use kvorum_storage::data_dir::PKI;
use tracing::{error, warn};

use crate::config::{ADVERTISE, HostSettings, SAVED_ADDRESS_FILE, SingleAddress};
use crate::error_chain::error_chain;
use crate::exit::ProcessExit;
use crate::host::{network, port_user};
use crate::listeners::{self, BindError, Listeners};

const NAT_ADVICE: &str = "For a forwarded (NAT) address, pass it alone to `kvorum init` or `kvorum join` with \
                          --advertise, or set the listen and advertise URLs individually";

/// Binds all ports and Unix sockets of the settings.
pub(super) fn run(settings: &HostSettings) -> Result<Listeners, ProcessExit> {
    let bound = listeners::bind(settings);
    let mut listeners = bound.map_err(|error| report(settings, &error))?;
    listeners.bind_unix(settings).map_err(|error| {
        error!(error = error_chain(&error), "failed to bind listener");
        ProcessExit::BindFailed
    })?;

    check_advertised_name(settings);
    Ok(listeners)
}

/// Logs the listeners without which the member starts, and returns the text of their health check.
pub(super) fn describe_skipped(skipped: &[BindError]) -> Option<String> {
    let mut sentences = Vec::new();
    for bind_error in skipped {
        let key = bind_error.key;
        let error = describe(bind_error, "change the setting");
        warn!(key, address = %bind_error.address, error, "failed to bind listener; continuing without it");
        sentences.push(format!("This member runs without {key}: {error}."));
    }
    (!sentences.is_empty()).then(|| sentences.join(" ") + " Then restart kvorum.")
}

/// Logs an error if another process is using the data directory. When a member is started twice, this is the real cause
/// of the "address in use" error.
fn report_data_dir_in_use(settings: &HostSettings) -> Option<ProcessExit> {
    if !settings.data_dir.exists() {
        return None;
    }
    match kvorum_member::planned_identity(&settings.data_dir, &[], &settings.cluster.token) {
        Err(StartError::Directory(error)) if error.is_in_use() => {
            let data_dir = settings.data_dir.display();
            error!(%data_dir, %error, "failed to open the data directory");
            Some(ProcessExit::DataDirError)
        }
        _ => None,
    }
}

/// Logs why an address cannot be bound, with the remedy.
pub(crate) fn report(settings: &HostSettings, bind_error: &BindError) -> ProcessExit {
    let key = bind_error.key;
    let address = bind_error.address;
    let kind = bind_error.error.kind();
    if kind == io::ErrorKind::AddrInUse
        && let Some(exit) = report_data_dir_in_use(settings)
    {
        return exit;
    }

    if kind == io::ErrorKind::AddrNotAvailable {
        report_unavailable(settings, bind_error);
        return ProcessExit::AddressMissing(address.ip());
    }

    let error = describe(bind_error, &format!("specify another address with --{key}"));
    error!(key, %address, error, "failed to bind listener");
    ProcessExit::BindFailed
}

/// Describes why an address cannot be bound. `remedy` says how to choose another.
pub fn describe(bind_error: &BindError, remedy: &str) -> String {
    let address = bind_error.address;
    let error = &bind_error.error;
    match error.kind() {
        io::ErrorKind::AddrInUse => {
            let process = port_user::find(address).unwrap_or_else(|| "another process".to_owned());
            format!("{process} uses {address}; stop it, or {remedy}")
        }
        io::ErrorKind::AddrNotAvailable => format!(
            "this host does not have the address {}; use one of its addresses, or a name that resolves to one. {NAT_ADVICE}",
            address.ip()
        ),
        _ => format!("failed to bind {address}: {error}; {remedy}"),
    }
}

fn report_unavailable(settings: &HostSettings, bind_error: &BindError) {
    let key = bind_error.key;
    let address = bind_error.address;
    let hint = network::default_address().map_or_else(
        || "`ip address` lists the available addresses".to_owned(),
        |hint| format!("its current address is {hint}"),
    );

    let error = match &settings.advertise {
        // The address is not in the configuration, so explain where it comes from.
        Some(advertise) if advertise.is_remembered => format!(
            "this host no longer has the address saved in {}; wait for the network, or specify the current address \
             with --advertise; {hint}",
            settings
                .data_dir
                .join(PKI)
                .join(SAVED_ADDRESS_FILE)
                .display()
        ),
        Some(_) => {
            format!("this host does not have the address in --advertise; {hint}. {NAT_ADVICE}")
        }
        None => format!("this host does not have the address in --{key}; {hint}"),
    };
    error!(key, %address, error, "failed to bind listener");
}

/// Logs a warning if a name in `advertise` does not resolve to this host. This is not an error, because other hosts may
/// use different DNS servers. The check runs in the background, because DNS may be unresponsive.
fn check_advertised_name(settings: &HostSettings) {
    let Some(hosts) = settings.advertise.as_ref().map(|saved| saved.hosts.clone()) else {
        return;
    };

    let check = move || {
        for error in hosts.iter().filter_map(|host| check_name(host).err()) {
            warn!(%error, "advertised name may be unreachable for peers and clients");
        }
    };
    if let Err(error) = thread::Builder::new()
        .name("name-check".into())
        .spawn(check)
    {
        warn!(%error, "failed to start the check of advertised names");
    }
}

/// Returns the address in `--advertise` if it is a single one that this host does not have, as behind NAT. A member that
/// starts with such an address saved listens on all addresses.
pub fn forwarded_address(settings: &HostSettings) -> Option<IpAddr> {
    let flags = settings.explicit_flags();
    let (_, value) = flags.iter().find(|(name, _)| *name == ADVERTISE)?;
    let address = SingleAddress::parse(value).filter(|address| !address.is_auto)?;

    let error = UdpSocket::bind((address.ip, 0)).err()?;
    (error.kind() == io::ErrorKind::AddrNotAvailable && settings.advertise.is_some())
        .then_some(address.ip)
}

/// Checks that all advertised names resolve. Blocks on DNS.
pub fn check_resolvable(settings: &HostSettings) -> Result<()> {
    let mut hosts = settings.advertise.iter().flat_map(|saved| &saved.hosts);
    hosts.try_for_each(|host| resolve(host).map(drop))
}

fn resolve(host: &str) -> Result<Vec<SocketAddr>> {
    let addresses = kvorum_net::resolve_blocking(host, 0);
    addresses.map_err(|error| anyhow!("--advertise: failed to resolve {host}: {error}"))
}

/// Checks that a name or address resolves to this host. Blocks on DNS.
fn check_name(host: &str) -> Result<()> {
    let addresses = resolve(host)?;
    // Only local addresses can be bound.
    if addresses
        .iter()
        .any(|address| UdpSocket::bind(address).is_ok())
    {
        return Ok(());
    }

    let ips: Vec<String> = addresses
        .iter()
        .map(|address| address.ip().to_string())
        .collect();
    bail!(
        "--advertise: {host} resolves to {}, which is not this host",
        ips.join(", ")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_only_local_names() {
        check_name("127.0.0.1").expect("loopback is local");
        let remote = check_name("192.0.2.77")
            .expect_err("reserved for documentation")
            .to_string();
        assert!(remote.contains("not this host"), "{remote}");
        let unknown = check_name("nosuch.invalid")
            .expect_err("invalid name")
            .to_string();
        assert!(unknown.contains("failed to resolve"), "{unknown}");
    }
}
