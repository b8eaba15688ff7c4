//! Binds all listeners before serving starts, so that the actual ports are known and conflicts are reported early.

use std::fs;
use std::io::ErrorKind;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};
use std::os::unix::fs::FileTypeExt as _;
use std::os::unix::net::{UnixListener, UnixStream};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use kvorum_net::stream_socket::from_unix_listener;
use kvorum_peer::PeerListener;
use kvorum_v3rpc::{Listener, ListenerScope, ListenerTls};
use rustix::io::Errno;
use rustix::net::{AddressFamily, SocketFlags, SocketType, listen, socket_with, sockopt};
use tracing::warn;

use crate::config::{ClientAddress, HostSettings, ListenUrl, Scheme, UnixUrl};

/// Maximum number of connections waiting to be accepted; the kernel may reduce it.
const BACKLOG: i32 = 4096;
/// How long to retry a bind while the kernel closes the sockets of a killed predecessor.
const BIND_RETRY_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub struct BindError {
    /// Setting that specified the address.
    pub key: &'static str,
    pub(crate) address: SocketAddr,
    pub(crate) error: std::io::Error,
}

/// All bound sockets and their URLs.
#[derive(Debug)]
pub struct Listeners {
    /// Sockets for clients and metrics.
    pub(crate) clients: Vec<BoundSocket>,
    pub(crate) console: Option<BoundSocket>,
    pub(crate) peers: Vec<PeerListener>,
    pub(crate) urls: AdvertisedUrls,
    /// Listeners that are left out, because they have failed and clients do not need them.
    pub skipped: Vec<BindError>,
}

/// Bound socket without its TLS configuration.
#[derive(Debug)]
pub(crate) struct BoundSocket {
    socket: TcpListener,
    plain: bool,
    secure: bool,
    scope: ListenerScope,
}

impl BoundSocket {
    /// Returns the listener with a TLS configuration.
    pub(crate) fn with(self, tls: Option<&ListenerTls>) -> Listener {
        Listener {
            socket: self.socket,
            tls: self.secure.then_some(tls).flatten().cloned(),
            allow_plaintext: self.plain,
            scope: self.scope,
        }
    }
}

/// A member's URLs, with the ports that were actually bound.
#[derive(Clone, Debug, Default)]
pub struct AdvertisedUrls {
    pub(crate) clients: Vec<String>,
    pub(crate) metrics: Vec<String>,
    pub(crate) console: Option<String>,
    pub(crate) peers: Vec<String>,
}

impl AdvertisedUrls {
    /// Returns the configured URLs without binding them.
    pub fn unbound(settings: &HostSettings) -> Self {
        let to_strings = |urls: &[ListenUrl]| urls.iter().map(ToString::to_string).collect();
        let clients = settings.listen.clients.iter();
        Self {
            clients: clients
                .flat_map(|client| client_urls(*client, client.address))
                .collect(),
            metrics: to_strings(&settings.listen.metrics),
            console: settings.listen.console.as_ref().map(ToString::to_string),
            peers: to_strings(&settings.listen.peers),
        }
    }
}

/// Binds all configured TCP listeners.
pub fn bind(settings: &HostSettings) -> Result<Listeners, BindError> {
    let mut clients = Vec::new();
    let mut urls = AdvertisedUrls::default();
    for client in &settings.listen.clients {
        let (socket, address) = bind_one("listen-client-urls", client.address, TcpListener::bind)?;
        urls.clients.extend(client_urls(*client, address));
        clients.push(BoundSocket {
            socket,
            plain: client.plain,
            secure: client.tls,
            scope: ListenerScope::Client,
        });
    }

    let mut skipped = Vec::new();
    for url in &settings.listen.metrics {
        match bind_url("listen-metrics-urls", *url, ListenerScope::Metrics) {
            Ok((bound, url)) => {
                urls.metrics.push(url);
                clients.push(bound);
            }
            // etcd exits too.
            Err(error) if settings.etcd.is_some() => return Err(error),
            Err(error) => skipped.push(error),
        }
    }

    let mut console = None;
    if let Some(url) = settings.listen.console {
        match bind_url("listen-console-url", url, ListenerScope::Console) {
            Ok((bound, url)) => {
                urls.console = Some(url);
                console = Some(bound);
            }
            Err(error) => skipped.push(error),
        }
    }

    let mut peers = Vec::new();
    for url in &settings.listen.peers {
        let (socket, address) = bind_one("listen-peer-urls", url.address, TcpListener::bind)?;
        urls.peers.push(ListenUrl { address, ..*url }.to_string());
        peers.push(PeerListener {
            socket,
            tls: url.scheme == Scheme::Https,
        });
    }

    Ok(Listeners {
        clients,
        console,
        peers,
        urls,
        skipped,
    })
}

impl Listeners {
    /// Binds the configured Unix sockets.
    pub(crate) fn bind_unix(&mut self, settings: &HostSettings) -> Result<()> {
        let listen = &settings.listen;
        for (configured, urls, scope) in [
            (
                &listen.unix_clients,
                &mut self.urls.clients,
                ListenerScope::Client,
            ),
            (
                &listen.unix_metrics,
                &mut self.urls.metrics,
                ListenerScope::Metrics,
            ),
        ] {
            for url in configured {
                urls.push(url.to_string());
                self.clients.push(BoundSocket {
                    socket: bind_unix(url)?,
                    plain: !url.tls,
                    secure: url.tls,
                    scope,
                });
            }
        }

        for url in &listen.unix_peers {
            self.urls.peers.push(url.to_string());
            self.peers.push(PeerListener {
                socket: bind_unix(url)?,
                tls: url.tls,
            });
        }

        Ok(())
    }
}

fn bind_unix(url: &UnixUrl) -> Result<TcpListener> {
    let context = || format!("failed to listen on {url}");

    // Remove a stale socket file left by an earlier process.
    let is_socket = fs::symlink_metadata(&url.path).is_ok_and(|file| file.file_type().is_socket());
    if is_socket && UnixStream::connect(&url.path).is_err() {
        fs::remove_file(&url.path).with_context(context)?;
    }

    UnixListener::bind(&url.path)
        .map(from_unix_listener)
        .with_context(context)
}

fn client_urls(client: ClientAddress, address: SocketAddr) -> impl Iterator<Item = String> {
    let bound = ClientAddress { address, ..client };
    bound.urls().map(|url| url.to_string())
}

/// Binds a URL of the console or the metrics, and returns it with the actual port.
fn bind_url(
    key: &'static str,
    url: ListenUrl,
    scope: ListenerScope,
) -> Result<(BoundSocket, String), BindError> {
    let (socket, address) = bind_one(key, url.address, bind_ahead)?;
    let plain = url.scheme == Scheme::Http;
    let bound = BoundSocket {
        socket,
        plain,
        secure: !plain,
        scope,
    };
    Ok((bound, ListenUrl { address, ..url }.to_string()))
}

fn bind_one(
    key: &'static str,
    address: SocketAddr,
    bind_address: fn(SocketAddr) -> std::io::Result<TcpListener>,
) -> Result<(TcpListener, SocketAddr), BindError> {
    let bound = || -> std::io::Result<_> {
        let socket = if address.ip().is_unspecified() {
            bind_dual_stack(address)?
        } else {
            bind_address(address)?
        };

        // This also enlarges the backlog of 128 connections set by the standard library.
        listen(&socket, BACKLOG)?;
        socket.set_nonblocking(true)?;
        let address = SocketAddr::new(address.ip(), socket.local_addr()?.port());
        Ok((socket, address))
    };

    let start = Instant::now();
    let bound = loop {
        match bound() {
            Err(error)
                if error.kind() == ErrorKind::AddrInUse && start.elapsed() < BIND_RETRY_TIMEOUT =>
            {
                std::thread::sleep(BIND_RETRY_TIMEOUT / 100);
            }
            result => break result,
        }
    };
    bound.map_err(|error| BindError {
        key,
        address,
        error,
    })
}

/// Binds an address even if this host does not have it yet. The listener works once it has, so the start need not wait.
fn bind_ahead(address: SocketAddr) -> std::io::Result<TcpListener> {
    match TcpListener::bind(address) {
        Err(error) if error.kind() == ErrorKind::AddrNotAvailable => {}
        bound => return bound,
    }

    let family = if address.is_ipv4() {
        AddressFamily::INET
    } else {
        AddressFamily::INET6
    };
    let socket = socket_with(family, SocketType::STREAM, SocketFlags::CLOEXEC, None)?;
    // Linux applies this option to both families.
    sockopt::set_ip_freebind(&socket, true)?;
    sockopt::set_socket_reuseaddr(&socket, true)?;
    rustix::net::bind(&socket, &address)?;

    warn!(%address, "listener is unreachable until this host has its address");
    Ok(socket.into())
}

/// Binds all IPv6 and IPv4 addresses regardless of `net.ipv6.bindv6only`, as Go does for both `0.0.0.0` and `[::]`.
/// Falls back to IPv4 on a kernel without IPv6.
fn bind_dual_stack(address: SocketAddr) -> std::io::Result<TcpListener> {
    let socket = match socket_with(
        AddressFamily::INET6,
        SocketType::STREAM,
        SocketFlags::CLOEXEC,
        None,
    ) {
        Err(Errno::AFNOSUPPORT) => {
            return TcpListener::bind((Ipv4Addr::UNSPECIFIED, address.port()));
        }
        socket => socket?,
    };
    sockopt::set_ipv6_v6only(&socket, false)?;
    sockopt::set_socket_reuseaddr(&socket, true)?;
    rustix::net::bind(
        &socket,
        &SocketAddr::from((Ipv6Addr::UNSPECIFIED, address.port())),
    )?;
    Ok(socket.into())
}
