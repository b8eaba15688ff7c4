//! Name resolution and TCP connections. Every outgoing connection of kvorum starts here.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use dns_lookup::{AddrFamily, AddrInfoHints, SockType, getaddrinfo};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tokio::net::TcpStream;
use tokio::sync::oneshot;

use crate::stream_socket;

/// Head start of an attempt before the next one runs beside it. (RFC 8305, section 5)
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);

/// Connects to `HOST:PORT`, at the first of its addresses that accepts. The caller sets the timeout.
pub async fn connect(server: &str) -> io::Result<TcpStream> {
    let parsed = server
        .rsplit_once(':')
        .and_then(|(host, port)| Some((host, port.parse().ok()?)));
    let (host, port) =
        parsed.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, "expected HOST:PORT"))?;

    connect_to_any(resolve(host, port).await?).await
}

/// Connects to the first of these addresses that accepts. The caller sets the timeout.
pub async fn connect_to_any(addresses: Vec<SocketAddr>) -> io::Result<TcpStream> {
    let socket = first_success(addresses.into_iter().map(TcpStream::connect).collect()).await?;
    stream_socket::configure(&socket);
    Ok(socket)
}

/// Returns the addresses of a host. It is enough that the name server responds for one address family.
pub async fn resolve(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    let host = host.trim_matches(['[', ']']);
    if let Ok(address) = host.parse::<IpAddr>() {
        return Ok(vec![SocketAddr::new(address, port)]);
    }

    // If the query for one family fails or is lost, musl fails a lookup of both, and glibc may take many seconds. That
    // lookup still comes first: only it lets an entry in /etc/hosts hide the DNS records of the other family.
    let families = [None, Some(AddrFamily::Inet), Some(AddrFamily::Inet6)];
    let lookups = families.map(|family| lookup(host.to_owned(), port, family));
    first_success(lookups.into()).await
}

/// Like [`resolve`], for synchronous code on any thread.
pub fn resolve_blocking(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    let host = host.to_owned();

    // The calling thread may belong to a runtime, and runtimes cannot be nested.
    let thread = std::thread::Builder::new().spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .build()?;
        runtime.block_on(resolve(&host, port))
    })?;
    thread.join().expect("the resolver does not panic")
}

async fn lookup(
    host: String,
    port: u16,
    family: Option<AddrFamily>,
) -> io::Result<Vec<SocketAddr>> {
    let hints = AddrInfoHints {
        address: family.map_or(0, Into::into),
        socktype: SockType::Stream.into(),
        ..AddrInfoHints::default()
    };
    let query = move || -> io::Result<Vec<SocketAddr>> {
        let found = getaddrinfo(Some(&host), Some(&port.to_string()), Some(hints))?;
        found.map(|info| Ok(info?.sockaddr)).collect()
    };

    // A lookup cannot be canceled. In the runtime's blocking pool, an abandoned one would delay the process's exit.
    let (sender, receiver) = oneshot::channel();
    let thread = std::thread::Builder::new().name("resolver".into());
    thread.spawn(move || drop(sender.send(query())))?;
    receiver.await.map_err(io::Error::other)?
}

/// Starts each attempt once an earlier one has failed or is slow. Returns the first success, or else the last error.
pub async fn first_success<T, F: Future<Output = io::Result<T>>>(
    attempts: Vec<F>,
) -> io::Result<T> {
    let mut waiting = attempts.into_iter();
    let mut running = FuturesUnordered::new();
    let mut failure = io::Error::new(io::ErrorKind::NotFound, "the host has no address");

    loop {
        running.extend(waiting.next());
        match tokio::time::timeout(ATTEMPT_DELAY, running.next()).await {
            Ok(Some(Ok(value))) => return Ok(value),
            Ok(Some(Err(error))) => failure = error,
            Ok(None) => return Err(failure),
            Err(_elapsed) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn failed_or_stalled_attempt_does_not_hide_a_later_success() {
        let attempt = async |outcome: &'static str| match outcome {
            "stalls" => std::future::pending().await,
            "fails" => Err(io::Error::other(outcome)),
            value => Ok(value),
        };

        for (outcomes, expected) in [
            (["a", "b", "c"], Some("a")),
            (["fails", "b", "fails"], Some("b")),
            (["stalls", "fails", "c"], Some("c")),
            (["fails", "fails", "fails"], None),
        ] {
            let result = first_success(outcomes.map(attempt).into()).await;
            assert_eq!(result.ok(), expected, "{outcomes:?}");
        }
    }

    #[tokio::test]
    async fn both_ends_probe_an_idle_connection() {
        use rustix::net::sockopt::{socket_keepalive, tcp_keepidle, tcp_nodelay};

        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = listener.local_addr().expect("is bound").to_string();
        let acceptor = stream_socket::Acceptor::new(listener).expect("registers");
        let opened = connect(&address).await.expect("connects");
        let (accepted, _) = acceptor.accept().await.expect("accepts");

        for socket in [opened.into_std().expect("deregisters"), accepted] {
            assert_eq!(socket_keepalive(&socket), Ok(true));
            assert_eq!(tcp_keepidle(&socket), Ok(Duration::from_secs(30)));
            assert_eq!(tcp_nodelay(&socket), Ok(true));
        }
    }
}
