//! Options of the console.

use std::net::IpAddr;

use kvorum_pki::acme::AcmeStatus;
use tokio::sync::watch;

use crate::login::Login;

/// Options of the console.
#[derive(Clone, Debug, Default)]
pub struct ConsoleOptions {
    /// Host names accepted in requests besides `localhost` and loopback addresses.
    pub host_names: Vec<String>,
    /// Non-loopback listener addresses accepted as the request host.
    pub listen_addresses: Vec<IpAddr>,
    /// Login requirement for clients.
    pub login: Login,
    /// The listener uses TLS.
    pub https: bool,
    /// `https://` origin at which browsers reach the console through a proxy.
    pub advertised_origin: Option<String>,
    /// Status of the certificate of a public CA, if configured. Its names are accepted as host names.
    pub public: Option<watch::Receiver<AcmeStatus>>,
    /// Becomes true at shutdown. Ends the event streams, which would otherwise keep their connections open.
    pub stopping: Option<watch::Receiver<bool>>,
}
