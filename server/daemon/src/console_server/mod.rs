//! Serves the control plane on the admin socket, the client port and the console's port.

mod accounts;
mod certificate;

use std::time::Duration;

use kvorum_admin::Admin;
use kvorum_admin_http::{Console, ConsoleOptions, socket};
use kvorum_member::MemberHandle;
use kvorum_v3rpc::{AdminApi, ServerOptions, serve_router};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tracing::warn;

use crate::config::{HostSettings, Scheme};
use crate::endpoints_file::parse_wildcard;
use crate::listeners::{AdvertisedUrls, BoundSocket};

use accounts::Accounts;
pub(crate) use certificate::ConsoleCertificate;
use certificate::PublicCertificate;

/// Maximum number of console connections, counted separately from client connections. Those without a session are
/// closed to make room.
const CONNECTIONS_MAX: usize = 64;
/// Timeout for a request's headers, measured from the end of the previous request. It also closes idle connections.
const HEADER_TIMEOUT: Duration = Duration::from_secs(30);
/// Short, so that open browser connections do not delay shutdown.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) struct ConsoleServer {
    stopping: watch::Sender<bool>,
    task: Option<JoinHandle<()>>,
    /// Member handle and console URL for the link that creates the first administrator.
    setup_link: Option<(MemberHandle, String)>,
}

impl ConsoleServer {
    /// Starts the console if it is enabled. `certificate` is required for an `https://` console.
    pub(crate) fn start(
        listener: Option<BoundSocket>,
        admin: Admin,
        settings: &HostSettings,
        certificate: Option<ConsoleCertificate>,
        client_port: &AdminApi,
    ) -> Self {
        let (stopping, stop) = watch::channel(false);
        let handle = admin.member.clone();
        let names = certificate
            .as_ref()
            .map(|certificate| certificate.names.clone())
            .unwrap_or_default();
        let url = admin.process.login_url.clone();

        let public = PublicCertificate::start(settings, certificate.as_ref(), &admin.member);
        let options = ConsoleOptions {
            host_names: names,
            listen_addresses: addresses(settings),
            login: settings.console_login,
            https: certificate.is_some(),
            advertised_origin: settings.advertise_console_url.clone(),
            public: public.as_ref().map(|public| public.status.clone()),
            stopping: Some(stop.clone()),
        };
        let console = Console::new(admin.clone(), options);

        // Nothing else sets them.
        let _ = client_port.accounts.set(Box::new(Accounts(admin)));
        let _ = client_port.router.set(console.administrator_router());
        match socket::serve(
            &settings.data_dir,
            &settings.name,
            console.administrator_router(),
        ) {
            Ok(serving) => drop(tokio::spawn(serving)),
            Err(error) => {
                warn!(%error, "failed to open the admin socket; local commands need TLS")
            }
        }

        let setup_link = url.map(|url| (handle.clone(), url));
        let Some(listener) = listener else {
            return Self {
                stopping,
                task: None,
                setup_link,
            };
        };

        let router = console.browser_router();
        let tls = certificate
            .as_ref()
            .map(|certificate| certificate.tls(public.as_ref()));
        let listener = listener.with(tls.as_ref());

        let options = ServerOptions {
            connections_max: CONNECTIONS_MAX,
            header_timeout: HEADER_TIMEOUT,
            drain_timeout: DRAIN_TIMEOUT,
            client_authenticator: certificate.and_then(|certificate| certificate.trust),
            ..ServerOptions::default()
        };
        let task = tokio::task::spawn_local(async move {
            serve_router(listener, router, handle, options, stop).await;
            drop(public);
        });

        Self {
            stopping,
            task: Some(task),
            setup_link,
        }
    }

    /// Takes the handle and URL for the setup link. Returns `None` if login is disabled or they were already taken.
    pub(crate) fn take_setup_link(&mut self) -> Option<(MemberHandle, String)> {
        self.setup_link.take()
    }

    pub(crate) async fn stop(self) {
        self.stopping.send_replace(true);
        if let Some(task) = self.task {
            let _ = task.await;
        }
    }
}

/// Returns the URL under which browsers reach the console; `None` if it is disabled.
pub(crate) fn console_url(
    settings: &HostSettings,
    urls: &AdvertisedUrls,
    certificate: Option<&ConsoleCertificate>,
) -> Option<String> {
    let listen_url = urls.console.as_ref()?;
    if let Some(url) = &settings.advertise_console_url {
        return Some(url.clone());
    }

    // The ACME CA validates a name on port 443, so the console is reachable there.
    let acme = settings.console_acme.as_ref();
    if let Some(name) = acme.and_then(|acme| acme.names.first()) {
        return Some(format!("https://{name}"));
    }

    // Other hosts can reach an advertised address, but may not know this host's own name.
    let advertised = settings
        .advertise
        .as_ref()
        .map_or(&[][..], |own| &own.hosts);
    let is_advertised = |name: &str| {
        let mut hosts = advertised.iter();
        hosts.any(|host| host.trim_matches(['[', ']']).eq_ignore_ascii_case(name))
    };
    let mut names = certificate.map_or_else(Vec::new, |certificate| certificate.names.clone());
    names.sort_by_key(|name| !is_advertised(name));
    Some(browser_url(listen_url, &names))
}

/// Replaces a wildcard address in the URL with a host name that browsers can open.
fn browser_url(url: &str, names: &[String]) -> String {
    let Some((scheme, port)) = parse_wildcard(url) else {
        return url.to_owned();
    };

    let is_remote = |name: &&String| {
        let ip = name.parse::<std::net::IpAddr>();
        let is_local = ip.is_ok_and(|ip| ip.is_loopback()) || *name == "localhost";
        !is_local && !name.starts_with('*')
    };
    let host = names
        .iter()
        .find(is_remote)
        .map_or("localhost", String::as_str);
    if host.contains(':') {
        format!("{scheme}://[{host}]:{port}")
    } else {
        format!("{scheme}://{host}:{port}")
    }
}

fn addresses(settings: &HostSettings) -> Vec<std::net::IpAddr> {
    let bound = settings.listen.console.map(|url| url.address.ip());
    bound
        .filter(|address| !address.is_unspecified())
        .into_iter()
        .collect()
}

/// Returns `true` if browsers connect over TLS.
fn uses_tls(settings: &HostSettings) -> bool {
    settings
        .listen
        .console
        .is_some_and(|url| url.scheme == Scheme::Https)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn browser_url_replaces_wildcard() {
        let names =
            ["127.0.0.1", "localhost", "*.wild.example", "node1.example"].map(str::to_owned);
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
            assert_eq!(browser_url(url, names), expected);
        }
    }
}
