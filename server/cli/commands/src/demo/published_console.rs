//! Makes the demo's console reachable at a fixed port, which a container can publish.
//!
//! A member serves plain HTTP only on loopback, and HTTPS would begin the demo with a certificate warning. The demo
//! therefore forwards the connections itself, and no member needs a setting that would be unsafe for real data.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use anyhow::{Context as _, Result};
use tokio::io::{self, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};

/// Pause after a failure to accept a connection, which usually means that no file descriptor is free.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// Forwards connections from `port` of all interfaces to `console` in the background. Returns the address for a browser.
pub(super) async fn start(port: u16, console: SocketAddr) -> Result<SocketAddr> {
    let address = SocketAddr::from((Ipv4Addr::UNSPECIFIED, port));
    let listener = TcpListener::bind(address)
        .await
        .with_context(|| format!("failed to listen on {address}"))?;
    let port = listener.local_addr()?.port();

    tokio::spawn(async move {
        loop {
            match listener.accept().await {
                // An error closes the connection, which the browser reports.
                Ok((browser, _)) => drop(tokio::spawn(forward(browser, console))),
                Err(_) => tokio::time::sleep(ACCEPT_BACKOFF).await,
            }
        }
    });
    Ok((Ipv4Addr::LOCALHOST, port).into())
}

async fn forward(mut browser: TcpStream, console: SocketAddr) -> io::Result<()> {
    let mut console = TcpStream::connect(console).await?;
    browser.set_nodelay(true)?;
    console.set_nodelay(true)?;

    copy_bidirectional(&mut browser, &mut console)
        .await
        .map(drop)
}
