//! Self-check: decodes responses in full with `kvorum-proto` and compares them with the results of the fast readers.

use anyhow::{Context as _, Result, bail, ensure};
use kvorum_proto::{etcdserverpb as pb, mvccpb};
use prost::Message;

use crate::response::{LeaseId, RangeExpectation, Revision};

/// Returns the fast reader's result if the full decoding agrees with it.
pub(crate) fn compare<T: PartialEq + std::fmt::Debug>(
    fast: Result<T>,
    full: Result<T>,
) -> Result<T> {
    match (fast, full) {
        (Ok(fast), Ok(full)) => {
            ensure!(
                fast == full,
                "self-check: fast reader says {fast:?}, full decoding {full:?}"
            );
            Ok(fast)
        }
        (Err(error), Err(_)) => Err(error),
        (Ok(_), Err(error)) => Err(error).context("self-check: only full decoding found this"),
        (Err(error), Ok(_)) => Err(error).context("self-check: only the fast reader found this"),
    }
}

fn revision(header: Option<pb::ResponseHeader>) -> Result<Revision> {
    let header = header.context("response without a header")?;
    ensure!(
        header.cluster_id != 0 && header.member_id != 0,
        "header without IDs: {header:?}"
    );
    ensure!(header.raft_term > 0, "header without a term: {header:?}");
    Ok(Revision(header.revision))
}

pub(crate) fn put(bytes: &[u8]) -> Result<Revision> {
    revision(pb::PutResponse::decode(bytes)?.header)
}

pub(crate) fn range(bytes: &[u8], expectation: RangeExpectation) -> Result<Revision> {
    let response = pb::RangeResponse::decode(bytes)?;
    ensure!(!response.more, "more is set");
    ensure!(
        response.count == expectation.keys as i64,
        "count is {}",
        response.count
    );
    ensure!(
        response.kvs.len() as u64 == expectation.keys,
        "{} keys",
        response.kvs.len()
    );

    for (at, kv) in (0..).zip(&response.kvs) {
        let expected = expectation.first.plus(at).key();
        ensure!(kv.key == expected[..], "key {at} is {:?}", kv.key);
        ensure!(
            kv.value.len() == expectation.value_bytes,
            "value of {} bytes",
            kv.value.len()
        );
        ensure!(
            kv.version > 0 && kv.create_revision > 0,
            "key never created: {kv:?}"
        );

        ensure!(
            kv.mod_revision >= kv.create_revision,
            "revisions out of order: {kv:?}"
        );
    }

    let revision = revision(response.header)?;
    let latest = response
        .kvs
        .iter()
        .map(|kv| kv.mod_revision)
        .max()
        .unwrap_or(0);
    ensure!(
        latest <= revision.0,
        "key at {latest} in a response at {revision:?}"
    );
    Ok(revision)
}

pub(crate) fn txn(bytes: &[u8]) -> Result<Revision> {
    let response = pb::TxnResponse::decode(bytes)?;
    ensure!(response.succeeded, "failure branch taken");
    let revision = revision(response.header)?;
    match &response.responses[..] {
        [
            pb::ResponseOp {
                response: Some(pb::response_op::Response::ResponsePut(_)),
            },
        ] => Ok(revision),
        other => bail!("txn responses are {other:?}"),
    }
}

pub(crate) fn lease_keep_alive(bytes: &[u8], expected: LeaseId) -> Result<()> {
    let response = pb::LeaseKeepAliveResponse::decode(bytes)?;
    ensure!(response.id == expected.0, "lease {}", response.id);
    ensure!(response.ttl > 0, "TTL {}", response.ttl);
    revision(response.header).map(|_| ())
}

/// Returns the values and revisions of all events in a `WatchResponse`.
pub(crate) fn watch(bytes: &[u8]) -> Result<Vec<(Vec<u8>, Revision)>> {
    let response = pb::WatchResponse::decode(bytes)?;
    ensure!(!response.canceled, "canceled: {}", response.cancel_reason);
    let mut changes = Vec::with_capacity(response.events.len());
    for event in response.events {
        ensure!(
            event.r#type == mvccpb::event::EventType::Put as i32,
            "event {}",
            event.r#type
        );
        let kv = event.kv.context("event without a key-value pair")?;
        changes.push((kv.value.to_vec(), Revision(kv.mod_revision)));
    }

    revision(response.header)?;
    Ok(changes)
}
