//! Write requests. Each is validated and proposed, and its response is returned once it has been applied.

use std::sync::Arc;
use std::time::Instant;

use kvorum_core::auth::{AuthInfo, RequiredPermission, required_permissions};
use kvorum_core::command_result::CommandResult;
use kvorum_core::mvcc::{MvccStore, txn, validate};
use kvorum_core::{Error, LeaseId, alarm};
use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::kvorumpb::Command;
use kvorum_proto::kvorumpb::Requester;
use kvorum_proto::kvorumpb::command::Op;
use kvorum_telemetry::ClientOrigin;
use pb::alarm_request::AlarmAction;
use prost::Message;

use super::expensive::{CHEAP_WORK, work};
use crate::auth::request_credentials::Admission;
use crate::handle::{MaintenanceHandle, MemberHandle};
use crate::state::memory::pool::{MemoryReservation, REPLY_FREE_BYTES};
use crate::state::replica_channel::{ReplicaRequest, ReplicaResponse, mismatched_response};
use crate::state::turns::FULL_TURN;

/// Memory for each lease while all are listed, in bytes: its ID, its sort key, and its part of the response.
const LISTED_LEASE_BYTES: usize = 48;

/// Extracts the response from a command result and completes its header with the cluster ID, member ID and term.
macro_rules! expect_response {
    ($self:expr, $result:expr, $kind:ident) => {
        match $result {
            CommandResult::$kind(mut response) => {
                let revision = response.header.map_or(0, |header| header.revision);
                response.header = Some($self.header(revision));
                Ok::<_, Error>(response)
            }
            _ => mismatched_response(),
        }
    };
}

fn new_command(
    caller: &AuthInfo,
    op: Op,
    access_epoch: u64,
    requester: Option<Requester>,
) -> Command {
    Command {
        request_id: 0,
        proposal_id: None,
        access_epoch,
        requester: requester.map(Box::new),
        // Included even while authentication is disabled, because it may be enabled before this command is applied.
        caller: caller.to_wire(),
        op: Some(op),
    }
}

impl MemberHandle {
    /// Puts a key.
    ///
    /// # Errors
    /// Returns an error if the request is invalid or its lease does not exist, `NoSpace` if the put does not fit into
    /// the quota, the disk or the memory, `StorageShareReached` if the caller has used up its share of the storage, and
    /// the errors of `propose`.
    pub fn put(
        &self,
        caller: &AuthInfo,
        request: pb::PutRequest,
    ) -> impl Future<Output = Result<pb::PutResponse, Error>> {
        self.put_with_reservation(caller, request, None)
    }

    /// Puts a key, and adds the memory for the previous value to `reservation`, or else charges it to the member itself.
    ///
    /// # Errors
    /// Returns the errors of `put`, and `ResponseOmitted` if the key was put, but there is no memory for the response.
    pub fn put_with_reservation(
        &self,
        caller: &AuthInfo,
        request: pb::PutRequest,
        reservation: Option<&mut MemoryReservation>,
    ) -> impl Future<Output = Result<pb::PutResponse, Error>> {
        let validation = validate::put(&request);
        let is_large = request.key.len() + request.value.len() > CHEAP_WORK;
        let may_be_expensive = is_large || request.prev_kv || request.ignore_value;
        // An `async fn` would store the request twice in its future.
        let op = Op::Put(request);
        async move {
            validation?;
            let _pending = self.admit_to_share(caller, &op).await?;
            self.check_quota(caller, &op).await?;
            // Boxed to keep these rarely taken paths out of every put's future.
            let result = match (may_be_expensive, reservation) {
                (false, _) => self.propose(caller, op).await,
                (true, Some(reservation)) => Box::pin(self.write(caller, op, reservation)).await,
                (true, None) => {
                    Box::pin(self.write(caller, op, &mut self.shared.memory.own.reserve())).await
                }
            };
            expect_response!(self, result?, Put)
        }
    }

    /// Deletes a range of keys.
    ///
    /// # Errors
    /// Returns an error if the key is empty, `TooManyKeys` if the range is too large for one request, an error if no
    /// memory becomes available for it, and the errors of `propose`.
    pub async fn delete_range(
        &self,
        caller: &AuthInfo,
        request: pb::DeleteRangeRequest,
    ) -> Result<pb::DeleteRangeResponse, Error> {
        let reservation = &mut self.shared.memory.own.reserve();
        self.delete_range_with_reservation(caller, request, reservation)
            .await
    }

    /// Deletes a range of keys, and adds the memory for the response to `reservation`.
    ///
    /// # Errors
    /// Returns the errors of `delete_range`, and `ResponseOmitted` if the keys were deleted, but there is no memory for
    /// the response.
    pub async fn delete_range_with_reservation(
        &self,
        caller: &AuthInfo,
        request: pb::DeleteRangeRequest,
        reservation: &mut MemoryReservation,
    ) -> Result<pb::DeleteRangeResponse, Error> {
        validate::delete_range(&request)?;
        let op = Op::DeleteRange(request);
        expect_response!(
            self,
            self.write(caller, op, reservation).await?,
            DeleteRange
        )
    }

    /// Executes a transaction. A read-only one does not use the log.
    ///
    /// # Errors
    /// Returns an error if the request is invalid. A read-only transaction otherwise fails like `range`, and any other
    /// like `put` and `delete_range`.
    pub async fn txn(
        &self,
        caller: &AuthInfo,
        request: pb::TxnRequest,
    ) -> Result<pb::TxnResponse, Error> {
        let reservation = &mut self.shared.memory.own.reserve();
        self.txn_with_reservation(caller, request, reservation)
            .await
    }

    /// Returns the maximum size of a request, in bytes.
    #[must_use]
    pub fn request_bytes_max(&self) -> usize {
        self.shared.options.max_request_bytes
    }

    /// Returns the maximum number of operations in a transaction.
    #[must_use]
    pub fn txn_ops_max(&self) -> usize {
        self.shared.options.max_txn_ops
    }

    /// Executes a transaction, and adds the memory for the response to `reservation`.
    ///
    /// # Errors
    /// Returns the errors of `txn`, and an error if there is no memory for the response. That is `ResponseOmitted` if the
    /// transaction was applied.
    pub async fn txn_with_reservation(
        &self,
        caller: &AuthInfo,
        request: pb::TxnRequest,
        reservation: &mut MemoryReservation,
    ) -> Result<pb::TxnResponse, Error> {
        validate::txn(&request, self.shared.options.max_txn_ops)?;
        if txn::is_read_only(&request) {
            return self.read_txn(caller, &request, reservation).await;
        }
        let op = Op::Txn(request);
        let _pending = self.admit_to_share(caller, &op).await?;
        self.check_quota(caller, &op).await?;
        expect_response!(self, self.write(caller, op, reservation).await?, Txn)
    }

    /// Proposes a write that may take more memory than its own size, and completes its response.
    ///
    /// Every member needs that memory to apply the write, but cannot reject a committed entry. The proposing member
    /// therefore reserves it in its own pool, which limits the load that it puts on the others.
    async fn write(
        &self,
        caller: &AuthInfo,
        op: Op,
        reservation: &mut MemoryReservation,
    ) -> Result<CommandResult, Error> {
        let request_bytes = op.encoded_len();
        if request_bytes > self.shared.options.max_request_bytes {
            return Err(Error::RequestTooLarge);
        }

        let cost = self.estimate_cost(caller, &op, reservation).await;
        let work = cost.map_or(usize::MAX, |cost| work(request_bytes, cost));
        if work > CHEAP_WORK {
            // Permissions are normally checked when the write is applied. An expensive write may fail or wait before
            // that, so check now: an unauthorized client must neither learn the size of a range nor make others wait.
            Box::pin(self.authorize_early(caller, &op)).await?;
        }

        // The other members do not shrink their caches for it, and those take up to half of their unused memory.
        let bytes = cost?.memory_bytes;
        if bytes > REPLY_FREE_BYTES
            && bytes > reservation.ceiling_bytes() / 2
            && self.members().len() > 1
        {
            return Err(Error::TooManyKeys);
        }

        reservation.grow(bytes).await.map_err(|error| match error {
            Error::ResponseTooLarge => Error::TooManyKeys,
            other => other,
        })?;
        // The turn comes after the memory. Its holder could otherwise wait for the memory of the requests behind it.
        let result = if work > CHEAP_WORK {
            let propose =
                |handle: Self, caller: AuthInfo| async move { handle.propose(&caller, op).await };
            Box::pin(self.in_turn(caller, reservation, work, propose)).await
        } else {
            self.propose(caller, op).await
        };
        reservation.shrink(bytes);

        match result? {
            CommandResult::Partial(partial) => Box::pin(self.complete(*partial, reservation)).await,
            complete => Ok(complete),
        }
    }

    /// Compacts the history. A `physical` compaction returns once this member has removed the old records.
    ///
    /// # Errors
    /// Returns an error if the revision is already compacted or in the future, and the errors of `propose`.
    pub async fn compact(
        &self,
        caller: &AuthInfo,
        request: pb::CompactionRequest,
    ) -> Result<pb::CompactionResponse, Error> {
        let physical = request.physical;
        let revision = request.revision;
        self.check_auth_revision(caller)?;
        let op = Op::Compaction(request);
        let response = expect_response!(self, self.propose(caller, op).await?, Compaction)?;

        if physical {
            let mut done = self.shared.store.compactions().watch_finished();
            // Cannot fail, as `self.shared` keeps the sender alive.
            done.wait_for(|at| *at >= revision)
                .await
                .map_err(|_| Error::Stopped)?;
        }

        Ok(response)
    }

    /// Grants a lease; with ID 0 the member chooses one.
    ///
    /// # Errors
    /// Returns an error if the ID is in use, the TTL is too large, there is no space or memory for more leases, or the
    /// caller has used up its share of them, and the errors of `propose`.
    pub async fn lease_grant(
        &self,
        caller: &AuthInfo,
        mut request: pb::LeaseGrantRequest,
    ) -> Result<pb::LeaseGrantResponse, Error> {
        self.admit_lease(caller, request.ttl)?;
        self.check_quota(caller, &Op::LeaseGrant(request)).await?;
        let has_requested_id = request.id != 0;

        // A lease must be long enough to survive an election. (etcd: minLeaseTTL)
        let (_, election_timeout) = self.election_timeouts();
        let ttl_min_s = (election_timeout.as_millis() * 3 / 2).div_ceil(1000);
        request.ttl = request
            .ttl
            .max(i64::try_from(ttl_min_s).unwrap_or(i64::MAX));

        loop {
            if !has_requested_id {
                request.id = random_lease_id()?;
            }
            match self.propose(caller, Op::LeaseGrant(request)).await {
                Err(Error::LeaseExists) if !has_requested_id => {}
                result => return expect_response!(self, result?, LeaseGrant),
            }
        }
    }

    /// Revokes a lease and deletes its keys.
    ///
    /// # Errors
    /// Returns `LeaseNotFound` if the lease does not exist, and the errors of `propose`.
    pub async fn lease_revoke(
        &self,
        caller: &AuthInfo,
        request: pb::LeaseRevokeRequest,
    ) -> Result<pb::LeaseRevokeResponse, Error> {
        let op = Op::LeaseRevoke(request);
        expect_response!(self, self.propose(caller, op).await?, LeaseRevoke)
    }

    /// Renews a lease and records the client for the console. The response has the TTL in seconds, or 0 if the lease
    /// does not exist.
    ///
    /// # Errors
    /// Returns an error if the caller may not write the lease's keys, no leader renews the lease in time, or the member
    /// is stopping.
    pub async fn lease_keep_alive(
        &self,
        caller: &AuthInfo,
        client: &Arc<ClientOrigin>,
        request: pb::LeaseKeepAliveRequest,
    ) -> Result<pb::LeaseKeepAliveResponse, Error> {
        // As in etcd, the header is from before the renewal.
        let header = Some(self.header(0));
        let keep_alive = |id| ReplicaRequest::KeepAlive(id, LeaseId(request.id), caller.clone());
        let ttl = match self.call_replica(keep_alive).await? {
            ReplicaResponse::Renewed(ttl) => ttl,
            ReplicaResponse::Rejected(error) => return Err(error),
            _ => mismatched_response(),
        };

        self.record_renewal(caller, client, request.id, ttl);
        Ok(pb::LeaseKeepAliveResponse {
            header,
            id: request.id,
            ttl,
        })
    }

    /// Returns the remaining TTL of a lease in seconds, −1 if it does not exist.
    ///
    /// # Errors
    /// Returns an error if the caller is not authenticated or requests keys that it may not read, if no leader responds
    /// in time, or if the member is stopping.
    pub async fn lease_time_to_live(
        &self,
        caller: &AuthInfo,
        request: pb::LeaseTimeToLiveRequest,
    ) -> Result<pb::LeaseTimeToLiveResponse, Error> {
        let query = move |handle: Self, caller: AuthInfo| async move {
            let lease = LeaseId(request.id);
            let query = |id| ReplicaRequest::LeaseTimeToLive(id, lease, request.keys, caller);
            handle.call_replica(query).await
        };
        // The replica thread copies the keys, of which there may be any number.
        let response = if request.keys && !caller.is_internal() {
            let account = self.shared.memory.own.reserve();
            self.in_turn(caller, &account, FULL_TURN / 4, query).await
        } else {
            query(self.clone(), caller.clone()).await
        };
        let time_to_live = match response? {
            ReplicaResponse::LeaseTimeToLive(time_to_live) => time_to_live,
            ReplicaResponse::Rejected(error) => return Err(error),
            _ => mismatched_response(),
        };

        let mut response = pb::LeaseTimeToLiveResponse {
            header: Some(self.header(0)),
            id: request.id,
            ttl: -1,
            ..Default::default()
        };
        if let Some(time_to_live) = time_to_live {
            response.ttl = time_to_live.remaining_s;
            response.granted_ttl = time_to_live.granted_s;
            response.keys = time_to_live
                .keys
                .into_iter()
                .map(|k| Vec::from(k).into())
                .collect();
        }

        Ok(response)
    }

    /// Returns all leases, ordered by expiry.
    ///
    /// # Errors
    /// Returns an error if the caller may not read the keys of all leases, or if the member is stopping or has no
    /// memory for the list.
    pub async fn lease_leases(&self, caller: &AuthInfo) -> Result<pb::LeaseLeasesResponse, Error> {
        let mut reservation = self.shared.memory.own.reserve();
        let bytes = self.shared.lease_count() * LISTED_LEASE_BYTES;
        reservation.grow(bytes).await?;

        let list = |handle: Self, caller: AuthInfo| async move {
            let list = |id| ReplicaRequest::Leases(id, caller);
            handle.call_replica(list).await
        };
        let ids = match self.in_turn(caller, &reservation, FULL_TURN, list).await? {
            ReplicaResponse::Leases(ids) => ids,
            ReplicaResponse::Rejected(error) => return Err(error),
            _ => mismatched_response(),
        };
        let leases = ids
            .into_iter()
            .map(|id| pb::LeaseStatus { id: id.0 })
            .collect();

        Ok(pb::LeaseLeasesResponse {
            header: Some(self.header(0)),
            leases,
        })
    }

    /// Rejects a write that exceeds the quota and raises the alarm, unless compaction frees enough space. (etcd:
    /// api/v3rpc/quota.go)
    async fn check_quota(&self, caller: &AuthInfo, op: &Op) -> Result<(), Error> {
        let cost = match op {
            Op::Put(request) => alarm::put_cost(request),
            Op::Txn(request) => alarm::txn_cost(request),
            _ => alarm::lease_cost(),
        };
        if let Ok(bytes @ 1..) = usize::try_from(cost) {
            // Unlike the quota, full disks are an outage if no write gets through.
            let count_attempt = |_: &Error| drop(self.shared.writes.start());
            self.admit_to_disk(bytes).await.inspect_err(count_attempt)?;
        }

        let memory = &self.shared.memory;
        let index_fits = |store: &MvccStore| store.index_bytes() < memory.index_bytes_max();
        let has_space = {
            let store = self.shared.store.read();
            store.size().total().saturating_add(cost) < self.shared.settings.quota_bytes()
                && index_fits(&store)
        };
        if cost == 0 || has_space {
            return Ok(());
        }

        // Check permissions first, so that clients without them cannot trigger the quota alarm.
        self.authorize_early(caller, op).await?;

        // Boxed to keep these rarely taken paths out of every write's future. If the index has reached its memory
        // limit, the write is rejected without an alarm, as on a full disk: writes resume once keys are deleted and
        // compacted.
        if !Box::pin(self.shrink_until(index_fits)).await? {
            return Err(Error::NoSpace);
        }

        let size_max = self.shared.settings.quota_bytes() - cost;
        let request_fits = |store: &MvccStore| store.size().total() < size_max;
        if size_max > 0 && Box::pin(self.shrink_until(request_fits)).await? {
            return Ok(());
        }

        Box::pin(self.raise_nospace()).await?;
        Err(Error::NoSpace)
    }

    /// Returns `true` if the alarm is raised for this member; those of other members do not count.
    pub(crate) fn has_raised_nospace(&self) -> bool {
        let own = self.shared.identity.member_id.0;
        let view = self.shared.replicated.view();
        let mut alarms = view.alarms.iter();
        alarms.any(|alarm| alarm.member_id == own && alarm.alarm() == pb::AlarmType::Nospace)
    }

    async fn raise_nospace(&self) -> Result<(), Error> {
        if self.has_raised_nospace() {
            return Ok(());
        }

        tracing::warn!(
            quota_bytes = self.shared.settings.quota_bytes(),
            "database quota exceeded; writes are rejected until keys are deleted or the history is compacted"
        );

        let request = pb::AlarmRequest {
            action: AlarmAction::Activate as i32,
            member_id: self.shared.identity.member_id.0,
            alarm: pb::AlarmType::Nospace as i32,
        };
        self.maintenance()
            .alarm(&AuthInfo::internal(), request)
            .await
            .map(drop)
    }

    /// Returns `true` unless [`Self::txn`] would reject a transaction for its size in bytes.
    #[must_use]
    pub fn fits_request(&self, caller: &AuthInfo, request: pb::TxnRequest) -> bool {
        let admission = Admission::current();
        let command = new_command(
            caller,
            Op::Txn(request),
            admission.epoch(),
            admission.requester(),
        );
        command.encoded_len() <= self.shared.options.max_request_bytes
    }

    /// Proposes a command and waits for its result.
    ///
    /// # Errors
    /// Returns `RequestTooLarge` if the command exceeds the request size limit, an error if the caller's credentials or
    /// permissions are insufficient, and the error with which the state machine rejects the command. If the cluster is
    /// unavailable, the error is one for which `Error::is_temporary` holds. After `Timeout`, the command may still be
    /// applied.
    pub async fn propose(&self, caller: &AuthInfo, op: Op) -> Result<CommandResult, Error> {
        self.reject_anonymous(caller).await?;
        let admission = Admission::for_command(&op);
        let requester = admission.authorize(self).await?;

        let command = new_command(caller, op, admission.epoch(), requester);
        if command.encoded_len() > self.shared.options.max_request_bytes {
            return Err(Error::RequestTooLarge);
        }

        let is_write = matches!(
            command.op,
            Some(Op::Put(_) | Op::DeleteRange(_) | Op::Txn(_))
        );
        let start = Instant::now();
        let _attempt = is_write.then(|| self.shared.writes.start());
        let pending = self.channel.pending();
        let result = self
            .call_replica(|id| {
                ReplicaRequest::Propose(Command {
                    request_id: id.0,
                    ..command
                })
            })
            .await;
        drop(pending);

        match result.inspect_err(|_| self.shared.telemetry.metrics().proposals_failed.inc())? {
            ReplicaResponse::Applied(result) => {
                if is_write {
                    self.shared
                        .telemetry
                        .metrics()
                        .commits
                        .record(start.elapsed());
                }
                result
            }
            ReplicaResponse::Rejected(error) => Err(error),
            _ => mismatched_response(),
        }
    }

    /// Sends a request to the replica and waits for its response.
    pub(crate) async fn call_replica(
        &self,
        build: impl FnOnce(kvorum_core::RequestId) -> ReplicaRequest,
    ) -> Result<ReplicaResponse, Error> {
        if self.shared.is_stopping() {
            return Err(Error::Stopped);
        }
        // The channel drops the sender when the request times out.
        self.channel.send(build).await.map_err(|_| Error::Timeout)
    }
}

impl MaintenanceHandle<'_> {
    /// Lists, raises or clears alarms. All three go through the log.
    ///
    /// # Errors
    /// Returns an error if the type or action is unknown or the cluster is unavailable.
    pub async fn alarm(
        self,
        caller: &AuthInfo,
        request: pb::AlarmRequest,
    ) -> Result<pb::AlarmResponse, Error> {
        validate::alarm(&request)?;
        if required_permissions::alarm(&request) == RequiredPermission::RootRole {
            self.handle.check_auth_revision(caller)?;
        }
        expect_response!(
            self.handle,
            self.handle.propose(caller, Op::Alarm(request)).await?,
            Alarm
        )
    }
}

/// Returns a random positive 63-bit ID. (etcd: LeaseGrant in v3_server.go)
fn random_lease_id() -> Result<i64, Error> {
    let mut bytes = [0; 8];
    getrandom::fill(&mut bytes).map_err(|error| {
        tracing::error!(%error, "failed to get random numbers");
        Error::Stopped
    })?;
    let id = i64::from_be_bytes(bytes) & i64::MAX;
    Ok(id.max(1))
}
