//! The two names that rustls-acme imports from its HTTP client, implemented with [`kvorum_outbound`].

use std::sync::Arc;

use futures_util::future::BoxFuture;
use futures_util::io::Cursor;
use http_body_util::{BodyExt as _, Limited};
use hyper::body::Bytes;
use hyper::{Request, Response};
use kvorum_outbound::RequestError;
use rustls::ClientConfig;

/// The largest response is a certificate chain.
const BODY_BYTES_MAX: usize = 1 << 20;

/// Imported as a whole by rustls-acme.
pub mod prelude {
    pub use super::SendRequest as _;
}

/// Failure of a request.
#[derive(Debug, thiserror::Error)]
pub enum HttpError {
    /// There is no response.
    #[error(transparent)]
    Request(#[from] RequestError),
    /// The body is incomplete or too large.
    #[error("failed to read the response: {0}")]
    Body(Box<dyn std::error::Error + Send + Sync>),
}

/// Extension of a request.
pub trait SendRequest {
    /// Sends the request, and reads the whole response.
    fn send_with_client_config(
        self,
        tls: Arc<ClientConfig>,
    ) -> BoxFuture<'static, Result<Response<Cursor<Bytes>>, HttpError>>;
}

impl SendRequest for Request<String> {
    fn send_with_client_config(
        self,
        tls: Arc<ClientConfig>,
    ) -> BoxFuture<'static, Result<Response<Cursor<Bytes>>, HttpError>> {
        Box::pin(async move {
            let (head, body) = kvorum_outbound::send(self, &tls).await?.into_parts();
            let body = Limited::new(body, BODY_BYTES_MAX).collect().await;
            let body = body.map_err(HttpError::Body)?.to_bytes();
            Ok(Response::from_parts(head, Cursor::new(body)))
        })
    }
}
