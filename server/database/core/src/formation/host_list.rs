//! The hosts that may be members.

use std::fmt;

use crate::start_decision::Declaration;

const HOSTS_MAX: usize = 64;

/// Entry of a [`HostList`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeclaredHost {
    /// Name of its member.
    pub name: String,
    /// DNS name or IP address as used in URLs: an IPv6 address has brackets.
    pub host: String,
    /// Peer port.
    pub port: u16,
    /// True if it joins as an arbiter.
    pub is_arbiter: bool,
}

impl DeclaredHost {
    /// Returns `HOST:PORT`.
    #[must_use]
    pub fn address(&self) -> String {
        format!("{}:{}", self.host, self.port)
    }

    /// Returns the URL under which it is added to the cluster.
    #[must_use]
    pub fn peer_url(&self) -> String {
        format!("https://{}", self.address())
    }
}

/// Reason why hosts cannot form a cluster.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HostListError {
    /// Two entries have this name.
    #[error("two hosts are named {0:?}; name them with NAME=HOST")]
    DuplicateName(String),
    /// Two entries have this address.
    #[error("{0} is listed twice")]
    DuplicateAddress(String),
    /// The list is empty, or has only arbiters.
    #[error("list at least one host that is not an arbiter")]
    NoServer,
    /// The list is too long.
    #[error("list at most {HOSTS_MAX} hosts")]
    TooMany,
}

/// Hosts with distinct names and addresses, sorted by name so that the order in the configuration does not matter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostList(Vec<DeclaredHost>);

impl HostList {
    /// Validates and sorts a list.
    ///
    /// # Errors
    /// Returns an error if there are too many hosts, if no host would serve clients because the list is empty or has
    /// only arbiters, or if two hosts have the same name or address.
    pub fn new(mut hosts: Vec<DeclaredHost>) -> Result<Self, HostListError> {
        if hosts.len() > HOSTS_MAX {
            return Err(HostListError::TooMany);
        }
        if hosts.iter().all(|host| host.is_arbiter) {
            return Err(HostListError::NoServer);
        }

        hosts.sort_by(|a, b| a.name.cmp(&b.name));
        for (index, host) in hosts.iter().enumerate() {
            let earlier = &hosts[..index];
            if earlier
                .iter()
                .any(|other| other.address() == host.address())
            {
                return Err(HostListError::DuplicateAddress(host.address()));
            }
            if earlier.iter().any(|other| other.name == host.name) {
                return Err(HostListError::DuplicateName(host.name.clone()));
            }
        }
        Ok(Self(hosts))
    }

    /// Returns the hosts, sorted by name.
    pub fn iter(&self) -> impl Iterator<Item = &DeclaredHost> {
        self.0.iter()
    }

    /// Looks up a host by its name.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&DeclaredHost> {
        self.iter().find(|host| host.name == name)
    }

    /// Returns the only host that may create the cluster.
    #[must_use]
    pub fn creator(&self) -> &DeclaredHost {
        self.iter()
            .find(|host| !host.is_arbiter)
            .expect("checked by `new`")
    }

    /// Returns the role of a host in this list: `Alone` if it is the only one, otherwise `Listed`.
    #[must_use]
    pub fn declaration(&self) -> Declaration {
        if self.iter().count() > 1 {
            Declaration::Listed
        } else {
            Declaration::Alone
        }
    }

    /// Returns the size of a majority of the hosts.
    #[must_use]
    pub fn majority(&self) -> u8 {
        u8::try_from(self.0.len() / 2 + 1).expect("checked by `new`")
    }
}

/// The canonical form, which hosts compare.
impl fmt::Display for HostList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, host) in self.iter().enumerate() {
            let separator = if index == 0 { "" } else { ", " };
            let role = if host.is_arbiter { " (arbiter)" } else { "" };
            write!(f, "{separator}{}={}{role}", host.name, host.address())?;
        }
        Ok(())
    }
}
