//! Common requests.

use kvorum_proto::etcdserverpb as pb;

pub fn put(key: &str, value: &str) -> pb::PutRequest {
    pb::PutRequest::new(key, value)
}

pub fn get(key: &str) -> pb::RangeRequest {
    pb::RangeRequest {
        key: key.to_owned().into(),
        ..Default::default()
    }
}

/// A range request for `[key, end)`.
pub fn range(key: &str, end: &str) -> pb::RangeRequest {
    pb::RangeRequest {
        range_end: end.to_owned().into(),
        ..get(key)
    }
}

pub fn delete(key: &str) -> pb::DeleteRangeRequest {
    pb::DeleteRangeRequest {
        key: key.to_owned().into(),
        ..Default::default()
    }
}

/// A transaction without conditions.
pub fn txn(ops: Vec<pb::RequestOp>) -> pb::TxnRequest {
    pb::TxnRequest {
        success: ops,
        ..Default::default()
    }
}

pub fn op(request: impl Into<Op>) -> pb::RequestOp {
    pb::RequestOp {
        request: Some(request.into().0),
    }
}

/// One operation inside a transaction.
pub struct Op(pb::request_op::Request);

macro_rules! operations {
    ($($message:ident: $variant:ident,)*) => {
        $(impl From<pb::$message> for Op {
            fn from(request: pb::$message) -> Self {
                Self(pb::request_op::Request::$variant(request))
            }
        })*
    };
}

operations! {
    RangeRequest: RequestRange,
    PutRequest: RequestPut,
    DeleteRangeRequest: RequestDeleteRange,
    TxnRequest: RequestTxn,
}
