//! gRPC reflection service, for tools such as grpcurl. It requires no authentication, because the `.proto` files are
//! public.

use std::sync::LazyLock;

use http::{Request, Response};
use http_body_util::Limited;
use hyper::body::Incoming;
use kvorum_proto::descriptor::FILE_DESCRIPTOR_SET;
use tonic::{body::Body, service::Routes};
use tonic_reflection::server::Builder;
use tower::ServiceExt as _;

/// Maximum size of all requests of one call.
const REQUESTS_BYTES_MAX: usize = 64 * 1024;
/// Memory of a call whose client does not read, in bytes: its requests, and the responses that tonic and HTTP/2 buffer.
pub(crate) const CALL_BYTES: usize = 4 * REQUESTS_BYTES_MAX;

/// Returns `true` for the methods of the service.
pub(crate) fn is_reflection(path: &str) -> bool {
    path.starts_with("/grpc.reflection.")
}

/// Handles a reflection call.
pub(crate) async fn reflect(request: Request<Incoming>) -> Response<Body> {
    /// Built lazily, because reflection is rarely used.
    static SERVICES: LazyLock<Routes> = LazyLock::new(services);
    let request = request.map(|body| Limited::new(body, REQUESTS_BYTES_MAX));
    let result = SERVICES.clone().oneshot(request).await;
    result.unwrap_or_else(|never| match never {})
}

fn services() -> Routes {
    let builder = || Builder::configure().register_encoded_file_descriptor_set(FILE_DESCRIPTOR_SET);
    match (builder().build_v1(), builder().build_v1alpha()) {
        (Ok(v1), Ok(alpha)) => Routes::new(v1).add_service(alpha),
        (Err(error), _) | (_, Err(error)) => {
            tracing::error!(%error, "failed to build reflection service");
            Routes::default()
        }
    }
}
