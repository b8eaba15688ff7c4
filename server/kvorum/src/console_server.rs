//! Console: its listener with the certificate, and the socket for local administration.

mod certificate;

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use kvorum_console::admin_socket::AdminSocket;
use kvorum_console::{AdminOptions, Login, ProgramAccess};
use kvorum_member::{Member, MemberHandle};
use kvorum_v3rpc::{ServerOptions, serve_router};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tracing::warn;

use crate::config::{Config, Scheme};
use crate::exit::ProcessExit;
use crate::exit::system_error;
use crate::listeners::{AdvertisedUrls, BoundSocket};

pub(crate) use certificate::ConsoleCertificate;
use certificate::PublicCertificate;

/// Maximum number of open connections, counted apart from those of clients; more wait until one is closed.
const CONNECTIONS_MAX: usize = 64;
/// Time limit for the headers of a request, from the end of the previous one. Also limits idle connections.
const HEADER_TIMEOUT: Duration = Duration::from_secs(30);
/// Time that requests may take after the shutdown has started, as open connections of browsers must not delay it.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// Running console.
pub(crate) struct ConsoleServer {
    stopping: watch::Sender<bool>,
    served: Option<JoinHandle<()>>,
    /// Member handle and console URL for the setup link of the first administrator.
    inviting: Option<(MemberHandle, String)>,
}

impl ConsoleServer {
    /// Starts the console if it is enabled. `certificate` is required for an `https://` console.
    pub(crate) fn start(
        socket: Option<BoundSocket>,
        member: &Member,
        settings: &Config,
        urls: &AdvertisedUrls,
        shown: Option<ConsoleCertificate>,
        program: ProgramAccess,
    ) -> Result<Self, ProcessExit> {
        let (stopping, stop) = watch::channel(false);
        let handle = member
            .spawn_handle()
            .map_err(|error| system_error("a thread", &error))?;
        let names = shown.as_ref().map(|shown| shown.names.clone());
        let names = names.unwrap_or_default();
        let url = invitation(settings, urls, &names);

        let for_admins = AdminSocket {
            handle: handle.clone(),
            program: program.clone(),
            cluster_name: settings.cluster.token.clone(),
            console_url: url.clone(),
        };
        tokio::spawn(kvorum_console::serve_queries(
            handle.clone(),
            program.clone(),
        ));
        listen_locally(&settings.data_dir, for_admins, stop.clone());

        let inviting = url.map(|url| (handle.clone(), url));
        let Some(socket) = socket else {
            return Ok(Self {
                stopping,
                served: None,
                inviting,
            });
        };

        let public = PublicCertificate::start(settings, shown.as_ref());
        let options = AdminOptions {
            cluster_name: settings.cluster.token.clone(),
            host_names: names,
            listen_addresses: addresses(settings),
            login: settings.console_login,
            https: shown.is_some(),
            public: public.as_ref().map(|public| public.status.clone()),
            stopping: Some(stop.clone()),
        };
        let router = kvorum_console::router(handle.clone(), program, options);
        let tls = shown.as_ref().map(|shown| shown.tls(public.as_ref()));
        let listener = socket.with(tls.as_ref());

        let options = ServerOptions {
            connections_max: CONNECTIONS_MAX,
            header_timeout: HEADER_TIMEOUT,
            drain_timeout: DRAIN_TIMEOUT,
            client_authenticator: shown.and_then(|shown| shown.trust),
            ..ServerOptions::default()
        };
        let served = tokio::task::spawn_local(async move {
            serve_router(listener, router, handle, options, stop).await;
            drop(public);
        });

        Ok(Self {
            stopping,
            served: Some(served),
            inviting,
        })
    }

    /// Takes the member and the address for the first account's link; `None` without a login, or if taken before.
    pub(crate) fn take_invitation(&mut self) -> Option<(MemberHandle, String)> {
        self.inviting.take()
    }

    /// Stops the console.
    pub(crate) async fn stop(self) {
        self.stopping.send_replace(true);
        if let Some(served) = self.served {
            let _ = served.await;
        }
    }
}

/// Returns the console URL for setup links; `None` without a login.
fn invitation(settings: &Config, urls: &AdvertisedUrls, names: &[String]) -> Option<String> {
    if settings.console_login == Login::Off {
        return None;
    }
    urls.console.as_ref().map(|url| reachable(url, names))
}

/// Returns a URL that browsers can open, with a host name in place of "all addresses".
fn reachable(url: &str, names: &[String]) -> String {
    let split = url.split_once("://").and_then(|(scheme, authority)| {
        let address: SocketAddr = authority.parse().ok()?;
        Some((scheme, address))
    });
    let Some((scheme, address)) = split.filter(|(_, address)| address.ip().is_unspecified()) else {
        return url.to_owned();
    };

    let is_of_others = |name: &&String| {
        let ip = name.parse::<std::net::IpAddr>();
        let is_local = ip.is_ok_and(|ip| ip.is_loopback()) || *name == "localhost";
        !is_local && !name.starts_with('*')
    };
    let host = names.iter().find(is_of_others);
    let host = host.map_or("localhost", String::as_str);
    let port = address.port();
    if host.contains(':') {
        format!("{scheme}://[{host}]:{port}")
    } else {
        format!("{scheme}://{host}:{port}")
    }
}

fn addresses(settings: &Config) -> Vec<std::net::IpAddr> {
    let bound = settings.listen.console.map(|url| url.address.ip());
    bound
        .filter(|address| !address.is_unspecified())
        .into_iter()
        .collect()
}

/// Returns `true` if browsers connect over TLS.
fn uses_tls(settings: &Config) -> bool {
    settings
        .listen
        .console
        .is_some_and(|url| url.scheme == Scheme::Https)
}

/// Starts the socket for local administration. Its failure does not stop the member.
fn listen_locally(data_dir: &Path, service: AdminSocket, stop: watch::Receiver<bool>) {
    match kvorum_console::admin_socket::listen(data_dir) {
        Ok(listener) => {
            tokio::spawn(service.serve(listener, stop));
        }
        Err(error) => warn!(
            %error,
            data_dir = %data_dir.display(),
            "no socket for `kvorum admin`: links for the console's accounts cannot be created on this machine"
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_lead_to_a_name_that_browsers_reach() {
        let names = ["127.0.0.1", "localhost", "*.wild.example", "node1.example"];
        let names = names.map(str::to_owned);
        for (url, names, expected) in [
            ("https://10.0.0.1:2382", &names[..], "https://10.0.0.1:2382"),
            (
                "https://0.0.0.0:2382",
                &names[..],
                "https://node1.example:2382",
            ),
            ("https://[::]:2382", &names[..2], "https://localhost:2382"),
            (
                "https://[::]:1",
                &["fd00::1".to_owned()],
                "https://[fd00::1]:1",
            ),
        ] {
            assert_eq!(reachable(url, names), expected);
        }
    }
}
