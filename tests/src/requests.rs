//! Common requests.

use kvorum_proto::etcdserverpb as pb;
use kvorum_test_support::Rng;

/// Returns a value that takes its full size on disk, because the server cannot compress it. Equal arguments give equal values.
pub fn incompressible(seed: u64, bytes: usize) -> String {
    const WORD_BYTES: usize = size_of::<u64>();

    // A word at a time, because tests are not optimized. LZ4 finds only repetitions, so seven bits of each byte are enough.
    let mut rng = Rng::with_seed(seed);
    let mut value = Vec::with_capacity(bytes + WORD_BYTES);
    while value.len() < bytes {
        value.extend_from_slice(&(rng.u64(..) & 0x7f7f_7f7f_7f7f_7f7f).to_le_bytes());
    }

    value.truncate(bytes);
    String::from_utf8(value).expect("ASCII")
}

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
