//! `--advertise`: a shorthand that derives all client and peer URLs from this host's addresses.
//!
//! The value is a list of addresses and names, or `auto`. Before it is parsed, `auto` becomes `auto,ADDRESS` with the
//! address that was chosen (see `saved_address`).

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use kvorum_settings as catalog;

use super::error::{ConfigError, InvalidValue};
use super::parser::{ConfigParser, split};
use super::url::{self, ClientAddress, ListenUrl, Scheme};

const CLIENT_PORT: u16 = 2379;
pub(super) const PEER_PORT: u16 = 2380;

/// Value that selects the address automatically.
pub(super) const AUTO: &str = "auto";

/// Parsed value of `advertise`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct AdvertiseAddress {
    /// Hosts as used in URLs: IPv6 addresses have brackets.
    pub(super) hosts: Vec<String>,
    /// Listen addresses. Host names and `auto` use the wildcard address.
    bound: Vec<IpAddr>,
}

impl AdvertiseAddress {
    /// Parses the setting; `None` if it is unset. `is_translated` says that no interface has the address.
    pub(super) fn read(parser: &mut ConfigParser, is_translated: bool) -> Option<Self> {
        if parser.merged().get(catalog::ADVERTISE)?.value == AUTO {
            parser.problems.push(ConfigError::NoAddress);
            return None;
        }

        let mut parsed = parser.read(catalog::ADVERTISE, parse)?;
        if is_translated {
            parsed.bound = vec![Ipv6Addr::UNSPECIFIED.into()];
        }
        Some(parsed)
    }

    /// Returns the client listeners: at these addresses and on loopback.
    pub(super) fn clients(&self) -> Vec<ListenUrl> {
        let has_loopback = self
            .bound
            .iter()
            .any(|ip| ip.is_loopback() || ip.is_unspecified());
        let loopback = (!has_loopback).then_some(Ipv4Addr::LOCALHOST.into());
        let all = self.bound.iter().copied().chain(loopback);
        all.map(|ip| https(ip, CLIENT_PORT)).collect()
    }

    /// Returns the peer listeners.
    pub(super) fn peers(&self) -> Vec<ListenUrl> {
        self.bound.iter().map(|ip| https(*ip, PEER_PORT)).collect()
    }

    /// Returns the advertised client URLs: these hosts, with the scheme and port of the listener that serves each.
    pub(super) fn client_urls(&self, listeners: &[ClientAddress]) -> Vec<String> {
        let url = |host: &String| {
            let ip = host.trim_matches(['[', ']']).parse::<IpAddr>().ok();
            let rank = |url: &&ClientAddress| {
                let bound = url.address.ip();
                let serves_host = Some(bound) == ip || bound.is_unspecified();
                (!serves_host, bound.is_loopback(), !url.tls)
            };
            match listeners
                .iter()
                .filter(|url| url.address.port() != 0)
                .min_by_key(rank)
            {
                Some(url) if !url.tls => format!("http://{host}:{}", url.address.port()),
                Some(url) => format!("https://{host}:{}", url.address.port()),
                None => format!("https://{host}:{CLIENT_PORT}"),
            }
        };
        self.hosts.iter().map(url).collect()
    }

    /// Returns the advertised peer URLs.
    pub(super) fn peer_urls(&self) -> Vec<String> {
        self.hosts
            .iter()
            .map(|host| format!("https://{host}:{PEER_PORT}"))
            .collect()
    }
}

fn https(ip: IpAddr, port: u16) -> ListenUrl {
    ListenUrl {
        scheme: Scheme::Https,
        address: SocketAddr::new(ip, port),
    }
}

fn parse(text: &str) -> Result<AdvertiseAddress, InvalidValue> {
    let mut items: Vec<&str> = split(text).collect();
    let is_auto = items.first() == Some(&AUTO);
    items.drain(..usize::from(is_auto));
    let (hosts, ips): (Vec<String>, Vec<Option<IpAddr>>) = items
        .into_iter()
        .map(parse_host)
        .collect::<Result<_, _>>()?;

    let ips: Option<Vec<IpAddr>> = ips.into_iter().collect();
    match hosts.len() {
        0 => Err("must not be empty".into()),
        _ if hosts.iter().any(|host| host == AUTO)
            || (is_auto && (hosts.len() > 1 || ips.is_none())) =>
        {
            Err("use either auto or a list of addresses and names".into())
        }
        _ => Ok(AdvertiseAddress {
            hosts,
            bound: ips
                .filter(|_| !is_auto)
                .unwrap_or_else(|| vec![Ipv6Addr::UNSPECIFIED.into()]),
        }),
    }
}

/// Returns a host as used in URLs, and its address unless it is a name.
pub(super) fn parse_host(text: &str) -> Result<(String, Option<IpAddr>), InvalidValue> {
    if text.contains("://") || text.contains('/') {
        return Err("must be an address or name, such as 10.0.0.1 or node1.example".into());
    }

    let ip: Option<IpAddr> = text.trim_matches(['[', ']']).parse().ok();
    let host = match ip {
        Some(IpAddr::V6(ip)) => format!("[{ip}]"),
        Some(IpAddr::V4(ip)) => ip.to_string(),
        None if text.contains('%') => {
            return Err("must not have an IPv6 zone (%), which is only valid on this host".into());
        }
        None if text.contains(':') => {
            return Err("must not have a port; for other ports, set the URLs individually".into());
        }
        None => text.to_owned(),
    };
    url::advertise(&format!("https://{host}:{CLIENT_PORT}"))?;
    Ok((host, ip))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn derives_listen_and_advertise_urls() {
        let urls = |text: &str| {
            let parsed = parse(text).expect("well formed");
            let clients: Vec<_> = parsed.clients().iter().map(ToString::to_string).collect();
            let peers: Vec<_> = parsed.peers().iter().map(ToString::to_string).collect();
            (
                clients.join(" "),
                peers.join(" "),
                parsed.peer_urls().join(" "),
            )
        };

        let own = "https://10.0.0.1:2379 https://127.0.0.1:2379".to_owned();
        let peer = "https://10.0.0.1:2380".to_owned();
        assert_eq!(urls("10.0.0.1"), (own, peer.clone(), peer));

        let wildcard = |port| format!("https://[::]:{port}");
        let named = "https://n1.example:2380".to_owned();
        assert_eq!(urls("n1.example"), (wildcard(2379), wildcard(2380), named));
        assert_eq!(
            urls("auto,10.0.0.1"),
            (
                wildcard(2379),
                wildcard(2380),
                "https://10.0.0.1:2380".into()
            )
        );

        let both = "https://10.0.0.1:2380 https://[fd00::1]:2380";
        assert_eq!(urls("10.0.0.1, fd00::1").1, both);
        assert_eq!(urls("10.0.0.1, fd00::1").2, both);
        assert_eq!(urls("fd00::1").2, "https://[fd00::1]:2380");

        for (bad, part) in [
            ("https://a", "address or name"),
            ("a,auto", "either auto"),
            ("auto,a", "either auto"),
            ("a:1", "must not have a port"),
            ("fe80::1%lo", "IPv6 zone"),
            ("0.0.0.0", "cannot be advertised"),
            ("a b", "invalid character"),
        ] {
            let error = parse(bad).expect_err(bad).to_string();
            assert!(error.contains(part), "{bad:?}: {error}");
        }
    }
}
