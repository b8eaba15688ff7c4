//! Lease service.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;

use futures_util::future::{MaybeDone, maybe_done};
use kvorum_member::MemberHandle;
use kvorum_proto::etcdserverpb::*;
use kvorum_telemetry::ClientOrigin;
use tonic::Request;

use crate::access::credentials::Credentials;
use crate::connection::instance::Attempt;
use crate::error::Status;
use crate::generated::etcdserverpb::lease_server::Lease;
use crate::grpc::message_stream::MessageStream;
use crate::grpc::response_stream::ResponseStream;
use crate::limits::client::ClientLimiter;
use crate::message_codec::decode_streamed;
use crate::services::caller::{Reply, to_reply, unpack};
use crate::services::service_context::ServiceContext;

/// Maximum number of renewals in flight on one stream. They share the round trips that confirm the leader.
const RENEWALS_IN_FLIGHT_MAX: usize = 256;

/// All methods except `LeaseKeepAlive`.
#[tonic::async_trait]
impl Lease for ServiceContext {
    async fn lease_grant(&self, request: Request<LeaseGrantRequest>) -> Reply<LeaseGrantResponse> {
        let (caller, request) = unpack(request)?;
        to_reply(self.handle.lease_grant(caller.auth_info(), request).await)
    }

    async fn lease_revoke(
        &self,
        request: Request<LeaseRevokeRequest>,
    ) -> Reply<LeaseRevokeResponse> {
        let (caller, request) = unpack(request)?;
        to_reply(self.handle.lease_revoke(caller.auth_info(), request).await)
    }

    async fn lease_time_to_live(
        &self,
        request: Request<LeaseTimeToLiveRequest>,
    ) -> Reply<LeaseTimeToLiveResponse> {
        let (caller, request) = unpack(request)?;
        to_reply(
            self.handle
                .lease_time_to_live(caller.auth_info(), request)
                .await,
        )
    }

    async fn lease_leases(
        &self,
        request: Request<LeaseLeasesRequest>,
    ) -> Reply<LeaseLeasesResponse> {
        let (caller, LeaseLeasesRequest {}) = unpack(request)?;
        to_reply(self.handle.lease_leases(caller.auth_info()).await)
    }
}

/// Sends one response per request, in order, until the client closes the stream. Each request acquires a call permit.
pub(crate) async fn keep_alive(
    handle: &MemberHandle,
    limiter: &ClientLimiter,
    credentials: &Credentials,
    origin: ClientOrigin,
    messages: &mut MessageStream,
    out: &mut ResponseStream,
) -> Result<(), Status> {
    let client = &Arc::new(origin);
    let connection = &Arc::clone(&out.info.client);
    let renew = |request: Result<LeaseKeepAliveRequest, Status>| async move {
        let request = request?;
        // A stream may outlive its token, so each request is authenticated, as in etcd.
        let _permit = limiter.acquire_step().await;
        let auth_info = credentials.auth_info(handle).await?;
        let renewed = handle.lease_keep_alive(&auth_info, client, request).await;

        let attempt = Attempt {
            connection,
            caller: &auth_info,
            method: "LeaseKeepAlive",
            kind: None,
        };
        attempt.complete(handle, renewed.as_ref().err().copied(), &[]);
        renewed.map_err(Status::from)
    };

    // Not a `FuturesOrdered`, which polls its task a second time for each renewal that is alone in it.
    let mut renewals: Vec<Pin<Box<MaybeDone<_>>>> = Vec::new();
    let mut is_open = true;
    while is_open {
        // A call is not polled while its client does not read, so send only when no renewal is in flight. Otherwise a
        // stalled client would hold the renewals' call permits.
        poll_fn(|task| {
            let mut done = 0;
            for renewal in &mut renewals {
                done += usize::from(renewal.as_mut().poll(task).is_ready());
            }

            // Receiving pauses once an earlier poll has left a result, or a busy stream would never send.
            let is_receiving = done == 0;
            while is_open
                && is_receiving
                && renewals.len() < RENEWALS_IN_FLIGHT_MAX
                && let Poll::Ready(received) = messages.poll_next(task)
            {
                // An error is reported after the responses to all earlier requests.
                let request = received.transpose().map(|message| {
                    let message = message?;
                    out.count_received(message.len());
                    decode_streamed(message)
                });
                is_open = matches!(request, Some(Ok(_)));

                if let Some(request) = request {
                    let mut renewal = Box::pin(maybe_done(renew(request)));
                    done += usize::from(renewal.as_mut().poll(task).is_ready());
                    renewals.push(renewal);
                }
            }

            if done == renewals.len() && (done > 0 || !is_open) {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        })
        .await;

        for mut renewal in renewals.drain(..) {
            let renewed = renewal.as_mut().take_output().expect("it is done");
            out.send_message(renewed?).await?;
        }
    }

    Ok(())
}
