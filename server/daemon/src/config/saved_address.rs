//! The advertised address saved by the last start, used if none is configured.
//!
//! A saved IP address follows its network interface: if DHCP has given the interface another address, that one is used.
//! An address in a flag or in the configuration file is used as it is.

use std::net::IpAddr;
use std::path::Path;

use kvorum_pki::safe_path;
use kvorum_settings::{self as catalog, DATA_DIR_DEFAULT};
use kvorum_storage::data_dir::PKI;

use super::advertise::{AUTO, AdvertiseAddress};
use super::parser::ConfigParser;
use super::sources::{ConfigSource, MergedConfig, RawValue};
use crate::host::network::{Fallback, HostNetwork};

/// File in the `pki` directory that stores the address.
pub(crate) const SAVED_ADDRESS_FILE: &str = "advertise";
/// File in the `pki` directory that stores the member's original network interface.
pub(crate) const SAVED_INTERFACE_FILE: &str = "advertise-interface";

/// Settings that override the saved address. Client URLs do not, because the member would lose its peer listener.
const URLS: [&str; 2] = [
    catalog::LISTEN_PEER_URLS,
    catalog::INITIAL_ADVERTISE_PEER_URLS,
];

/// Address of a member that is configured with `advertise` and no explicit peer URLs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SavedAddress {
    /// Value of `advertise`.
    pub(crate) value: String,
    /// Hosts in `value`, as used in URLs.
    pub hosts: Vec<String>,
    /// The address was saved by an earlier start rather than configured for this one.
    pub(crate) is_remembered: bool,
}

impl SavedAddress {
    /// Returns `None` if peer URLs are also set, because the address then does not describe how peers connect.
    pub(super) fn read(parser: &ConfigParser, parsed: &AdvertiseAddress) -> Option<Self> {
        if URLS.iter().any(|key| parser.is_set(key)) {
            return None;
        }
        Some(Self {
            value: parser.merged().get(catalog::ADVERTISE)?.value.clone(),
            hosts: parsed.hosts.clone(),
            is_remembered: parser.is_remembered(catalog::ADVERTISE),
        })
    }

    /// Returns the address if it follows its network interface.
    pub(crate) fn followed(&self) -> Option<SingleAddress> {
        SingleAddress::parse(&self.value).filter(|single| single.is_auto || self.is_remembered)
    }
}

/// Value of `advertise` with exactly one IP address, which is not a loopback address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SingleAddress {
    pub(crate) ip: IpAddr,
    /// Selected automatically. The member listens on all addresses and may move to another interface.
    pub(crate) is_auto: bool,
}

impl SingleAddress {
    pub const fn auto(ip: IpAddr) -> Self {
        Self { ip, is_auto: true }
    }

    pub(crate) fn parse(value: &str) -> Option<Self> {
        let chosen = value
            .strip_prefix(AUTO)
            .and_then(|rest| rest.strip_prefix(','));
        let ip: IpAddr = chosen
            .unwrap_or(value)
            .trim_matches(['[', ']'])
            .parse()
            .ok()?;
        (!ip.is_loopback()).then_some(Self {
            ip,
            is_auto: chosen.is_some(),
        })
    }

    /// Returns the address to use now.
    pub(crate) fn follow(
        self,
        network: &HostNetwork,
        home: Option<&str>,
        fallback: Fallback<'_>,
    ) -> Self {
        let ip = network
            .successor(self.ip, home, fallback)
            .unwrap_or(self.ip);
        Self { ip, ..self }
    }
}

impl std::fmt::Display for SingleAddress {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.is_auto {
            write!(f, "{AUTO},{}", self.ip)
        } else {
            self.ip.fmt(f)
        }
    }
}

/// Adds the saved address if none is configured, and resolves `auto`.
pub(super) fn add(merged: &mut MergedConfig) {
    let data_dir = merged
        .get(catalog::DATA_DIR)
        .map_or(DATA_DIR_DEFAULT, |given| given.value.as_str());
    let pki = Path::new(data_dir).join(PKI);

    // An unreadable file is reported later, when the member's keys are opened.
    let saved = read(&pki.join(SAVED_ADDRESS_FILE));
    let previous = saved.as_deref().and_then(SingleAddress::parse);
    let follow = |address: SingleAddress| {
        address.follow(
            &HostNetwork::read(),
            saved_interface(&pki).as_deref(),
            Fallback::None,
        )
    };

    let has_urls = URLS.iter().any(|key| merged.contains_key(key));
    match (merged.get_mut(catalog::ADVERTISE), saved) {
        (Some(given), _) if given.value == AUTO => {
            let chosen = match previous {
                Some(previous) => Some(follow(SingleAddress::auto(previous.ip))),
                None => HostNetwork::read().first_address().map(SingleAddress::auto),
            };
            given.value = chosen.map_or_else(|| AUTO.to_owned(), |chosen| chosen.to_string());
        }
        (None, Some(saved)) if !has_urls => {
            let value = previous.map_or(saved, |previous| follow(previous).to_string());
            let source = ConfigSource::Saved(pki.join(SAVED_ADDRESS_FILE));
            merged.insert(catalog::ADVERTISE, RawValue { value, source });
        }
        _ => {}
    }
}

/// Returns `true` if the saved address has never been on an interface of this host, as behind NAT.
pub(super) fn is_translated(parser: &ConfigParser) -> bool {
    let Some(RawValue {
        value,
        source: ConfigSource::Saved(file),
    }) = parser.merged().get(catalog::ADVERTISE)
    else {
        return false;
    };
    SingleAddress::parse(value).is_some()
        && file
            .parent()
            .is_some_and(|pki| saved_interface(pki).is_none())
}

/// Returns the interface on which the member was set up.
pub(crate) fn saved_interface(pki: &Path) -> Option<String> {
    read(&pki.join(SAVED_INTERFACE_FILE))
}

/// Reads a saved value. The file is not secret and may belong to another user, as when root runs `kvorum doctor`.
fn read(path: &Path) -> Option<String> {
    let text = safe_path::read_to_string(path).ok()?;
    Some(text.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use kvorum_pki::secret_files;
    use kvorum_test_support::TempDir;

    use super::*;
    use crate::config;

    #[test]
    fn saved_address_is_used_until_overridden() {
        let temp = TempDir::new();
        let dir = temp.join("remembered");
        let pki = dir.join(PKI);
        std::fs::create_dir_all(&dir).expect("write");
        secret_files::create_dir(&pki).expect("write");
        secret_files::write_secret(&pki, SAVED_ADDRESS_FILE, b"10.9.0.3").expect("write");
        secret_files::write_secret(&pki, SAVED_INTERFACE_FILE, b"absent0").expect("write");

        let read = |more: &[(&'static str, &str)]| {
            let data_dir = (catalog::DATA_DIR, dir.display().to_string());
            let more = more.iter().map(|(key, value)| (*key, (*value).to_owned()));
            let flags = [data_dir].into_iter().chain(more).collect();
            let settings = config::read(flags, std::iter::empty()).expect("valid settings");
            let peers = settings.listen.peers.first().map(ToString::to_string);
            let advertise = settings.advertise;

            (
                peers,
                advertise.map(|advertise| (advertise.value, advertise.is_remembered)),
            )
        };

        let at = |host: &str, is_remembered| {
            let peers = format!("https://{host}:2380");
            (Some(peers), Some((host.to_owned(), is_remembered)))
        };
        assert_eq!(read(&[]), at("10.9.0.3", true));

        // Only root may change the owner, and can still read the file.
        if std::os::unix::fs::chown(pki.join(SAVED_ADDRESS_FILE), Some(65_534), None).is_ok() {
            assert_eq!(read(&[]), at("10.9.0.3", true));
        }

        assert_eq!(
            read(&[(catalog::ADVERTISE, "10.9.0.4")]),
            at("10.9.0.4", false)
        );

        let clients = (catalog::LISTEN_CLIENT_URLS, "https://127.0.0.1:2379");
        assert_eq!(read(&[clients]), at("10.9.0.3", true));
        let explicit = (catalog::ADVERTISE, "10.9.0.4");
        assert_eq!(read(&[clients, explicit]), at("10.9.0.4", false));

        let peers = "https://10.9.0.5:2390";
        assert_eq!(
            read(&[(catalog::LISTEN_PEER_URLS, peers)]),
            (Some(peers.to_owned()), None)
        );

        let published = |urls: &str| {
            let flags = vec![
                (catalog::DATA_DIR, dir.display().to_string()),
                (catalog::LISTEN_CLIENT_URLS, urls.to_owned()),
            ];
            let settings = config::read(flags, std::iter::empty()).expect("valid settings");
            settings.advertise_client_urls
        };
        assert!(published("https://10.9.0.3:3379").is_empty());
        assert_eq!(published("https://0.0.0.0:2379"), ["https://10.9.0.3:2379"]);

        secret_files::remove(&pki, SAVED_ADDRESS_FILE).expect("owned by this test");
        assert_eq!(read(&[]), (None, None));
    }
}
