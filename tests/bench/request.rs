//! Requests of the workloads.

use bytes::Bytes;
use kvorum_proto::etcdserverpb as pb;

use crate::keyspace::{KeyNumber, PREFIX};

fn key_bytes(key: KeyNumber) -> Bytes {
    Bytes::copy_from_slice(&key.key())
}

pub(crate) fn put(key: KeyNumber, value: Bytes) -> pb::PutRequest {
    pb::PutRequest {
        key: key_bytes(key),
        value,
        ..Default::default()
    }
}

pub(crate) fn get(key: KeyNumber, serializable: bool) -> pb::RangeRequest {
    pb::RangeRequest {
        key: key_bytes(key),
        serializable,
        ..Default::default()
    }
}

/// Reads `keys` consecutive keys, starting at `first`.
pub(crate) fn range(first: KeyNumber, keys: u64) -> pb::RangeRequest {
    pb::RangeRequest {
        range_end: key_bytes(first.plus(keys)),
        ..get(first, false)
    }
}

/// Reads a page as clients do: up to `limit` keys from `key` to the end of the prefix, at `revision` unless that is 0.
pub(crate) fn page(key: Bytes, limit: i64, revision: i64) -> pb::RangeRequest {
    pb::RangeRequest {
        key,
        range_end: prefix_end(),
        limit,
        revision,
        ..Default::default()
    }
}

/// Returns the first key after all keys of the benchmark.
pub(crate) fn prefix_end() -> Bytes {
    let end = kvorum_proto::prefix_range_end(PREFIX);
    end.expect("the prefix is text").into()
}

/// Puts the key if it exists, and gets it otherwise.
pub(crate) fn txn(key: KeyNumber, value: Bytes) -> pb::TxnRequest {
    let compare = pb::Compare {
        result: pb::compare::CompareResult::Greater.into(),
        target: pb::compare::CompareTarget::Version.into(),
        key: key_bytes(key),
        target_union: Some(pb::compare::TargetUnion::Version(0)),
        ..Default::default()
    };
    let put = pb::request_op::Request::RequestPut(put(key, value));
    let get = pb::request_op::Request::RequestRange(get(key, false));

    pb::TxnRequest {
        compare: vec![compare],
        success: vec![pb::RequestOp { request: Some(put) }],
        failure: vec![pb::RequestOp { request: Some(get) }],
    }
}

/// Watches all keys with the benchmark's prefix.
pub(crate) fn watch_create() -> pb::WatchRequest {
    let create = pb::WatchCreateRequest {
        key: PREFIX.to_vec().into(),
        range_end: prefix_end(),
        ..Default::default()
    };
    pb::WatchRequest {
        request_union: Some(pb::watch_request::RequestUnion::CreateRequest(create)),
    }
}

pub(crate) fn watch_key(key: KeyNumber) -> pb::WatchRequest {
    let create = pb::WatchCreateRequest {
        key: key_bytes(key),
        ..Default::default()
    };
    pb::WatchRequest {
        request_union: Some(pb::watch_request::RequestUnion::CreateRequest(create)),
    }
}

/// Counts the benchmark's keys without returning them.
pub(crate) fn count() -> pb::RangeRequest {
    pb::RangeRequest {
        key: PREFIX.to_vec().into(),
        range_end: prefix_end(),
        count_only: true,
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn range_end_is_exclusive() {
        let request = range(KeyNumber(900), 100);
        assert_eq!(request.key, KeyNumber(900).key()[..]);
        assert_eq!(request.range_end, KeyNumber(1000).key()[..]);
    }

    #[test]
    fn txn_uses_same_key_throughout() {
        let request = txn(KeyNumber(7), Bytes::new());
        let key = &KeyNumber(7).key()[..];
        assert_eq!(request.compare[0].key, key);

        match &request.success[0].request {
            Some(pb::request_op::Request::RequestPut(put)) => assert_eq!(put.key, key),
            other => panic!("{other:?}"),
        }

        match &request.failure[0].request {
            Some(pb::request_op::Request::RequestRange(get)) => assert_eq!(get.key, key),
            other => panic!("{other:?}"),
        }
    }
}
