//! Checks whether this machine has the addresses at which it wants to be reached.

use std::io;
use std::net::{SocketAddr, ToSocketAddrs as _, UdpSocket};
use std::thread;

use tracing::{error, warn};

use crate::config::{Config, SAVED_ADDRESS_FILE};
use crate::data_dir::files::PKI;
use crate::exit::ProcessExit;
use crate::host::{network, port_user};
use crate::listeners::BindError;
use crate::member_pki;

/// Logs why an address cannot be bound, with the remedy.
pub(crate) fn report(settings: &Config, failed: &BindError) -> ProcessExit {
    let key = failed.key;
    let address = failed.address;
    let kind = failed.error.kind();
    if kind == io::ErrorKind::AddrInUse
        && let Some(exit) = member_pki::report_data_dir_in_use(settings)
    {
        return exit;
    }

    if kind == io::ErrorKind::AddrNotAvailable {
        report_foreign(settings, failed);
    } else {
        let problem = describe(failed, &format!("name another with --{key}"));
        error!(key, %address, "{problem}");
    }

    ProcessExit::BindFailed
}

/// Describes why an address cannot be bound. `remedy` says how to choose another.
pub(crate) fn describe(failed: &BindError, remedy: &str) -> String {
    let address = failed.address;
    let error = &failed.error;
    match error.kind() {
        io::ErrorKind::AddrInUse => {
            let program = port_user::find(address).unwrap_or_else(|| "another program".to_owned());
            format!("{program} uses {address}: stop it, or {remedy}")
        }
        io::ErrorKind::AddrNotAvailable => format!(
            "this machine does not have the address {}: use one that it has, or a name that leads to it",
            address.ip()
        ),
        _ => format!("cannot bind {address}: {error}: {remedy}"),
    }
}

fn report_foreign(settings: &Config, failed: &BindError) {
    let key = failed.key;
    let address = failed.address;
    let own = network::default_address().map_or_else(
        || "`ip address` lists those that it has".to_owned(),
        |own| format!("it has {own}"),
    );

    match &settings.advertise {
        // No setting names the address.
        Some(advertise) if advertise.is_remembered => {
            let file = settings.data_dir.join(PKI).join(SAVED_ADDRESS_FILE);
            let file = file.display();
            error!(
                %address, %file,
                "this machine no longer has the address of the last start, which is saved in {file}: wait for the \
                 network, or give --advertise with the current address; {own}"
            );
        }
        Some(_) => error!(
            %address,
            "this machine does not have the address that --advertise names: {own}. For one that is forwarded to this \
             machine, give the URLs one by one"
        ),
        None => {
            error!(key, %address, "this machine does not have the address that --{key} names: {own}")
        }
    }
}

/// Logs a warning if the name in `advertise` does not lead to this machine. Does not block, as name servers may not
/// answer. This is no error, as other machines may use other name servers.
pub(crate) fn check_advertised_name(settings: &Config) {
    let Some(hosts) = settings.advertise.as_ref().map(|saved| saved.hosts.clone()) else {
        return;
    };

    let check = move || {
        for problem in hosts.iter().filter_map(|host| check_name(host).err()) {
            warn!("{problem}: other members and clients may not reach this one");
        }
    };
    if let Err(error) = thread::Builder::new()
        .name("name-check".into())
        .spawn(check)
    {
        warn!(%error, "the name in --advertise is not checked");
    }
}

/// Checks that all advertised names resolve. May block until name servers answer.
///
/// # Errors
/// Returns a description of the first name that does not.
pub(crate) fn check_resolvable(settings: &Config) -> Result<(), String> {
    let mut hosts = settings.advertise.iter().flat_map(|saved| &saved.hosts);
    hosts.try_for_each(|host| resolve(host).map(drop))
}

/// Returns the addresses to which a name leads. May block until name servers answer.
///
/// # Errors
/// Returns a description if the name cannot be resolved.
fn resolve(host: &str) -> Result<Vec<SocketAddr>, String> {
    let host = host.trim_matches(['[', ']']);
    let found = (host, 0).to_socket_addrs();
    let found = found.map_err(|error| format!("--advertise: {host} cannot be resolved ({error})"));
    Ok(found?.collect())
}

/// Checks that a name or address leads to this machine. May block until name servers answer.
///
/// # Errors
/// Returns a description if the name cannot be resolved, or leads to other machines only.
fn check_name(host: &str) -> Result<(), String> {
    let found = resolve(host)?;
    // Only own addresses can be bound.
    if found.iter().any(|address| UdpSocket::bind(address).is_ok()) {
        return Ok(());
    }

    let leads_to: Vec<String> = found.iter().map(|a| a.ip().to_string()).collect();
    Err(format!(
        "--advertise: {host} leads to {}, which is not this machine",
        leads_to.join(", ")
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_this_machine_is_this_machine() {
        assert_eq!(check_name("127.0.0.1"), Ok(()));
        let elsewhere = check_name("192.0.2.77").expect_err("is reserved for examples");
        assert!(elsewhere.contains("not this machine"), "{elsewhere}");
        let unknown = check_name("nosuch.invalid").expect_err("no such name exists");
        assert!(unknown.contains("cannot be resolved"), "{unknown}");
    }
}
