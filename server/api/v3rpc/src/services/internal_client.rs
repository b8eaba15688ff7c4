//! In-process client for the lock and election services. It acts with the credentials of the client that called them.
//!
//! Blocking calls hold a call permit only during each step, not while they wait for other clients. So a client whose
//! calls are all blocked can still make the calls that unblock them.

use std::net::IpAddr;
use std::sync::Arc;

use bytes::{Buf, Bytes};
use kvorum_core::Error;
use kvorum_core::auth::required_permissions;
use kvorum_core::mvcc::txn::is_read_only;
use kvorum_member::{AuthInfo, MemberHandle, WatchFrame, WatchStream};
use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::etcdserverpb::watch_request::RequestUnion;
use kvorum_proto::mvccpb::Event;
use kvorum_telemetry::ClientOrigin;
use kvorum_telemetry::clients::instances::{AttemptKind, ClientConnection};
use prost::Message as _;
use tokio::sync::SemaphorePermit;

use crate::access::credentials::Credentials;
use crate::connection::instance::Attempt;
use crate::limits::client::{ClientLimiter, OpenStreamGuard};

/// User agent that the console shows for this client's watches and leases.
const USER_AGENT: &str = "lock or election";

/// Client of the member with the credentials of a call. They are checked again with each step.
pub(crate) struct InternalClient {
    pub(crate) handle: MemberHandle,
    pub(crate) credentials: Credentials,
    /// Address of the client that made the call.
    pub(crate) from: Option<IpAddr>,
    pub(crate) connection: Arc<ClientConnection>,
    /// Guard of a blocking call, which acquires a permit for each step. Other calls hold one from beginning to end.
    pub(crate) stream_guard: Option<Arc<OpenStreamGuard<Arc<ClientLimiter>>>>,
}

impl InternalClient {
    /// Waits for a call permit, which is released at the end of the step, and authenticates the user.
    async fn begin_step(&self) -> Result<(Option<SemaphorePermit<'_>>, AuthInfo), Error> {
        let permit = match &self.stream_guard {
            Some(guard) => Some(guard.limiter().acquire_step().await),
            None => None,
        };
        Ok((permit, self.credentials.auth_info(&self.handle).await?))
    }

    pub(crate) async fn txn(&self, request: pb::TxnRequest) -> Result<pb::TxnResponse, Error> {
        let (_permit, auth_info) = self.begin_step().await?;
        let response = self.handle.txn(&auth_info, request.clone()).await;

        let kind = match &response {
            Ok(response) if !response.succeeded => None,
            _ if is_read_only(&request) => Some(AttemptKind::Read),
            _ => Some(AttemptKind::Write),
        };
        let attempt = Attempt {
            connection: &self.connection,
            caller: &auth_info,
            method: USER_AGENT,
            kind,
        };
        let error = response.as_ref().err().copied();
        attempt.complete(&self.handle, error, &required_permissions::txn(&request));
        response
    }

    /// Deletes a key. Returns the revision.
    pub(crate) async fn delete(&self, key: Bytes) -> Result<i64, Error> {
        let (_permit, auth_info) = self.begin_step().await?;
        let request = pb::DeleteRangeRequest {
            key,
            ..Default::default()
        };
        let response = self.handle.delete_range(&auth_info, request).await?;
        Ok(response.header.map_or(0, |header| header.revision))
    }

    /// Grants a lease. Returns its ID.
    pub(crate) async fn lease_grant(&self, ttl: i64) -> Result<i64, Error> {
        let (_permit, auth_info) = self.begin_step().await?;
        let request = pb::LeaseGrantRequest { ttl, id: 0 };
        let granted = self.handle.lease_grant(&auth_info, request).await?;
        Ok(granted.id)
    }

    pub(crate) async fn lease_keep_alive(&self, id: i64) -> Result<(), Error> {
        let (_permit, auth_info) = self.begin_step().await?;
        let client = Arc::new(self.origin());
        let request = pb::LeaseKeepAliveRequest { id };
        let renewed = self.handle.lease_keep_alive(&auth_info, &client, request);
        renewed.await.map(drop)
    }

    /// Watches the interval from `key` to `range_end`, or a single key if that is empty.
    pub(crate) async fn watch(
        &self,
        key: Bytes,
        range_end: Bytes,
        start_revision: i64,
    ) -> Result<KeyWatcher, Error> {
        let (_permit, auth_info) = self.begin_step().await?;
        let mut stream = self.handle.watch(self.origin(), usize::MAX);
        let create = RequestUnion::CreateRequest(pb::WatchCreateRequest {
            key,
            range_end,
            start_revision,
            ..Default::default()
        });
        let request_union = Some(create);
        stream.request(&auth_info, pb::WatchRequest { request_union });
        Ok(KeyWatcher(stream))
    }

    /// Returns the client that made the call, as the console shows it.
    fn origin(&self) -> ClientOrigin {
        ClientOrigin {
            address: self.from,
            user_agent: USER_AGENT.to_owned(),
            ..ClientOrigin::default()
        }
    }
}

/// Events of the watched keys in order, from a start revision.
pub(crate) struct KeyWatcher(WatchStream);

impl KeyWatcher {
    /// Returns the next events with their response header, or `None` if the start revision has been compacted or the
    /// client has lost its permission; the next read tells the two apart. Only for a single key, as the events of a range
    /// can have any size.
    pub(crate) async fn next(&mut self) -> Result<Option<(pb::ResponseHeader, Vec<Event>)>, Error> {
        let Some(mut frame) = self.next_with_events().await? else {
            return Ok(None);
        };

        let (head, mut body) = (frame.head, frame.body);
        let mut pieces = Vec::new();
        while frame.rest_bytes > 0 {
            let Some(next) = self.next_frame().await? else {
                return Ok(None);
            };
            frame.rest_bytes = next.rest_bytes;
            pieces.push(next.body);
        }
        if !pieces.is_empty() {
            pieces.insert(0, body);
            body = pieces.concat().into();
        }

        let response = decode(head.chain(body))?;
        Ok(Some((response.header.unwrap_or_default(), response.events)))
    }

    /// Waits until there is any event, or [`Self::next`] would return `None`.
    pub(crate) async fn changed(mut self) -> Result<(), Error> {
        self.next_with_events().await.map(drop)
    }

    async fn next_with_events(&mut self) -> Result<Option<WatchFrame>, Error> {
        while let Some(frame) = self.next_frame().await? {
            if frame.events > 0 {
                return Ok(Some(frame));
            }
            if decode(frame.head)?.canceled {
                break;
            }
        }
        Ok(None)
    }

    async fn next_frame(&mut self) -> Result<Option<WatchFrame>, Error> {
        match self.0.next().await {
            None if !self.0.is_interrupted() => Err(Error::Stopped),
            frame => Ok(frame),
        }
    }
}

fn decode(message: impl Buf) -> Result<pb::WatchResponse, Error> {
    pb::WatchResponse::decode(message).map_err(|error| {
        tracing::error!(%error, "failed to decode internal watch response");
        Error::Stopped
    })
}
