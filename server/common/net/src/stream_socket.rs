//! TCP and Unix stream sockets behind one type.
//!
//! The two differ only in addresses and TCP options, so a Unix socket is stored in a `TcpListener` or `TcpStream`, and
//! those operations go through this module. Unix clients are treated as loopback clients.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixListener;
use std::time::Duration;

use rustix::net::{AddressFamily, sockopt};
use socket2::SockRef;
use tokio::net::TcpStream;

/// Idle time after which the kernel probes a connection, as in etcd.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(30);
/// Time between probes that get no response, as in Go. By default, the kernel closes the connection after nine.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(15);
/// Unsent bytes from which a client's socket takes no more.
const UNSENT_BYTES_MAX: u32 = 16 * 1024;

const UNIX_ADDRESS: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

/// Converts a Unix listener.
#[must_use]
pub fn from_unix_listener(listener: UnixListener) -> std::net::TcpListener {
    OwnedFd::from(listener).into()
}

/// Connects to a Unix socket.
pub async fn connect_unix(path: &str) -> io::Result<TcpStream> {
    let socket = tokio::net::UnixStream::connect(path).await?.into_std()?;
    TcpStream::from_std(OwnedFd::from(socket).into())
}

/// Returns `true` for a Unix socket.
pub fn is_unix(socket: impl AsFd) -> bool {
    sockopt::socket_domain(socket) == Ok(AddressFamily::UNIX)
}

/// Sets the options of every TCP connection, accepted or opened.
pub(crate) fn configure(socket: &TcpStream) {
    // Errors are ignored, because some sandboxes lack these options, and a connection works without them.
    // Writes are already combined, so Nagle's algorithm would only delay them.
    let _ = socket.set_nodelay(true);

    // Firewalls and NAT forget an idle connection, such as that of a watch. The probes also detect a host that has vanished.
    let _ = sockopt::set_tcp_keepidle(socket, KEEPALIVE_IDLE);
    let _ = sockopt::set_tcp_keepintvl(socket, KEEPALIVE_INTERVAL);
    let _ = sockopt::set_socket_keepalive(socket, true);
}

/// Limits what the kernel queues for a client that does not read. By default, that is up to 4 MiB, which count against the
/// memory limit of a container. Unlike a small send buffer, this leaves a long link all the bytes in flight that it needs.
pub fn limit_unsent_bytes(socket: impl AsFd) {
    // Fails for Unix sockets, whose buffers are small.
    let _ = SockRef::from(&socket).set_tcp_notsent_lowat(UNSENT_BYTES_MAX);
}

/// Returns the remote and local addresses. IPv4-mapped addresses are converted to IPv4.
///
/// # Errors
/// Fails if the peer has disconnected.
pub fn addresses(socket: &TcpStream) -> io::Result<(SocketAddr, SocketAddr)> {
    let canonical =
        |address: SocketAddr| SocketAddr::new(address.ip().to_canonical(), address.port());
    match socket.peer_addr() {
        Ok(remote) => Ok((canonical(remote), canonical(socket.local_addr()?))),
        Err(_) if is_unix(socket) => Ok((UNIX_ADDRESS, UNIX_ADDRESS)),
        Err(error) => Err(error),
    }
}

/// Listener that is registered with the current runtime.
#[derive(Debug)]
pub enum Acceptor {
    /// TCP socket.
    Tcp(tokio::net::TcpListener),
    /// Unix socket.
    Unix(tokio::net::UnixListener),
}

impl Acceptor {
    /// Registers a listener.
    pub fn new(listener: std::net::TcpListener) -> io::Result<Self> {
        listener.set_nonblocking(true)?;
        if is_unix(&listener) {
            tokio::net::UnixListener::from_std(OwnedFd::from(listener).into()).map(Self::Unix)
        } else {
            tokio::net::TcpListener::from_std(listener).map(Self::Tcp)
        }
    }

    /// Returns the next connection, non-blocking and not registered with any runtime, with its source address.
    pub async fn accept(&self) -> io::Result<(std::net::TcpStream, SocketAddr)> {
        match self {
            Self::Tcp(listener) => {
                let (socket, from) = listener.accept().await?;
                configure(&socket);
                Ok((socket.into_std()?, from))
            }
            Self::Unix(listener) => {
                let (socket, _) = listener.accept().await?;
                Ok((OwnedFd::from(socket.into_std()?).into(), UNIX_ADDRESS))
            }
        }
    }
}
