//! List of all RPCs, generated from the services in the `.proto` files.

/// RPC method.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Method {
    /// Package and service, such as `etcdserverpb.KV`.
    pub service: &'static str,
    /// Name of the method, such as `Range`.
    pub name: &'static str,
    /// True if the client sends a stream of requests.
    pub client_streaming: bool,
    /// True if the server returns a stream of responses.
    pub server_streaming: bool,
}

impl Method {
    /// Returns the HTTP path of the method, such as `/etcdserverpb.KV/Range`.
    #[must_use]
    pub fn path(&self) -> String {
        format!("/{}/{}", self.service, self.name)
    }
}

include!(concat!(env!("OUT_DIR"), "/methods.rs"));
