//! gRPC health service. It knows only the server as a whole, under the empty service name.
//!
//! Written here because tonic-health 0.14 has no `List`, and ends the watch of an unknown service with an error. grpc-go,
//! and so etcd, sends the status `SERVICE_UNKNOWN` and leaves the stream open.

use kvorum_proto::healthpb::{
    HealthCheckRequest, HealthCheckResponse, HealthListRequest, HealthListResponse,
    health_check_response::ServingStatus,
};
use tonic::{Request, Response};

use crate::error::Status;
use crate::generated::healthpb::health_server::Health;
use crate::grpc::message_stream::MessageStream;
use crate::grpc::response_stream::ResponseStream;
use crate::services::caller::Reply;

/// Health service.
pub(crate) struct HealthService;

#[tonic::async_trait]
impl Health for HealthService {
    async fn check(&self, request: Request<HealthCheckRequest>) -> Reply<HealthCheckResponse> {
        if request.into_inner().service.is_empty() {
            Ok(Response::new(response(ServingStatus::Serving)))
        } else {
            Err(tonic::Status::not_found("unknown service"))
        }
    }

    /// Lists all known services with their status.
    async fn list(&self, _request: Request<HealthListRequest>) -> Reply<HealthListResponse> {
        let server = (String::new(), response(ServingStatus::Serving));
        Ok(Response::new(HealthListResponse {
            statuses: [server].into(),
        }))
    }
}

/// Sends the status once and leaves the stream open: a member that responds at all is serving.
pub(crate) async fn watch(
    messages: &mut MessageStream,
    out: &mut ResponseStream,
) -> Result<(), Status> {
    let request: HealthCheckRequest = out.receive_single(messages).await?;
    let state = if request.service.is_empty() {
        ServingStatus::Serving
    } else {
        ServingStatus::ServiceUnknown
    };
    out.send_message(response(state)).await?;
    std::future::pending().await
}

fn response(status: ServingStatus) -> HealthCheckResponse {
    HealthCheckResponse {
        status: status.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn knows_only_empty_service_name() {
        let check = async |service: &str| {
            let service = service.to_owned();
            HealthService
                .check(Request::new(HealthCheckRequest { service }))
                .await
        };
        let response = check("").await.expect("serving").into_inner();
        assert_eq!(response.status(), ServingStatus::Serving);

        let error = check("etcd").await.expect_err("unknown");
        assert_eq!(error.code(), tonic::Code::NotFound);
        assert_eq!(error.message(), "unknown service");
    }
}
