//! Verification of responses, so that a wrong response does not count as an operation.

use anyhow::{Context as _, Result, bail, ensure};
use kvorum_proto::{etcdserverpb as pb, mvccpb};

use crate::keyspace::KeyNumber;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Revision(pub(crate) i64);

/// Expected content of a range response.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RangeExpectation {
    pub(crate) first: KeyNumber,
    pub(crate) keys: u64,
    pub(crate) value_bytes: usize,
    /// Verify every key-value pair in full. Otherwise only the value sizes and the first and last key are compared.
    pub(crate) in_full: bool,
}

/// Verifies a response header and returns its revision.
pub(crate) fn revision(header: Option<&pb::ResponseHeader>) -> Result<Revision> {
    let header = header.context("response without a header")?;
    ensure!(
        header.cluster_id != 0 && header.member_id != 0 && header.raft_term > 0,
        "incomplete header: {header:?}"
    );
    Ok(Revision(header.revision))
}

/// Checks that the response contains exactly the requested keys.
pub(crate) fn range(response: &pb::RangeResponse, expected: RangeExpectation) -> Result<Revision> {
    let revision = revision(response.header.as_ref())?;
    ensure!(!response.more, "range response says there are more keys");
    ensure!(
        response.kvs.len() as u64 == expected.keys && response.count == expected.keys as i64,
        "range response has {} keys and a count of {} instead of {}",
        response.kvs.len(),
        response.count,
        expected.keys
    );

    for (index, kv) in (0..).zip(&response.kvs) {
        ensure!(
            kv.value.len() == expected.value_bytes,
            "value of {} bytes instead of {}",
            kv.value.len(),
            expected.value_bytes
        );

        if expected.in_full || index == 0 || index + 1 == expected.keys {
            let key = expected.first.plus(index).key();
            ensure!(kv.key == key[..], "key {index} is {:?}", kv.key);
        }

        if expected.in_full {
            let revisions = [1, kv.create_revision, kv.mod_revision, revision.0];
            ensure!(
                kv.version > 0 && revisions.is_sorted(),
                "invalid version or revisions at {revision:?}: {kv:?}"
            );
        }
    }

    Ok(revision)
}

/// Checks that the transaction took its success branch, with one put.
pub(crate) fn txn(response: &pb::TxnResponse) -> Result<Revision> {
    ensure!(
        response.succeeded,
        "txn took its failure branch although the key exists"
    );

    match &response.responses[..] {
        [
            pb::ResponseOp {
                response: Some(pb::response_op::Response::ResponsePut(_)),
            },
        ] => revision(response.header.as_ref()),
        other => bail!("txn returned {other:?} instead of one put"),
    }
}

/// Checks that a keep-alive renewed its lease.
pub(crate) fn lease_keep_alive(response: &pb::LeaseKeepAliveResponse, lease_id: i64) -> Result<()> {
    ensure!(
        response.id == lease_id,
        "keep-alive response for lease {} instead of {lease_id}",
        response.id
    );
    ensure!(response.ttl > 0, "lease {lease_id} has expired");
    revision(response.header.as_ref()).map(drop)
}

/// Returns the key-value pair of a watch event, which must be a put.
pub(crate) fn put_event(event: &mvccpb::Event) -> Result<&mvccpb::KeyValue> {
    ensure!(
        event.r#type == mvccpb::event::EventType::Put as i32,
        "event of type {} instead of a put",
        event.r#type
    );
    event.kv.as_ref().context("event without a key-value pair")
}

#[cfg(test)]
mod tests;
