//! Compare-and-swap writes on behalf of a user.

use bytes::Bytes;
use kvorum_admin_api::format;
use kvorum_member::{Actor, AdminError, AuthInfo, Error};
use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::etcdserverpb::compare::TargetUnion;
use kvorum_proto::etcdserverpb::request_op::Request;
use kvorum_telemetry::history::RequestType;
use prost::Message as _;

use super::{CountedWrite, KeyChange, KeyStore};

/// Number of times a write is retried after a concurrent change to users or roles.
const RETRIES: usize = 5;

impl KeyStore {
    /// Returns `true` if [`Self::change`] accepts the size of these changes. [`Self::txn_limit`] is cheaper, but has a margin.
    pub(crate) fn fits_request<'a>(
        &self,
        auth_info: &AuthInfo,
        changes: impl Iterator<Item = &'a KeyChange>,
    ) -> bool {
        let request = compare_and_swap(changes.cloned().collect(), None);
        self.member.fits_request(auth_info, request)
    }

    /// Applies all changes atomically and returns their revision. A put keeps the key's lease.
    pub async fn change(&self, actor: &Actor, changes: Vec<KeyChange>) -> Result<i64, AdminError> {
        self.submit(actor, compare_and_swap(changes, None), false)
            .await
    }

    /// Applies one change. With `lease`, attaches the key to that lease, or to none if it is 0. A user who may write but
    /// not read the key can create it, and then overwrites it if it exists.
    pub async fn change_with_lease(
        &self,
        actor: &Actor,
        change: KeyChange,
        lease: Option<i64>,
    ) -> Result<i64, AdminError> {
        let is_creation = change.value.is_some() && change.expected_revision == 0;
        self.submit(actor, compare_and_swap(vec![change], lease), is_creation)
            .await
    }

    async fn submit(
        &self,
        actor: &Actor,
        request: pb::TxnRequest,
        may_write_blindly: bool,
    ) -> Result<i64, AdminError> {
        let auth_info = &actor.auth_info;
        let first_key = request.compare.first().map(|compare| compare.key.clone());
        let bytes = request.encoded_len();
        let mut response = self
            .member
            .txn(&self.current(auth_info.clone()), request.clone())
            .await;

        // `AuthOldRevision` means that users or roles changed concurrently and nothing was written.
        for _ in 0..RETRIES {
            if !matches!(response, Err(Error::AuthOldRevision)) {
                break;
            }
            response = self
                .member
                .txn(&self.current(auth_info.clone()), request.clone())
                .await;
        }

        // Comparisons require read permission. A write-only user cannot have read a version, so write unconditionally.
        if matches!(response, Err(Error::PermissionDenied)) && may_write_blindly {
            let unconditional = pb::TxnRequest {
                compare: Vec::new(),
                ..request
            };
            response = self
                .member
                .txn(&self.current(auth_info.clone()), unconditional)
                .await;
        }

        let write = CountedWrite {
            request_type: RequestType::Txn,
            method: "Txn",
            key: first_key.as_deref(),
            bytes,
            has_failed: response.is_err(),
        };
        self.count_write(actor, &write);

        if matches!(response, Err(Error::RequestTooLarge)) {
            return Err(AdminError::too_large(format!(
                "the write ({}) is too large: the limit is {} (max-request-bytes)",
                format::bytes(bytes as u64),
                format::bytes(self.member.request_bytes_max() as u64)
            )));
        }

        let response = response?;
        if response.succeeded {
            Ok(response.header.map_or(0, |header| header.revision))
        } else {
            Err(AdminError::key_modified())
        }
    }
}

/// Builds a transaction that applies the changes if every key still has its expected modification revision.
fn compare_and_swap(changes: Vec<KeyChange>, lease: Option<i64>) -> pb::TxnRequest {
    let mut request = pb::TxnRequest::default();
    for change in changes {
        let key = Bytes::from(change.key);
        request.compare.push(pb::Compare {
            result: pb::compare::CompareResult::Equal.into(),
            target: pb::compare::CompareTarget::Mod.into(),
            key: key.clone(),
            target_union: Some(TargetUnion::ModRevision(change.expected_revision)),
            ..Default::default()
        });

        let operation = match change.value {
            Some(value) => Request::RequestPut(pb::PutRequest {
                key,
                value: value.into(),
                lease: lease.unwrap_or_default(),
                ignore_lease: lease.is_none() && change.expected_revision != 0,
                ..Default::default()
            }),
            None => Request::RequestDeleteRange(pb::DeleteRangeRequest {
                key,
                ..Default::default()
            }),
        };
        request.success.push(pb::RequestOp {
            request: Some(operation),
        });
    }

    request
}
