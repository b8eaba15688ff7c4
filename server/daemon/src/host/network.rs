//! This host's network addresses, and selection of the one to advertise.

use std::net::{IpAddr, UdpSocket};

/// Public addresses for finding the default route. Nothing is sent to them.
const PUBLIC_ADDRESSES: [&str; 2] = ["8.8.8.8:53", "[2001:4860:4860::8888]:53"];

/// Returns the source address of the default route; `None` if there is none.
pub(crate) fn default_address() -> Option<IpAddr> {
    PUBLIC_ADDRESSES.into_iter().find_map(source_address_for)
}

/// Returns the address from which this host connects to `remote`, an address with a port.
pub fn source_address_for(remote: &str) -> Option<IpAddr> {
    let from = |bind: &str| {
        // Sends nothing: `connect` only selects the local address.
        let socket = UdpSocket::bind(bind).ok()?;
        socket.connect(remote).ok()?;
        socket.local_addr().ok().map(|own| own.ip())
    };
    let source = from("0.0.0.0:0").or_else(|| from("[::]:0"))?;
    (!source.is_loopback() && !source.is_unspecified()).then_some(source)
}

/// Snapshot of the addresses at which other hosts can reach this one.
#[derive(Debug, Default)]
pub struct HostNetwork {
    /// Interface name and address, without loopback and link-local addresses.
    addresses: Vec<(String, IpAddr)>,
    /// Source addresses of the default routes, IPv4 first.
    routed: Vec<IpAddr>,
}

impl HostNetwork {
    /// Reads the current addresses. The list is empty if a sandbox denies netlink sockets; the address then never
    /// changes.
    pub fn read() -> Self {
        let all = if_addrs::get_if_addrs().unwrap_or_default().into_iter();
        let usable = all.filter(|interface| !interface.is_loopback() && !interface.is_link_local());
        Self {
            addresses: usable
                .map(|interface| (interface.name.clone(), interface.ip()))
                .collect(),
            routed: PUBLIC_ADDRESSES
                .into_iter()
                .filter_map(source_address_for)
                .collect(),
        }
    }

    /// Returns the interface that has an address.
    pub(crate) fn interface_of(&self, address: IpAddr) -> Option<&str> {
        let source = self.addresses.iter().find(|(_, own)| *own == address);
        source.map(|(name, _)| name.as_str())
    }

    /// Returns the address that replaces `previous`, which may be `previous` itself; `None` if there is no
    /// candidate. The IP version never changes, as an IPv6 address often appears before the DHCP lease does.
    ///
    /// `home` is the interface on which the member was set up. It has precedence, so that a member returns from a
    /// fallback such as a cellular modem.
    pub(crate) fn successor(
        &self,
        previous: IpAddr,
        home: Option<&str>,
        fallback: Fallback<'_>,
    ) -> Option<IpAddr> {
        let is_same_version = |address: &IpAddr| address.is_ipv4() == previous.is_ipv4();
        let on = |interface: &str| {
            let own = self
                .addresses
                .iter()
                .filter(|(name, _)| name == interface)
                .map(|(_, address)| *address)
                .filter(is_same_version);
            own.min_by_key(|address| *address != previous)
        };

        let fallback = || match fallback {
            Fallback::None => None,
            Fallback::Interface(name) => on(name),
            Fallback::Any => self.best(is_same_version),
        };
        let kept = self.interface_of(previous).map(|_| previous);
        home.and_then(on).or(kept).or_else(fallback)
    }

    /// Returns the address for a new member; `None` if there is none, or several and no default route.
    pub fn first_address(&self) -> Option<IpAddr> {
        self.best(IpAddr::is_ipv4)
            .or_else(|| self.best(IpAddr::is_ipv6))
    }

    /// Returns the source address of the default route, or else an address of the only interface.
    fn best(&self, filter: impl Fn(&IpAddr) -> bool) -> Option<IpAddr> {
        let mut own = self.addresses.iter().filter(|(_, address)| filter(address));
        let only = own
            .next()
            .filter(|(first, _)| own.all(|(name, _)| name == first));
        let routed = self.routed.iter().copied().find(&filter);
        routed.or(only.map(|(_, address)| *address))
    }
}

/// Where to look if neither the home interface has an address nor the previous address exists.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Fallback<'a> {
    None,
    Interface(&'a str),
    Any,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ignores_loopback_source() {
        assert_eq!(source_address_for("127.0.0.1:1"), None);
        assert_eq!(source_address_for("no address"), None);
    }

    #[test]
    fn successor_prefers_home_interface_and_ip_version() {
        let ip = |text: &str| text.parse::<IpAddr>().expect("valid");
        // The previous address is 10.0.0.1, and the home interface is eth0. A `*` marks the default route.
        let successor = |addresses: &str, fallback| {
            let mut network = HostNetwork::default();
            for (name, address) in addresses
                .split(' ')
                .filter_map(|entry| entry.split_once('='))
            {
                network
                    .addresses
                    .push((name.to_owned(), ip(address.trim_end_matches('*'))));
                network.routed.extend(address.strip_suffix('*').map(ip));
            }
            network.successor(ip("10.0.0.1"), Some("eth0"), fallback)
        };

        for (addresses, fallback, expected) in [
            (
                "eth0=10.0.0.9 eth0=10.0.0.1",
                Fallback::Any,
                Some("10.0.0.1"),
            ),
            (
                "wwan0=100.64.0.1* eth0=10.0.0.2",
                Fallback::None,
                Some("10.0.0.2"),
            ),
            (
                "wwan0=10.0.0.1* eth0=10.0.0.2",
                Fallback::Any,
                Some("10.0.0.2"),
            ),
            (
                "br0=10.0.0.1 wwan0=100.64.0.1*",
                Fallback::Any,
                Some("10.0.0.1"),
            ),
            ("eth0=fd00::1*", Fallback::Any, None),
            ("wwan0=100.64.0.1*", Fallback::None, None),
            ("wwan0=100.64.0.1*", Fallback::Interface("eth1"), None),
            (
                "wwan0=100.64.0.1* eth1=10.0.0.3",
                Fallback::Interface("eth1"),
                Some("10.0.0.3"),
            ),
            (
                "docker0=172.17.0.1 eth1=10.0.0.3*",
                Fallback::Any,
                Some("10.0.0.3"),
            ),
            ("docker0=172.17.0.1 eth1=10.0.0.3", Fallback::Any, None),
            ("eth1=10.0.0.3", Fallback::Any, Some("10.0.0.3")),
        ] {
            assert_eq!(
                successor(addresses, fallback),
                expected.map(ip),
                "{addresses} {fallback:?}"
            );
        }
    }
}
