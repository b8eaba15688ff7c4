//! Client details of a console connection.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use kvorum_net::address_prefix;
use kvorum_proto::kvorumpb::PresentedKey;

/// Administrator identified by a verified client certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AdminIdentity {
    /// User of the certificate.
    pub user: String,
    /// Serial number of the certificate, hexadecimal.
    pub serial: String,
}

/// Client with all rights, as verified by the listener; attached to its requests to the admin API.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Administrator {
    /// Root or the member's user, on a Unix socket, with the account and the host as its name.
    Local(Arc<str>),
    /// Key with all rights of its own, such as that of a member. Its user need not exist.
    Certificate(Arc<PresentedKey>),
    /// Authenticated user with the role `root`.
    RootRole(String),
}

impl Administrator {
    /// Returns the user if it is an administrator through the root role.
    #[must_use]
    pub fn root_user(&self) -> Option<&str> {
        match self {
            Self::RootRole(user) => Some(user),
            Self::Local(_) | Self::Certificate(_) => None,
        }
    }

    /// Returns the name for the audit log.
    #[must_use]
    pub fn name(&self) -> &str {
        match self {
            Self::Local(name) => name,
            Self::Certificate(key) => &key.user,
            Self::RootRole(user) => user,
        }
    }
}

/// User whose roles are enforced, as verified by the client listener; attached to its requests for keys to the admin API.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VerifiedUser(pub String);

/// Client of a connection; attached to every request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectionInfo {
    /// Address of the client.
    pub address: IpAddr,
    /// Local address that the client connected to.
    pub local_address: Option<IpAddr>,
    /// Administrator identity from the client certificate, if one was presented.
    pub admin: Option<AdminIdentity>,
    /// Key of the client certificate, if it is from the cluster CA.
    pub key: Option<Arc<PresentedKey>>,
}

impl Default for ConnectionInfo {
    fn default() -> Self {
        Self {
            address: IpAddr::V4(Ipv4Addr::LOCALHOST),
            local_address: None,
            admin: None,
            key: None,
        }
    }
}

impl ConnectionInfo {
    /// Returns the key for counting login attempts: an IPv4 address or an IPv6 /64.
    #[must_use]
    pub fn rate_limit_key(&self) -> String {
        match address_prefix(self.address) {
            IpAddr::V6(network) if !network.is_loopback() => format!("{network}/64"),
            address => address.to_string(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rate_limit_key_groups_addresses_of_one_host() {
        let source = |address: &str| {
            let address = address.parse().expect("an address");
            ConnectionInfo {
                address,
                ..ConnectionInfo::default()
            }
            .rate_limit_key()
        };
        assert_eq!(source("192.0.2.7"), "192.0.2.7");
        assert_eq!(source("::ffff:192.0.2.7"), "192.0.2.7");
        assert_eq!(source("2001:db8:1:2:3:4:5:6"), "2001:db8:1:2::/64");
        assert_eq!(source("2001:db8:1:2::1"), "2001:db8:1:2::/64");
        assert_eq!(source("::1"), "::1");
    }
}
