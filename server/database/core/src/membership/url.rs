//! URLs at which members reach each other. (etcd: client/pkg/types/urls.go)

use crate::error::Error;

/// URL at which peers reach a member.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PeerUrl {
    /// True if the connection uses TLS.
    pub is_https: bool,
    /// True for a Unix socket. Its path is in `host`, and the port is 0.
    pub is_unix: bool,
    /// Host name or address; IPv6 without brackets.
    pub host: String,
    /// Port number.
    pub port: u16,
}

impl PeerUrl {
    /// Parses `https://host:port` or `http://host:port`. Path and user are not allowed, the port is required.
    /// Also parses `unix://path` and `unixs://path`.
    ///
    /// # Errors
    /// Returns `MemberBadUrls` if the URL is invalid.
    pub fn parse(text: &str) -> Result<Self, Error> {
        let (scheme, rest) = text.trim().split_once(':').ok_or(Error::MemberBadUrls)?;
        let scheme = scheme.to_ascii_lowercase();
        let authority = rest.strip_prefix("//");
        let path = authority.unwrap_or(rest);
        if matches!(scheme.as_str(), "unix" | "unixs") && !path.is_empty() {
            return Ok(Self {
                is_https: scheme == "unixs",
                is_unix: true,
                host: path.to_owned(),
                port: 0,
            });
        }

        let rest = authority.ok_or(Error::MemberBadUrls)?;
        let is_https = match scheme.as_str() {
            "http" => false,
            "https" => true,
            _ => return Err(Error::MemberBadUrls),
        };

        let (host, port) = rest.rsplit_once(':').ok_or(Error::MemberBadUrls)?;
        let bracketed = host.strip_prefix('[').and_then(|h| h.strip_suffix(']'));
        let host = match bracketed {
            Some(address) => {
                address
                    .parse::<std::net::Ipv6Addr>()
                    .map_err(|_| Error::MemberBadUrls)?;
                address
            }
            None if is_name(host) => host,
            None => return Err(Error::MemberBadUrls),
        };

        let digits = !port.is_empty() && port.bytes().all(|b| b.is_ascii_digit());
        let port = port.parse().ok().filter(|_| digits);
        Ok(Self {
            is_https,
            is_unix: false,
            host: host.to_owned(),
            port: port.ok_or(Error::MemberBadUrls)?,
        })
    }

    /// Returns the name that the certificate of the member must have. etcd names its sockets `host:port`.
    #[must_use]
    pub fn server_name(&self) -> &str {
        match self.host.split_once(':') {
            _ if !self.is_unix => &self.host,
            Some((host, _)) if is_name(host) => host,
            _ => "localhost",
        }
    }

    /// Returns `true` if the URL points to the local host.
    #[must_use]
    pub fn is_loopback(&self) -> bool {
        if self.is_unix {
            return true;
        }
        let address = self.host.parse::<std::net::IpAddr>();
        let name = self.host.trim_end_matches('.').to_ascii_lowercase();
        address.map_or_else(
            |_| name == "localhost" || name.ends_with(".localhost"),
            |address| address.is_loopback(),
        )
    }
}

impl std::fmt::Display for PeerUrl {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.is_unix {
            let scheme = if self.is_https { "unixs" } else { "unix" };
            return write!(f, "{scheme}://{}", self.host);
        }

        let scheme = if self.is_https { "https" } else { "http" };
        let host = &self.host;
        let port = self.port;
        if host.contains(':') {
            write!(f, "{scheme}://[{host}]:{port}")
        } else {
            write!(f, "{scheme}://{host}:{port}")
        }
    }
}

fn is_name(host: &str) -> bool {
    let allowed = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'-' | b'_');
    !host.is_empty() && host.len() <= 253 && host.bytes().all(allowed)
}

/// Returns peer URLs in the form in which they are stored: normalized and sorted.
///
/// # Errors
/// Returns `MemberBadUrls` if there are none or one of them is invalid.
pub fn peer_urls(input: &[String]) -> Result<Vec<String>, Error> {
    let parsed: Result<Vec<PeerUrl>, Error> = input.iter().map(|url| PeerUrl::parse(url)).collect();
    let mut urls: Vec<String> = parsed?.iter().map(PeerUrl::to_string).collect();
    if urls.is_empty() {
        return Err(Error::MemberBadUrls);
    }
    urls.sort_unstable();
    Ok(urls)
}
