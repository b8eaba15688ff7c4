//! Open HTTP/1 connections that a later request may use.

use std::time::{Duration, Instant};

use hyper::client::conn::http1::SendRequest;
use parking_lot::Mutex;

/// Time for which a connection is used again. A NAT router may forget an idle one silently, and a request on it would stall.
const REUSE_PERIOD: Duration = Duration::from_secs(15);
const CONNECTIONS_MAX: usize = 32;

#[derive(Debug)]
struct Connection<B> {
    origin: String,
    sender: SendRequest<B>,
    last_response: Instant,
}

#[derive(Debug)]
pub(crate) struct Pool<B>(Mutex<Vec<Connection<B>>>);

impl<B> Pool<B> {
    pub(crate) fn new() -> Self {
        Self(Mutex::default())
    }

    /// Takes a connection to `origin` whose last response was read to its end.
    pub(crate) fn take(&self, origin: &str) -> Option<SendRequest<B>> {
        let mut connections = self.0.lock();
        connections
            .retain(|open| !open.sender.is_closed() && open.last_response.elapsed() < REUSE_PERIOD);

        let is_idle = |open: &Connection<B>| open.origin == origin && open.sender.is_ready();
        let index = connections.iter().rposition(is_idle)?;
        Some(connections.remove(index).sender)
    }

    /// Keeps a connection whose response has begun.
    pub(crate) fn add(&self, origin: String, sender: SendRequest<B>) {
        let mut connections = self.0.lock();
        if connections.len() < CONNECTIONS_MAX {
            connections.push(Connection {
                origin,
                sender,
                last_response: Instant::now(),
            });
        }
    }

    /// Closes all connections, once their responses have ended.
    pub(crate) fn clear(&self) {
        self.0.lock().clear();
    }
}
