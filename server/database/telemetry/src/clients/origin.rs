//! Origin of a client's requests, as shown to administrators.

use std::net::{IpAddr, SocketAddr};

use kvorum_core::auth::AuthInfo;

/// Known details of the client that sent a request. Informational only; never used for authorization.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClientOrigin {
    /// IP address; `None` for requests from within the member.
    pub address: Option<IpAddr>,
    /// Port of the connection; 0 if it is unknown or does not matter.
    pub port: u16,
    /// Authenticated user, or the name in the client certificate; empty without either.
    pub user: String,
    /// User agent, such as `grpc-go/1.71.1`; empty without one.
    pub user_agent: String,
}

impl ClientOrigin {
    /// Sets the authenticated user, if there is one. It takes precedence over the name in a certificate.
    #[must_use]
    pub fn with_user(self, auth_info: &AuthInfo) -> Self {
        match auth_info.user_name() {
            Some(user) => Self {
                user: user.to_owned(),
                ..self
            },
            None => self,
        }
    }

    /// Clears the port, so that all connections of one client compare equal.
    #[must_use]
    pub fn without_port(&self) -> Self {
        Self {
            port: 0,
            ..self.clone()
        }
    }

    /// Formats address and port; empty for requests from within the member.
    #[must_use]
    pub fn address_text(&self) -> String {
        match self.address {
            None => String::new(),
            Some(address) if self.port == 0 => address.to_string(),
            Some(address) => SocketAddr::new(address, self.port).to_string(),
        }
    }
}
