//! Write requests. Each is validated and proposed, and its response is returned once it has been applied.

use std::sync::Arc;
use std::time::Instant;

use kvorum_core::auth::{AuthInfo, RequiredPermission, required_permissions};
use kvorum_core::command_result::CommandResult;
use kvorum_core::mvcc::{txn, validate};
use kvorum_core::{Error, LeaseId, RequestId};
use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::kvorumpb::Command;
use kvorum_proto::kvorumpb::Requester;
use kvorum_proto::kvorumpb::command::Op;
use kvorum_telemetry::ClientOrigin;
use prost::Message;

use crate::auth::request_credentials::Admission;
use crate::handle::{MaintenanceHandle, MemberHandle};
use crate::state::memory::pool::MemoryReservation;
use crate::state::replica_channel::{ReplicaRequest, ReplicaResponse, mismatched_response};
use crate::state::turns::FULL_TURN;

/// Memory for each lease while all are listed, in bytes: its ID, its sort key, and its part of the response.
const LISTED_LEASE_BYTES: usize = 48;
/// Listing the keys of a lease takes the memory of its revocation divided by this.
const LISTED_KEYS_DIVISOR: usize = 4;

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
    /// the quota, the disk or the memory, `StorageShareReached` if the caller has used up its share of the storage,
    /// `LeaseTooLarge` if the lease can take no more keys, and the errors of `propose`.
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
        // An `async fn` would store the request twice in its future.
        let op = Op::Put(request);
        async move {
            validation?;
            let mut own = None;
            let reservation = match reservation {
                Some(reservation) => reservation,
                None => own.insert(self.shared.memory.own.reserve()),
            };
            expect_response!(self, self.write(caller, op, reservation).await?, Put)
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
        expect_response!(self, self.write(caller, op, reservation).await?, Txn)
    }

    /// Admits and proposes a write, and completes its response.
    async fn write(
        &self,
        caller: &AuthInfo,
        op: Op,
        reservation: &mut MemoryReservation,
    ) -> Result<CommandResult, Error> {
        let mut admitted = self.admit(caller, &op, reservation).await?;
        let result = if let Some(turn) = admitted.turn.take() {
            let propose =
                |handle: Self, caller: AuthInfo| async move { handle.propose(&caller, op).await };
            Box::pin(self.in_turn(caller, turn, propose)).await
        } else {
            self.propose(caller, op).await
        };

        reservation.shrink(admitted.memory_bytes);
        drop(admitted);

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
        self.reject_observer(caller)?;
        let reservation = &mut self.shared.memory.own.reserve();
        let op = Op::LeaseGrant(request);
        let _admitted = self.admit(caller, &op, reservation).await?;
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
        self.reject_observer(caller)?;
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
        self.reject_observer(caller)?;

        // As in etcd, the header is from before the renewal.
        let header = Some(self.header(0));
        let keep_alive = |id| ReplicaRequest::KeepAlive(id, LeaseId(request.id), caller.clone());
        let ttl = match self.call_lessor(keep_alive).await? {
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
            let query =
                |id| ReplicaRequest::LeaseTimeToLive(id, lease, request.keys, caller.clone());
            handle.call_lessor(query).await
        };
        // The replica thread copies the keys, of which there may be any number.
        let response = if request.keys && !caller.is_internal() {
            let memory = &self.shared.memory;
            let revocation = memory
                .lease_keys
                .large_revocation_bytes(LeaseId(request.id));
            let mut reservation = memory.own.reserve();
            reservation
                .grow(revocation.unwrap_or(0) / LISTED_KEYS_DIVISOR)
                .await?;

            let turns = &self.shared.turns;
            let turn = turns
                .take(caller, reservation.account(), FULL_TURN / 4)
                .await;
            self.in_turn(caller, turn, query).await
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
        let turns = &self.shared.turns;
        let turn = turns.take(caller, reservation.account(), FULL_TURN).await;
        let ids = match self.in_turn(caller, turn, list).await? {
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

    /// Like `call_replica`, for a lease request, which a sole voter can usually serve on this thread.
    async fn call_lessor(
        &self,
        build: impl Fn(RequestId) -> ReplicaRequest,
    ) -> Result<ReplicaResponse, Error> {
        let shared = &self.shared;
        if shared.is_sole_authority() {
            let request = build(RequestId(0));
            if let Some(response) = shared.idle_replica.try_request(request, &shared.clock) {
                return Ok(response);
            }
        }

        self.call_replica(build).await
    }

    /// Sends a request to the replica and waits for its response.
    pub(crate) async fn call_replica(
        &self,
        build: impl FnOnce(RequestId) -> ReplicaRequest,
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
