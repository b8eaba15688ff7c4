//! Records denied unary calls, with the permissions that they need.

use std::cell::Cell;

use bytes::Bytes;
use kvorum_core::auth::{RequiredPermission, required_permissions};
use kvorum_member::AuthInfo;
use kvorum_proto::etcdserverpb::{RequestOp, TxnRequest};

use crate::call::slow_request::operation;
use crate::connection::info::ConnectionInfo;
use crate::context::IoContext;
use crate::error::{Code, Status};
use crate::route::{Route, Unary};

/// Unary call whose caller is known.
pub(crate) struct IdentifiedCall<'a> {
    pub(crate) route: &'a Route,
    pub(crate) rpc: Unary,
    pub(crate) connection: &'a ConnectionInfo,
    pub(crate) auth_info: &'a AuthInfo,
    pub(crate) message: &'a Bytes,
    /// Set if the call turns out to be a denied health probe.
    pub(crate) is_probe: &'a Cell<bool>,
}

impl IdentifiedCall<'_> {
    /// Records the call if `status` denies it.
    pub(crate) fn record_if_denied(&self, cx: &IoContext, status: &Status) {
        if status.code != Code::PermissionDenied {
            return;
        }

        // Any KV request needs the same permissions as a transaction that has only that request.
        let request = operation(self.rpc, self.message.clone());
        let txn = TxnRequest {
            success: vec![RequestOp { request }],
            ..TxnRequest::default()
        };
        let required = required_permissions::txn(&txn);

        // `etcdctl endpoint health` reads this key, and takes a denial as proof of health. Other clients fail, so it is listed.
        if self.rpc == Unary::Range && required.contains(&RequiredPermission::read(b"health", &[]))
        {
            self.is_probe.set(true);
        }

        cx.handle.record_denial(
            self.auth_info,
            self.connection.from,
            self.route.name,
            &required,
        );
    }
}
