//! Lock and election services, as in etcd's `server/etcdserver/api/v3lock` and `v3election`.

use bytes::Bytes;
use kvorum_proto::{
    etcdserverpb::ResponseHeader,
    mvccpb::{KeyValue, event::EventType},
    v3electionpb::{
        CampaignRequest, CampaignResponse, LeaderKey, LeaderRequest, LeaderResponse,
        ProclaimRequest, ProclaimResponse, ResignRequest, ResignResponse,
    },
    v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse},
};
use tonic::{Request, Response};

use crate::error::Status;
use crate::generated::v3electionpb::election_server::Election;
use crate::generated::v3lockpb::lock_server::Lock;
use crate::grpc::message_stream::MessageStream;
use crate::grpc::response_stream::ResponseStream;
use crate::services::caller::{Caller, Reply, unpack};
use crate::services::internal_client::InternalClient;
use crate::services::lock_queue::{self, LockKey, LockQueue, execute_if_created_at};
use crate::services::service_context::ServiceContext;

impl ServiceContext {
    /// Waits until the client holds the lock or is elected; see [`LockQueue::acquire`].
    async fn acquire_lock(
        &self,
        caller: &Caller,
        name: &[u8],
        lease: i64,
        value: Bytes,
    ) -> Result<Option<(LockKey, i64)>, Status> {
        let client = caller.client(&self.handle);
        let queue = LockQueue::new(name);
        let work = |caller| async move { queue.acquire(&client, lease, value, caller).await };
        self.tasks.run(work).await
    }
}

#[tonic::async_trait]
impl Lock for ServiceContext {
    async fn lock(&self, request: Request<LockRequest>) -> Reply<LockResponse> {
        let (caller, LockRequest { name, lease }) = unpack(request)?;
        let acquired = self
            .acquire_lock(&caller, &name, lease, Bytes::new())
            .await?;
        let (lock_key, revision) = acquired.ok_or(Status::SESSION_EXPIRED)?;
        Ok(Response::new(LockResponse {
            header: Some(self.handle.header(revision)),
            key: lock_key.key,
        }))
    }

    async fn unlock(&self, request: Request<UnlockRequest>) -> Reply<UnlockResponse> {
        let (caller, request) = unpack(request)?;
        let deleted = caller.client(&self.handle).delete(request.key).await;
        let revision = deleted.map_err(Status::without_code)?;
        Ok(Response::new(UnlockResponse {
            header: Some(self.handle.header(revision)),
        }))
    }
}

/// All methods except `Observe`.
#[tonic::async_trait]
impl Election for ServiceContext {
    async fn campaign(&self, request: Request<CampaignRequest>) -> Reply<CampaignResponse> {
        let (caller, CampaignRequest { name, lease, value }) = unpack(request)?;
        let acquired = self.acquire_lock(&caller, &name, lease, value).await?;

        // etcd elects a candidate whose lease has expired, so there could be two leaders.
        let (lock_key, _) = acquired.ok_or(Status::NOT_ELECTED)?;
        Ok(Response::new(CampaignResponse {
            // As in etcd, the header of the transaction that created the key, not of the election.
            header: Some(self.handle.header(lock_key.revision)),
            leader: Some(LeaderKey {
                name,
                key: lock_key.key,
                rev: lock_key.create_revision,
                lease: lock_key.lease,
            }),
        }))
    }

    async fn proclaim(&self, request: Request<ProclaimRequest>) -> Reply<ProclaimResponse> {
        let (caller, ProclaimRequest { leader, value }) = unpack(request)?;
        let client = caller.client(&self.handle);
        let leader = leader.ok_or(Status::NO_LEADER_KEY)?;
        let lease = lock_queue::lease_or_new(&client, leader.lease).await;
        let put = lock_queue::put(&leader.key, value, lease.map_err(Status::without_code)?);
        let written = execute_if_created_at(&client, &leader.key, leader.rev, put).await;
        match written.map_err(Status::without_code)? {
            (true, revision) => Ok(Response::new(ProclaimResponse {
                header: Some(self.handle.header(revision)),
            })),
            (false, _) => Err(Status::NOT_ELECTED.into()),
        }
    }

    async fn leader(&self, request: Request<LeaderRequest>) -> Reply<LeaderResponse> {
        let (caller, request) = unpack(request)?;
        let client = caller.client(&self.handle);
        let first = LockQueue::new(&request.name).first_key(&client).await;
        let (revision, pair) = first.map_err(Status::without_code)?;
        Ok(Response::new(LeaderResponse {
            header: Some(self.handle.header(revision)),
            kv: Some(pair.ok_or(Status::NO_ELECTED_LEADER)?),
        }))
    }

    /// Gives up leadership of the election. Succeeds also if the client is not the leader.
    async fn resign(&self, request: Request<ResignRequest>) -> Reply<ResignResponse> {
        let (caller, request) = unpack(request)?;
        let client = caller.client(&self.handle);
        let leader = request.leader.ok_or(Status::NO_LEADER_KEY)?;
        let delete = lock_queue::delete(&leader.key);
        let deleted = execute_if_created_at(&client, &leader.key, leader.rev, delete).await;
        let (_, revision) = deleted.map_err(Status::without_code)?;
        Ok(Response::new(ResignResponse {
            header: Some(self.handle.header(revision)),
        }))
    }
}

/// Streams the current leader, its proclaimed values and every later leader.
pub(crate) async fn observe(
    client: &InternalClient,
    messages: &mut MessageStream,
    out: &mut ResponseStream,
) -> Result<(), Status> {
    let request: LeaderRequest = out.receive_single(messages).await?;
    let queue = LockQueue::new(&request.name);
    loop {
        let first = queue.first_key(client).await;
        let (revision, leader) = first.map_err(Status::without_code)?;

        let Some(leader) = leader else {
            // Watch the entire queue, and read again after any event.
            let (prefix, range_end) = (queue.prefix.clone(), queue.range_end.clone());
            let watching = client.watch(prefix, range_end, revision + 1).await;
            let changed = watching.map_err(Status::without_code)?.changed().await;
            changed.map_err(Status::without_code)?;
            continue;
        };

        let key = Bytes::copy_from_slice(&leader.key);
        send_leader(out, client.handle.header(revision), leader).await?;

        let watching = client.watch(key, Bytes::new(), revision + 1).await;
        let mut watcher = watching.map_err(Status::without_code)?;
        'watch: while let Some((header, events)) =
            watcher.next().await.map_err(Status::without_code)?
        {
            for event in events {
                match (event.r#type(), event.kv) {
                    (EventType::Put, Some(pair)) => send_leader(out, header, pair).await?,
                    _ => break 'watch,
                }
            }
        }
    }
}

async fn send_leader(
    out: &mut ResponseStream,
    header: ResponseHeader,
    pair: KeyValue,
) -> Result<(), Status> {
    let header = Some(header);
    let kv = Some(pair);
    out.send_message(LeaderResponse { header, kv }).await
}
