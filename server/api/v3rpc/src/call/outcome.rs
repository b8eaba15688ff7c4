//! Records the outcome of a unary call for the caller's instance.

use std::cell::Cell;
use std::time::Instant;

use bytes::Bytes;
use kvorum_core::auth::required_permissions;
use kvorum_member::AuthInfo;
use kvorum_proto::etcdserverpb::request_op::Request as Operation;
use kvorum_proto::etcdserverpb::{RequestOp, TxnRequest};
use kvorum_telemetry::clients::instances::AttemptKind;
use prost::Message;

use crate::call::first_key::first_key;
use crate::connection::info::ConnectionInfo;
use crate::connection::instance::Attempt;
use crate::context::IoContext;
use crate::error::{Code, Status};
use crate::limits::txn::{DECODED_BYTES_MIN, decoded_bytes};
use crate::route::{Route, Unary};
use crate::services::kv::TxnFacts;

/// `etcdctl endpoint health` reads this key, and takes even a denial as proof of health.
const PROBE_KEY: &[u8] = b"health";

/// Unary call whose caller is known.
pub(crate) struct IdentifiedCall<'a> {
    pub(crate) route: &'a Route,
    pub(crate) rpc: Unary,
    pub(crate) connection: &'a ConnectionInfo,
    pub(crate) auth_info: &'a AuthInfo,
    pub(crate) message: &'a Bytes,
    /// Filled in while a transaction is handled.
    pub(crate) txn: &'a TxnFacts,
    /// Set if the call turns out to be a denied health probe.
    pub(crate) is_probe: &'a Cell<bool>,
}

impl IdentifiedCall<'_> {
    /// Records that the call has succeeded at `now`.
    pub(crate) fn succeed(&self, now: Instant) {
        self.attempt().succeed(now);
    }

    /// Records that the call has failed.
    pub(crate) fn fail(&self, cx: &IoContext, status: &Status) {
        let mut txn = TxnRequest::default();
        if status.code == Code::PermissionDenied {
            self.is_probe.set(self.reads_probe_key());
            // Any KV request needs the same permissions as a transaction that has only that request.
            let request = operation(self.rpc, self.message.clone());
            txn.success.push(RequestOp { request });
        }

        let required = required_permissions::txn(&txn);
        self.attempt().fail(&cx.handle, status, &required);
    }

    fn attempt(&self) -> Attempt<'_> {
        let kind = match self.rpc {
            // A probe says nothing about the application's own keys.
            Unary::Range if self.reads_probe_key() => None,
            Unary::Txn if self.txn.has_failed_comparison.get() => None,
            Unary::Range => Some(AttemptKind::Read),
            Unary::Txn if self.txn.is_read_only.get() => Some(AttemptKind::Read),
            Unary::Put | Unary::DeleteRange | Unary::Txn => Some(AttemptKind::Write),
            Unary::Compact | Unary::Service | Unary::Status | Unary::Blocking => None,
        };
        Attempt {
            connection: &self.connection.client,
            caller: self.auth_info,
            method: self.route.name,
            kind,
        }
    }

    fn reads_probe_key(&self) -> bool {
        self.rpc == Unary::Range && first_key(self.rpc, self.message) == Some(PROBE_KEY)
    }
}

/// Returns the request of a KV call, unless it would need a reservation. The call has released its own.
fn operation(rpc: Unary, message: Bytes) -> Option<Operation> {
    match rpc {
        Unary::Range => Message::decode(message).map(Operation::RequestRange).ok(),
        Unary::Put => Message::decode(message).map(Operation::RequestPut).ok(),
        Unary::DeleteRange => Message::decode(message)
            .map(Operation::RequestDeleteRange)
            .ok(),
        Unary::Txn if decoded_bytes(&message) <= DECODED_BYTES_MIN => {
            Message::decode(message).map(Operation::RequestTxn).ok()
        }
        _ => None,
    }
}
