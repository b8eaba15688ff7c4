//! Normalization of fields that depend on clocks, disks or the order of hash maps, each with its reason. All other
//! fields are compared literally.

use std::time::Duration;

use kvorum_proto::etcdserverpb as pb;

use bytes::Bytes;
use prost::Message;

use crate::{
    allowed_differences::RequestKind,
    messages::{Rpc, RpcResponse},
    unstable_sort,
};

/// Allowed difference between two servers in the remaining TTL of a lease, if neither is delayed.
const TTL_SLACK: Duration = Duration::from_secs(3);

/// Normalizes both responses so that they can be compared. `terms` holds the Raft term of each server, and
/// `skew_max` is the longest time by which one can have executed a request later than the other.
///
/// Fails if a response is invalid regardless of timing and storage.
pub(crate) fn normalize(
    request_kind: RequestKind<'_>,
    kvorum: &mut RpcResponse,
    etcd: &mut RpcResponse,
    terms: [u64; 2],
    skew_max: Duration,
) -> Result<(), String> {
    for (response, term) in [(&mut *kvorum, terms[0]), (&mut *etcd, terms[1])] {
        // The term depends on how many elections a server needed, but it must not change during the scenario.
        if let Some(header) = response.header()
            && header.raft_term != 0
        {
            if header.raft_term != term {
                return Err(format!("got term {}, expected {term}", header.raft_term));
            }
            header.raft_term = 1;
        }
        normalize_one(response, term)?;
    }

    // A stalled disk can delay both the grant of a lease and the query for its TTL.
    equalize_ttls(kvorum, etcd, TTL_SLACK + 2 * skew_max);
    match request_kind {
        RequestKind::Call(Rpc::LeaseGrant, request) => equalize_generated_id(request, kvorum, etcd),
        RequestKind::Call(rpc, request) => {
            unstable_sort::normalize_order(rpc, request, [kvorum, etcd])
        }
        _ => {}
    }

    Ok(())
}

/// Normalizes a response without looking at the other server's.
fn normalize_one(response: &mut RpcResponse, term: u64) -> Result<(), String> {
    match response {
        // etcd lists alarms, the keys of a lease and members in the order of a hash map.
        RpcResponse::Alarm(reply) => reply
            .alarms
            .sort_unstable_by_key(|alarm| (alarm.alarm, alarm.member_id)),
        RpcResponse::LeaseTimeToLive(reply) => reply.keys.sort_unstable(),
        // The order is by expiry, which depends on when each server processed each grant and renewal.
        RpcResponse::LeaseLeases(reply) => reply.leases.sort_unstable_by_key(|lease| lease.id),
        RpcResponse::MemberList(reply) => members(reply)?,
        RpcResponse::Status(reply) => status(reply, term)?,
        // A CRC of the whole backend is not comparable between implementations.
        RpcResponse::Hash(reply) => reply.hash = 0,
        _ => {}
    }
    Ok(())
}

/// Removes the port from client URLs, because it differs between the servers.
fn members(reply: &mut pb::MemberListResponse) -> Result<(), String> {
    for member in &mut reply.members {
        for url in &mut member.client_urls {
            if !url.starts_with("http://127.0.0.1:") {
                return Err(format!("client URL {url}"));
            }
            "http://127.0.0.1".clone_into(url);
        }
    }
    Ok(())
}

/// Sizes depend on the storage engine, and indexes count implementation-specific entries.
fn status(reply: &mut pb::StatusResponse, term: u64) -> Result<(), String> {
    let sizes = reply.db_size > 0 && reply.db_size_in_use > 0;
    if !sizes || reply.db_size_in_use > reply.db_size {
        return Err(format!(
            "sizes {} and {} in use",
            reply.db_size, reply.db_size_in_use
        ));
    }

    let indexes = reply.raft_applied_index > 0 && reply.raft_applied_index <= reply.raft_index;
    if !indexes || reply.raft_term != term {
        return Err(format!(
            "index {}, applied {}, term {}",
            reply.raft_index, reply.raft_applied_index, reply.raft_term
        ));
    }

    reply.db_size = 1;
    reply.db_size_in_use = 1;
    reply.raft_index = 1;
    reply.raft_applied_index = 1;
    reply.raft_term = 1;
    reply.errors.sort_unstable();
    Ok(())
}

/// Equalizes remaining TTLs that differ by at most `slack`.
fn equalize_ttls(kvorum: &mut RpcResponse, etcd: &mut RpcResponse, slack: Duration) {
    if let (RpcResponse::LeaseTimeToLive(ours), RpcResponse::LeaseTimeToLive(theirs)) =
        (kvorum, etcd)
        && ours.ttl >= 0
        && theirs.ttl >= 0
        && ours.ttl.abs_diff(theirs.ttl) <= slack.as_secs()
    {
        ours.ttl = theirs.ttl;
    }
}

/// If the request has no lease ID, each server generates its own, which may be any positive number.
fn equalize_generated_id(request: &Bytes, kvorum: &mut RpcResponse, etcd: &mut RpcResponse) {
    let Ok(request) = pb::LeaseGrantRequest::decode(request.clone()) else {
        return;
    };
    for response in [kvorum, etcd] {
        if let RpcResponse::LeaseGrant(reply) = response
            && request.id == 0
            && reply.id > 0
        {
            reply.id = 1;
        }
    }
}
