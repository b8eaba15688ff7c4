//! `members`, `arbiters` and `bootstrap-secret-file`, and this host's own entry in the list.

use std::net::IpAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::sync::Arc;

use kvorum_core::formation::{DeclaredHost, HostList};
use kvorum_peer::FormationOptions;
use kvorum_pki::tls::BootstrapSecret;
use kvorum_pki::{redact, text_file};
use kvorum_settings::{self as catalog, ARBITERS, BOOTSTRAP_SECRET_FILE, MEMBERS};
use kvorum_storage::data_dir::IDENTITY;
use zeroize::Zeroizing;

use super::advertise::{PEER_PORT, parse_host};
use super::error::InvalidValue;
use super::parser::{ConfigParser, NOT_A_PATH, split};
use super::saved_name::host_name;
use super::sources::{ConfigSource, MergedConfig, RawValue};
use crate::host::network::HostNetwork;

/// Derives the name and the addresses from this host's entry, unless they are set. Errors are left to [`read`].
pub(super) fn add_own_entry(merged: &mut MergedConfig) {
    let hosts = merged
        .get(MEMBERS)
        .and_then(|given| parse_hosts(&given.value).ok());
    let (Some(hosts), Some(name)) = (hosts, merged.get_mut(catalog::NAME)) else {
        return;
    };

    let named = hosts.iter().find(|host| host.name == name.value);
    let own = match name.source {
        ConfigSource::Default => find_own(&hosts, &name.value, is_local),
        // The box may have been another host of this or another site. Only that is worth the lookups.
        ConfigSource::Saved(_)
            if named.is_none_or(|host| ip_of(&host.host).is_some() && !is_local(host)) =>
        {
            find_own(&hosts, &host_name().unwrap_or_default(), is_local).or(named)
        }
        // A DNS name cannot be checked without a lookup, but the host name can.
        ConfigSource::Saved(_) => {
            find_own(&hosts, &host_name().unwrap_or_default(), |_| false).or(named)
        }
        _ => named,
    };
    let Some(own) = own else { return };
    name.value.clone_from(&own.name);

    let mut derived = vec![(catalog::ADVERTISE, own.host.clone())];
    if own.port != PEER_PORT {
        let listen = if ip_of(&own.host).is_some() {
            &own.host
        } else {
            "[::]"
        };
        derived.push((
            catalog::LISTEN_PEER_URLS,
            format!("https://{listen}:{}", own.port),
        ));
        derived.push((catalog::INITIAL_ADVERTISE_PEER_URLS, own.peer_url()));
    }
    for (key, value) in derived {
        let source = ConfigSource::Default;
        merged.entry(key).or_insert(RawValue { value, source });
    }
}

/// Returns the name of the first host in `members`.
pub(super) fn first_name(merged: &MergedConfig) -> Option<String> {
    let hosts = parse_hosts(&merged.get(MEMBERS)?.value).ok()?;
    hosts.into_iter().next().map(|host| host.name)
}

/// Returns the only entry with this host's name, or else the only one with its address.
fn find_own<'a>(
    hosts: &'a [DeclaredHost],
    host_name: &str,
    is_local: impl Fn(&DeclaredHost) -> bool,
) -> Option<&'a DeclaredHost> {
    let only = |is_own: &dyn Fn(&DeclaredHost) -> bool| {
        let mut found = hosts.iter().filter(|host| is_own(host));
        found.next().filter(|_| found.next().is_none())
    };

    only(&|host| {
        [&host.name, &host.host]
            .iter()
            .any(|name| name.eq_ignore_ascii_case(host_name))
    })
    .or_else(|| only(&|host| host.name.eq_ignore_ascii_case(first_label(host_name))))
    .or_else(|| only(&is_local))
}

fn is_local(host: &DeclaredHost) -> bool {
    let network = HostNetwork::read();
    let mut addresses = kvorum_net::resolve_blocking(&host.host, 0)
        .into_iter()
        .flatten();
    addresses
        .any(|address| address.ip().is_loopback() || network.interface_of(address.ip()).is_some())
}

/// Parses the settings. Returns `None` if they are unset or invalid.
pub(crate) fn read(
    parser: &mut ConfigParser,
    data_dir: Option<&Path>,
) -> Option<Arc<FormationOptions>> {
    // Also on a member, which starts despite an unusable file, and would then list the value among its settings.
    let path = parser.merged().get(BOOTSTRAP_SECRET_FILE);
    if path.is_some_and(|path| redact::input(&path.value) == redact::HIDDEN) {
        parser.add_error(BOOTSTRAP_SECRET_FILE, NOT_A_PATH);
        return None;
    }

    for (key, required) in [
        (ARBITERS, MEMBERS),
        (BOOTSTRAP_SECRET_FILE, MEMBERS),
        (MEMBERS, BOOTSTRAP_SECRET_FILE),
    ] {
        if parser.is_set(key) && !parser.is_set(required) {
            parser.add_error(key, &format!("requires {required}"));
        }
    }
    if !parser.is_set(MEMBERS) || !parser.is_set(BOOTSTRAP_SECRET_FILE) {
        return None;
    }

    if parser.etcd.is_some() {
        parser.add_error(MEMBERS, "is not available in etcd mode; use `kvorum serve`");
    }
    for key in [catalog::INITIAL_CLUSTER, catalog::PEER_CERT_FILE] {
        if parser.is_set(key) {
            parser.add_error(key, "conflicts with members, whose hosts form a cluster with its own CA; remove one of the two");
        }
    }

    let has_member = data_dir.is_some_and(|dir| dir.join(IDENTITY).exists());
    let secret = read_bootstrap_secret(parser, has_member);

    // Only a warning, because Docker mounts secrets with this mode.
    let metadata = parser
        .optional_path(BOOTSTRAP_SECRET_FILE)
        .filter(|_| parser.reads_files)
        .and_then(|path| path.metadata().ok());
    if metadata.is_some_and(|file| file.permissions().mode() & 0o006 != 0) {
        parser.add_warning(
            BOOTSTRAP_SECRET_FILE,
            "accessible to other users, who could join the cluster; use mode 640 or 600",
        );
    }

    let mut hosts = parser.read(MEMBERS, parse_hosts)?;
    if parser.is_set(ARBITERS) {
        parser.read(ARBITERS, |text| mark_arbiters(&mut hosts, text))?;
    }
    let hosts = parser.read(MEMBERS, |_| HostList::new(hosts).map_err(InvalidValue::new))?;
    Some(Arc::new(FormationOptions { hosts, secret }))
}

/// A member needs the secret only to admit other hosts, so an unusable file stops only a host that has yet to join.
fn read_bootstrap_secret(parser: &mut ConfigParser, has_member: bool) -> Option<BootstrapSecret> {
    let path = parser
        .path(BOOTSTRAP_SECRET_FILE)
        .filter(|_| parser.reads_files)?;
    let secret = read_secret(&path)
        .and_then(|text| BootstrapSecret::parse(&text).map_err(InvalidValue::new));

    match &secret {
        Ok(_) => {}
        Err(error) if has_member => parser.add_disabled(format!(
            "{BOOTSTRAP_SECRET_FILE} is unusable, so this member admits no host: {error}"
        )),
        Err(error) => parser.add_error(BOOTSTRAP_SECRET_FILE, &error.to_string()),
    }
    secret.ok()
}

/// Reads a file that holds one secret, without the line break at its end.
pub(super) fn read_secret(path: &Path) -> Result<Zeroizing<String>, InvalidValue> {
    let text = text_file::read_to_string(path)
        .map_err(|error| format!("failed to read {}: {error}", redact::secret_path(path)))?;
    let mut text = Zeroizing::new(text);
    let length = text.trim_end_matches(['\r', '\n']).len();
    text.truncate(length);
    Ok(text)
}

fn mark_arbiters(hosts: &mut [DeclaredHost], text: &str) -> Result<(), InvalidValue> {
    for item in split(text) {
        let address = parse_entry(item).ok().map(|entry| entry.address());
        let host = hosts
            .iter_mut()
            .find(|host| host.name == item || Some(host.address()) == address);
        host.ok_or_else(|| format!("{item} is not in members; list it there too"))?
            .is_arbiter = true;
    }
    Ok(())
}

fn parse_hosts(text: &str) -> Result<Vec<DeclaredHost>, InvalidValue> {
    let parse = |item| parse_entry(item).map_err(|reason| format!("{item}: {reason}").into());
    split(text).map(parse).collect()
}

/// Parses `[NAME=]HOST[:PORT]`.
fn parse_entry(text: &str) -> Result<DeclaredHost, InvalidValue> {
    let (name, address) = text.split_once('=').map_or((None, text), |(name, rest)| {
        (Some(name.trim()), rest.trim())
    });
    let (host, port) = match address
        .rsplit_once(':')
        .filter(|_| ip_of(address).is_none() && !address.contains('/'))
    {
        Some((host, port)) => (
            host,
            port.parse()
                .ok()
                .filter(|port| *port != 0)
                .ok_or("invalid port")?,
        ),
        None => (address, PEER_PORT),
    };
    let (host, ip) = parse_host(&host.to_ascii_lowercase())?;

    let default = || ip.map_or_else(|| first_label(&host).to_owned(), |ip| ip.to_string());
    let name = name.map_or_else(default, str::to_owned);
    kvorum_pki::check_subject_name(&name).map_err(InvalidValue::new)?;
    Ok(DeclaredHost {
        name,
        host,
        port,
        is_arbiter: false,
    })
}

fn ip_of(host: &str) -> Option<IpAddr> {
    host.trim_matches(['[', ']']).parse().ok()
}

fn first_label(name: &str) -> &str {
    name.split_once('.').map_or(name, |(label, _)| label)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_entries_into_canonical_list() {
        let mut hosts = parse_hosts("KV2.site, a=10.0.0.1:7000, fd00::1, b=[fd00::2]:1, 10.0.0.9")
            .expect("valid");
        mark_arbiters(&mut hosts, "kv2.site,b").expect("listed");
        assert!(mark_arbiters(&mut hosts, "kv3").is_err());
        assert_eq!(
            HostList::new(hosts).expect("distinct").to_string(),
            "10.0.0.9=10.0.0.9:2380, a=10.0.0.1:7000, b=[fd00::2]:1 (arbiter), fd00::1=[fd00::1]:2380, \
             kv2=kv2.site:2380 (arbiter)"
        );

        for invalid in ["https://a:2380", "a:0", "a:x", "=a", "a=", "0.0.0.0", "a b"] {
            assert!(parse_hosts(invalid).is_err(), "{invalid}");
        }
        for ambiguous in ["", "kv.a,kv.b", "a=x,b=x"] {
            assert!(
                HostList::new(parse_hosts(ambiguous).expect("valid")).is_err(),
                "{ambiguous}"
            );
        }
    }

    #[test]
    fn finds_own_entry_only_if_unambiguous() {
        let hosts = parse_hosts("kv1.site,b=kv2.site,c=10.0.0.3").expect("valid");
        let own = |host_name, local: &[&str]| {
            find_own(&hosts, host_name, |host| local.contains(&&*host.name)).map(|host| &*host.name)
        };
        assert_eq!(own("KV1", &["c"]), Some("kv1"));
        assert_eq!(own("kv1.lan", &[]), Some("kv1"));
        assert_eq!(own("kv2.site", &[]), Some("b"));
        assert_eq!(own("debian", &["c"]), Some("c"));
        assert_eq!(own("debian", &["b", "c"]), None);
        assert_eq!(own("debian", &[]), None);
    }
}
