//! Origin and identity of a connection.

use std::net::IpAddr;
use std::sync::Arc;

use http::{HeaderMap, HeaderValue, header};
use kvorum_member::{ConnectionProgress, MemoryClient, ReadReceipt};
use kvorum_telemetry::ClientOrigin;
use kvorum_telemetry::clients::instances::ClientConnection;

use crate::access::client_identity::ClientIdentity;
use crate::connection::calls::CallExecutor;
use crate::limits::client::ClientLimiter;
use crate::limits::small_calls::SmallCalls;
use crate::limits::unread_responses::UnreadResponses;
use crate::options::ListenerScope;

/// Length in characters at which user names and user agents are truncated.
const TEXT_CHARS_MAX: usize = 200;

/// Origin and identity of a connection.
#[derive(Clone, Debug)]
pub(crate) struct ConnectionInfo {
    pub(crate) scope: ListenerScope,
    /// True if the listener is bound to a loopback address.
    pub(crate) is_loopback: bool,
    pub(crate) is_tls: bool,
    pub(crate) identity: ClientIdentity,
    /// Client address. `None` for connections from within this process.
    pub(crate) from: Option<IpAddr>,
    /// Port of the client; 0 if it is unknown.
    pub(crate) port: u16,
    /// Its entry in the table of instances.
    pub(crate) client: Arc<ClientConnection>,
    pub(crate) limiter: Arc<ClientLimiter>,
    pub(crate) progress: Arc<ConnectionProgress>,
    /// True if its calls share one receive window, as in HTTP/2.
    pub(crate) is_multiplexed: bool,
    /// The client's account in the memory pool, as this connection uses it.
    pub(crate) memory: Arc<MemoryClient>,
    /// Unread responses of this connection.
    pub(crate) unread_responses: Arc<UnreadResponses>,
    /// Whether the client reads its watch events. Over HTTP/1, which has no pings, it is never overdue.
    pub(crate) read_receipt: Arc<ReadReceipt>,
    pub(crate) small_calls: SmallCalls,
    /// Executor of the calls on this connection. Without effect for HTTP/1.
    pub(crate) calls: CallExecutor,
}

impl ConnectionInfo {
    /// Returns the origin of a call, for administrators, who see it in the console. The user is the name in the
    /// certificate of the connection; [`ClientOrigin::with_user`] replaces it by the authenticated user.
    pub(crate) fn origin(&self, headers: &HeaderMap) -> ClientOrigin {
        let truncate = |text: &str| text.chars().take(TEXT_CHARS_MAX).collect();
        let user_agent = headers
            .get(header::USER_AGENT)
            .map_or(&b""[..], HeaderValue::as_bytes);
        ClientOrigin {
            address: self.from,
            port: self.port,
            user: self
                .identity
                .user()
                .map(|user| truncate(user))
                .unwrap_or_default(),
            user_agent: truncate(&String::from_utf8_lossy(user_agent)),
        }
    }
}
