//! Listen and advertise URLs, which consist of only a scheme, a host and a port.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use kvorum_core::membership::PeerUrl;

use super::error::InvalidValue;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Scheme {
    Http,
    Https,
}

impl Scheme {
    /// Returns the text before `://`.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Http => "http",
            Self::Https => "https",
        }
    }
}

/// Address of a listener, with or without TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ListenUrl {
    pub scheme: Scheme,
    /// With port 0, the OS assigns a port.
    pub address: SocketAddr,
}

impl fmt::Display for ListenUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}", self.scheme.name(), self.address)
    }
}

impl ListenUrl {
    /// Returns `true` if the two cannot be bound at the same time.
    pub(crate) fn collides_with(&self, other: &Self) -> bool {
        let a = self.address;
        let b = other.address;
        a.port() != 0
            && a.port() == b.port()
            && (a.ip() == b.ip() || a.ip().is_unspecified() || b.ip().is_unspecified())
    }
}

/// Unix socket of a listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct UnixUrl {
    /// True for `unixs:`.
    pub(crate) tls: bool,
    /// Path of the socket. As in etcd, `unix://localhost:2379` is a file of that name in the working directory.
    pub(crate) path: String,
}

impl fmt::Display for UnixUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}://{}",
            if self.tls { "unixs" } else { "unix" },
            self.path
        )
    }
}

/// Parses a `unix:` or `unixs:` URL; `None` for any other.
pub(crate) fn unix(text: &str) -> Option<UnixUrl> {
    let url = PeerUrl::parse(text).ok().filter(|url| url.is_unix)?;
    Some(UnixUrl {
        tls: url.is_https,
        path: url.host,
    })
}

struct Parts<'a> {
    scheme: Scheme,
    host: &'a str,
    port: u16,
}

/// Parses the URL of a listener, whose host is an address or `localhost`.
pub(crate) fn listen(text: &str) -> Result<ListenUrl, InvalidValue> {
    let parts = parts(text)?;
    let ip = match parts.host {
        "localhost" => IpAddr::V4(Ipv4Addr::LOCALHOST),
        host => address(host).ok_or_else(|| {
            format!(
                "{host:?} is a host name, but a listener needs an IP address; use an address of this host, 0.0.0.0 for \
                 all, or localhost"
            )
        })?,
    };

    Ok(ListenUrl {
        scheme: parts.scheme,
        address: SocketAddr::new(ip, parts.port),
    })
}

/// Parses an advertised URL. Host names are valid, but port 0 and wildcard addresses are not.
pub(crate) fn advertise(text: &str) -> Result<String, InvalidValue> {
    if parts(text).is_ok_and(|parts| parts.port == 0) {
        return Err("port 0 cannot be advertised; specify the actual port".into());
    }
    advertise_any_port(text)
}

/// Like [`advertise`], but accepts port 0, as etcd does.
pub(crate) fn advertise_any_port(text: &str) -> Result<String, InvalidValue> {
    if unix(text).is_some() {
        return Ok(text.to_owned());
    }

    let parts = parts(text)?;
    if address(parts.host).is_some_and(|ip| ip.is_unspecified()) {
        return Err(
            "a wildcard address cannot be advertised; specify an address of this host".into(),
        );
    }

    Ok(text.to_owned())
}

fn parts(text: &str) -> Result<Parts<'_>, InvalidValue> {
    let Some((scheme, rest)) = text.split_once("://") else {
        return Err(format!("missing scheme; use http://{text} or https://{text}").into());
    };

    let scheme = match scheme {
        "http" => Scheme::Http,
        "https" => Scheme::Https,
        other => return Err(format!("unknown scheme {other:?}; use http or https").into()),
    };
    if let Some(at) = rest.find(['/', '?', '#']) {
        let (authority, tail) = rest.split_at(at);
        let fixed = format!("{}://{authority}", scheme.name());
        return Err(format!("unexpected {tail:?} after the port; use {fixed}").into());
    }
    if rest.contains('@') {
        return Err("must not contain a user or password".into());
    }

    let (host, port) = match rest.rsplit_once(':') {
        // In a bare IPv6 address, the text after the last colon is not a port.
        Some((host, port)) if !port.ends_with(']') => (host, port),
        _ => return Err(format!("missing port; use {text}:2379").into()),
    };
    if host.is_empty() {
        return Err("missing host; use 127.0.0.1, 0.0.0.0 or a name".into());
    }
    if host.contains(':') && !host.starts_with('[') {
        return Err(format!("an IPv6 address must be in brackets: [{host}]:{port}").into());
    }

    if !host
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || b"-._:[]".contains(&byte))
    {
        return Err("invalid character in host name".into());
    }

    let port = port
        .parse()
        .map_err(|_| format!("port {port:?} is not a number from 0 to 65535"))?;
    Ok(Parts { scheme, host, port })
}

fn address(host: &str) -> Option<IpAddr> {
    if let Some(inner) = host
        .strip_prefix('[')
        .and_then(|rest| rest.strip_suffix(']'))
    {
        return inner.parse::<Ipv6Addr>().ok().map(IpAddr::V6);
    }
    host.parse::<Ipv4Addr>().ok().map(IpAddr::V4)
}

/// Addresses of all listeners.
#[derive(Clone, Debug)]
pub struct ListenUrls {
    /// Client listeners, one entry per address even if several schemes share it.
    pub clients: Vec<ClientAddress>,
    /// Listeners for metrics and health checks.
    pub(crate) metrics: Vec<ListenUrl>,
    /// Listener of the console; `None` if it is disabled.
    pub console: Option<ListenUrl>,
    pub peers: Vec<ListenUrl>,
    /// Unix sockets for clients.
    pub(crate) unix_clients: Vec<UnixUrl>,
    /// Unix sockets for metrics and health checks.
    pub(crate) unix_metrics: Vec<UnixUrl>,
    /// Unix sockets for peers.
    pub(crate) unix_peers: Vec<UnixUrl>,
}

/// Address of a client listener and its protocols.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClientAddress {
    pub address: SocketAddr,
    /// Accepts plaintext.
    pub plain: bool,
    /// Accepts TLS.
    pub tls: bool,
}

impl ClientAddress {
    /// Returns a URL for each protocol.
    pub(crate) fn urls(self) -> impl Iterator<Item = ListenUrl> {
        let schemes = [(self.plain, Scheme::Http), (self.tls, Scheme::Https)];
        let enabled = schemes.into_iter().filter(|(enabled, _)| *enabled);
        enabled.map(move |(_, scheme)| ListenUrl {
            scheme,
            address: self.address,
        })
    }
}
