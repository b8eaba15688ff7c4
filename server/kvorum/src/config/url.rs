//! URLs of listeners and advertised URLs: scheme, host and port only.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use kvorum_core::membership::PeerUrl;

/// Scheme of a URL.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum Scheme {
    /// `http://`
    Http,
    /// `https://`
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
pub(crate) struct ListenUrl {
    /// Scheme of the URL.
    pub(crate) scheme: Scheme,
    /// Socket address; with port 0 the system chooses one.
    pub(crate) address: SocketAddr,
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

/// Parts of a URL with scheme, host and port only.
struct Parts<'a> {
    scheme: Scheme,
    host: &'a str,
    port: u16,
}

/// Parses the URL of a listener, whose host is an address or `localhost`.
pub(crate) fn listen(text: &str) -> Result<ListenUrl, String> {
    let parts = parts(text)?;
    let ip = match parts.host {
        "localhost" => IpAddr::V4(Ipv4Addr::LOCALHOST),
        host => address(host).ok_or_else(|| {
            format!(
                "{host:?} is a name, and a listener binds an address: write the address of this \
                 machine, 0.0.0.0 for all, or localhost"
            )
        })?,
    };

    Ok(ListenUrl {
        scheme: parts.scheme,
        address: SocketAddr::new(ip, parts.port),
    })
}

/// Parses an advertised URL. Host names are valid, but port 0 and "all addresses" are not.
pub(crate) fn advertise(text: &str) -> Result<String, String> {
    if parts(text).is_ok_and(|parts| parts.port == 0) {
        return Err("port 0 cannot be advertised: write the port that others reach".to_owned());
    }
    advertise_any_port(text)
}

/// Like [`advertise`], but accepts port 0, as etcd does.
pub(crate) fn advertise_any_port(text: &str) -> Result<String, String> {
    if unix(text).is_some() {
        return Ok(text.to_owned());
    }

    let parts = parts(text)?;
    if address(parts.host).is_some_and(|ip| ip.is_unspecified()) {
        return Err(
            "\"all addresses\" cannot be advertised: write an address of this machine".to_owned(),
        );
    }

    Ok(text.to_owned())
}

fn parts(text: &str) -> Result<Parts<'_>, String> {
    let Some((scheme, rest)) = text.split_once("://") else {
        return Err(format!(
            "the scheme is missing: write http://{text} or https://{text}"
        ));
    };

    let scheme = match scheme {
        "http" => Scheme::Http,
        "https" => Scheme::Https,
        other => return Err(format!("unknown scheme {other:?}: use http or https")),
    };
    if let Some(at) = rest.find(['/', '?', '#']) {
        let (authority, tail) = rest.split_at(at);
        let fixed = format!("{}://{authority}", scheme.name());
        return Err(format!("{tail:?} after the port must go: write {fixed}"));
    }
    if rest.contains('@') {
        return Err("a user or password has no place here".to_owned());
    }

    let (host, port) = match rest.rsplit_once(':') {
        // An IPv6 address ends with a bracket; the text after its last colon is no port.
        Some((host, port)) if !port.ends_with(']') => (host, port),
        _ => return Err(format!("the port is missing: write {text}:2379")),
    };
    if host.is_empty() {
        return Err("the host is missing: write 127.0.0.1, 0.0.0.0 or a name".to_owned());
    }
    if host.contains(':') && !host.starts_with('[') {
        return Err(format!(
            "an IPv6 address stands in brackets: [{host}]:{port}"
        ));
    }

    if !host
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || b"-._:[]".contains(&byte))
    {
        return Err("the host has a character that no host name has".to_owned());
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
