//! Watches of the console itself, for the live tail.

use futures_util::stream::{self};
use kvorum_member::{AuthInfo, ClientOrigin, RequiredPermission, WatchStream};
use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::etcdserverpb::watch_request::RequestUnion;
use kvorum_proto::mvccpb::Event;
use prost::Message as _;
use prost::bytes::Buf as _;

use crate::store::access::{KeyEvents, StoreError, WatchAccess, WatchedRange, refusal};
use crate::store::member::MemberStoreAccess;

impl WatchAccess for MemberStoreAccess {
    fn check_read(&self, by: AuthInfo, range: &WatchedRange) -> Result<(), StoreError> {
        let needed = RequiredPermission::read(&range.key, &range.range_end);
        let allowed = self.handle.authorize(&self.current(by), &[needed]);
        allowed.map_err(refusal)
    }

    fn watch(
        &self,
        by: AuthInfo,
        client: ClientOrigin,
        range: &WatchedRange,
    ) -> Result<KeyEvents, StoreError> {
        self.check_read(by.clone(), range)?;
        let mut watch = self.handle.watch(client, usize::MAX);
        let create = pb::WatchCreateRequest {
            key: range.key.clone().into(),
            range_end: range.range_end.clone().into(),
            prev_kv: true,
            ..Default::default()
        };
        let request = pb::WatchRequest {
            request_union: Some(RequestUnion::CreateRequest(create)),
        };
        watch.request(&self.current(by), request);
        Ok(Box::pin(stream::unfold(watch, next_events)))
    }
}

/// Returns the next events of a watch; `None` once it is canceled or the member stops.
async fn next_events(mut watch: WatchStream) -> Option<(Vec<Event>, WatchStream)> {
    loop {
        let frame = watch.next().await?;
        let response = pb::WatchResponse::decode(frame.head.chain(frame.body));

        // The member encodes its responses itself.
        let response = response
            .inspect_err(|error| tracing::error!(%error, "a watch response does not decode"))
            .ok()?;
        match response.events {
            _ if response.canceled => return None,
            events if events.is_empty() => {}
            events => return Some((events, watch)),
        }
    }
}
