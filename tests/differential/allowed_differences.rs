//! Allowed differences between the responses of kvorum and etcd. Each entry is as narrow as possible and states its
//! reason. Any difference that is neither here nor in another `allowed_*_differences.rs` fails the run.
//!
//! A matching entry makes both responses equal in the affected part only, so other differences are still reported.

use bytes::Bytes;
use kvorum_oracle::model::{Interval, Model, Selection};
use kvorum_proto::etcdserverpb as pb;
use prost::Message;

use crate::{
    allowed_protocol_differences as protocol,
    messages::{Outcome, Rpc, RpcResponse},
    wire::Head,
};

pub(crate) const OUT_OF_RANGE: i32 = 11;
pub(crate) const INTERNAL: i32 = 13;
pub(crate) const INVALID_ARGUMENT: i32 = 3;
pub(crate) const NOT_FOUND: i32 = 5;

pub(crate) const COMPACTED: &str = "etcdserver: mvcc: required revision has been compacted";

/// A request with both responses, already normalized by `normalize.rs`.
pub(crate) struct Exchange<'a> {
    pub(crate) request_kind: RequestKind<'a>,
    pub(crate) kvorum: Outcome,
    pub(crate) etcd: Outcome,
    /// The state before the request.
    pub(crate) model: &'a Model,
}

#[derive(Clone, Copy)]
pub(crate) enum RequestKind<'a> {
    Call(Rpc, &'a Bytes),
    KeepAlive(&'a Bytes),
    Watch(&'a Bytes),
    Raw(&'a Head),
}

/// Result of applying an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MatchResult {
    No,
    Yes,
    /// The entry matched and the stores have diverged, which ends the scenario.
    Diverged,
}

pub(crate) struct AllowedDifference {
    pub(crate) name: &'static str,
    pub(crate) reason: &'static str,
    pub(crate) apply: fn(&mut Exchange<'_>) -> MatchResult,
}

/// Name of the entry for requests that are never sent.
pub(crate) const NOT_SENT: &str = "explicitly encoded empty range_end";

pub(crate) const LIST: &[AllowedDifference] = &[
    AllowedDifference {
        name: "decode error text",
        reason: "each protobuf library has its own wording; the code and gRPC's prefix are equal",
        apply: decode_error_text,
    },
    AllowedDifference {
        name: "invalid alarm",
        reason: "etcd stores any number as alarm type or member ID and crashes on an unknown action; kvorum rejects \
                 such requests",
        apply: invalid_alarm,
    },
    AllowedDifference {
        name: "versions in Status",
        reason: "kvorum reports the version and the storage version of etcd 3.6",
        apply: status_versions,
    },
    AllowedDifference {
        name: "spaces in the alarms of Status",
        reason: "the protobuf library of 3.7 varies them deliberately; kvorum formats them as 3.6 does",
        apply: alarm_spacing,
    },
    AllowedDifference {
        name: "known field with another wire type",
        reason: "3.7 skips it like an unknown field; kvorum rejects it, as 3.6 does",
        apply: wrong_wire_type,
    },
    AllowedDifference {
        name: "put with a missing lease and a missing key",
        reason: "3.7 checks the lease first; kvorum checks the key first, as 3.6 does",
        apply: put_check_order,
    },
    AllowedDifference {
        name: "lease in a keys-only range",
        reason: "3.7 responds from its index, which has no leases; kvorum sets them, as 3.6 does",
        apply: keys_only_lease,
    },
    AllowedDifference {
        name: "malformed timeout",
        reason: "grpc-go adds HTTP status 400 and the error of its number parser; the code and prefix are equal",
        apply: protocol::malformed_timeout,
    },
    AllowedDifference {
        name: "HTTP/2 without gRPC",
        reason: "without TLS, etcd passes every HTTP/2 request to its gRPC server; kvorum serves the HTTP endpoints, \
                 as it does for HTTP/1",
        apply: protocol::plain_http2,
    },
    AllowedDifference {
        name: "hash at a compaction",
        reason: "until it restarts, etcd serves these revisions from the hashes cached by its last ten compactions; \
                 kvorum hashes the stored data",
        apply: hash_at_compaction,
    },
    AllowedDifference {
        name: "headers over 64 KiB",
        reason: "grpc-go accepts 16 MiB of headers from any client; kvorum limits the memory per connection",
        apply: protocol::large_headers,
    },
    AllowedDifference {
        name: "gzip",
        reason: "etcd compresses its response to a compressed request; kvorum responds uncompressed",
        apply: protocol::gzip,
    },
    AllowedDifference {
        name: "content type with parameters",
        reason: "grpc-go echoes them as a subtype; kvorum responds with the plain type",
        apply: protocol::content_type,
    },
    AllowedDifference {
        name: NOT_SENT,
        reason: "etcd treats an explicitly encoded empty range_end as open-ended, kvorum as absent, per the protobuf \
                 specification; no library encodes this, so it is not sent",
        apply: |_| MatchResult::No,
    },
    AllowedDifference {
        name: "mismatched groups",
        reason: "etcd's decoder skips a group up to any end tag; kvorum requires the matching one, as specified",
        apply: mismatched_groups,
    },
    AllowedDifference {
        name: "ignored value of a deleted key",
        reason: "etcd crashes on a put with ignore_value or ignore_lease after an open-ended delete of its key in the \
                 same transaction; kvorum has nothing to keep and applies the put",
        apply: ignored_value_of_deleted_key,
    },
    AllowedDifference {
        name: "overlong varints",
        reason: "etcd's decoder truncates a field number or value to its width; kvorum rejects the message",
        apply: overlong_varint,
    },
    AllowedDifference {
        name: "hash after all keys were deleted and recreated",
        reason: "etcd overlooks keys that were deleted and recreated at the hashed revision; if there are no others, \
                 it considers the store empty and hashes records that the compaction is about to remove",
        apply: hash_of_recreated,
    },
];

fn decode_error_text(exchange: &mut Exchange<'_>) -> MatchResult {
    const UNARY: &str = "grpc: error unmarshalling request: ";
    const STREAM: &str = "grpc: failed to unmarshal the received message";

    let common = |ours: &str, theirs: &str| {
        [UNARY, STREAM]
            .iter()
            .any(|prefix| ours.starts_with(prefix) && theirs.starts_with(prefix))
    };

    match (&mut exchange.kvorum, &exchange.etcd) {
        (
            Outcome::Rejected {
                code: INTERNAL,
                text: ours,
            },
            Outcome::Rejected {
                code: INTERNAL,
                text: theirs,
            },
        ) if common(ours, theirs) => {
            ours.clone_from(theirs);
            MatchResult::Yes
        }
        _ => MatchResult::No,
    }
}

fn invalid_alarm(exchange: &mut Exchange<'_>) -> MatchResult {
    const ERROR_TEXT: &str =
        "kvorum: alarm types are NONE, NOSPACE and CORRUPT, actions GET, ACTIVATE and DEACTIVATE";

    let RequestKind::Call(Rpc::Alarm, request) = exchange.request_kind else {
        return MatchResult::No;
    };
    let Ok(request) = pb::AlarmRequest::decode(request.clone()) else {
        return MatchResult::No;
    };

    let out_of_range = !(0..=2).contains(&request.alarm) || !(0..=2).contains(&request.action);
    let rejected = exchange
        .kvorum
        .is_rejected_with(INVALID_ARGUMENT, ERROR_TEXT)
        && out_of_range
        || exchange
            .kvorum
            .is_rejected_with(NOT_FOUND, "etcdserver: member not found");

    // etcd crashes on an unknown action.
    let diverges = match &exchange.etcd {
        Outcome::Response(RpcResponse::Alarm(response)) => !response.alarms.is_empty(),
        etcd => etcd.is_disconnected(),
    };
    if !rejected || !(diverges || exchange.etcd.response().is_some()) {
        return MatchResult::No;
    }

    exchange.kvorum = exchange.etcd.clone();
    if diverges {
        MatchResult::Diverged
    } else {
        MatchResult::Yes
    }
}

fn status_versions(exchange: &mut Exchange<'_>) -> MatchResult {
    let (
        Outcome::Response(RpcResponse::Status(ours)),
        Outcome::Response(RpcResponse::Status(theirs)),
    ) = (&mut exchange.kvorum, &exchange.etcd)
    else {
        return MatchResult::No;
    };
    if !ours.version.starts_with("3.6.") || ours.storage_version != "3.6.0" {
        return MatchResult::No;
    }

    ours.version.clone_from(&theirs.version);
    ours.storage_version.clone_from(&theirs.storage_version);
    MatchResult::Yes
}

fn alarm_spacing(exchange: &mut Exchange<'_>) -> MatchResult {
    let (
        Outcome::Response(RpcResponse::Status(ours)),
        Outcome::Response(RpcResponse::Status(theirs)),
    ) = (&mut exchange.kvorum, &exchange.etcd)
    else {
        return MatchResult::No;
    };

    let is_same =
        |(ours, theirs): (&String, &String)| ours.split_whitespace().eq(theirs.split_whitespace());
    if ours.errors.len() != theirs.errors.len()
        || !ours.errors.iter().zip(&theirs.errors).all(is_same)
    {
        return MatchResult::No;
    }

    ours.errors.clone_from(&theirs.errors);
    MatchResult::Yes
}

fn wrong_wire_type(exchange: &mut Exchange<'_>) -> MatchResult {
    let is_rejected = matches!(&exchange.kvorum, Outcome::Rejected { code: INTERNAL, text }
        if text.contains("invalid wire type: "));
    if !(is_rejected && was_decoded(&exchange.etcd)) {
        return MatchResult::No;
    }

    exchange.kvorum = exchange.etcd.clone();
    MatchResult::Diverged
}

fn put_check_order(exchange: &mut Exchange<'_>) -> MatchResult {
    let key_first = exchange
        .kvorum
        .is_rejected_with(INVALID_ARGUMENT, "etcdserver: key not found");
    let lease_first = exchange
        .etcd
        .is_rejected_with(NOT_FOUND, "etcdserver: requested lease not found");
    if !(key_first && lease_first) {
        return MatchResult::No;
    }

    exchange.kvorum = exchange.etcd.clone();
    MatchResult::Yes
}

fn keys_only_lease(exchange: &mut Exchange<'_>) -> MatchResult {
    let RequestKind::Call(_, request) = exchange.request_kind else {
        return MatchResult::No;
    };

    let before = exchange.kvorum.clone();

    match &mut exchange.kvorum {
        Outcome::Response(RpcResponse::Range(response)) => {
            let request = pb::RangeRequest::decode(request.clone()).expect("kvorum has decoded it");
            clear_range_leases(&request, response);
        }
        Outcome::Response(RpcResponse::Txn(response)) => {
            let request = pb::TxnRequest::decode(request.clone()).expect("kvorum has decoded it");
            clear_txn_leases(&request, response);
        }
        _ => {}
    }

    if exchange.kvorum == before {
        MatchResult::No
    } else {
        MatchResult::Yes
    }
}

fn clear_range_leases(request: &pb::RangeRequest, response: &mut pb::RangeResponse) {
    // To sort by value, etcd has to read the records.
    if request.keys_only && request.sort_target() != pb::range_request::SortTarget::Value {
        response.kvs.iter_mut().for_each(|kv| kv.lease = 0);
    }
}

fn clear_txn_leases(request: &pb::TxnRequest, response: &mut pb::TxnResponse) {
    use pb::request_op::Request::{RequestRange, RequestTxn};
    use pb::response_op::Response::{ResponseRange, ResponseTxn};

    let branch = if response.succeeded {
        &request.success
    } else {
        &request.failure
    };
    for (op, result) in branch.iter().zip(&mut response.responses) {
        match (&op.request, &mut result.response) {
            (Some(RequestRange(request)), Some(ResponseRange(response))) => {
                clear_range_leases(request, response)
            }
            (Some(RequestTxn(request)), Some(ResponseTxn(response))) => {
                clear_txn_leases(request, response)
            }
            _ => {}
        }
    }
}

fn hash_at_compaction(exchange: &mut Exchange<'_>) -> MatchResult {
    let RequestKind::Call(Rpc::HashKv, request) = exchange.request_kind else {
        return MatchResult::No;
    };
    let Ok(request) = pb::HashKvRequest::decode(request.clone()) else {
        return MatchResult::No;
    };
    let Some(RpcResponse::HashKv(theirs)) = exchange.etcd.response() else {
        return MatchResult::No;
    };

    // A compaction at revision 0, which an empty history allows, also caches a hash.
    let cached = request.revision >= 0
        && theirs.hash_revision == request.revision
        && theirs.compact_revision < request.revision;
    let ours_is_later = match &exchange.kvorum {
        Outcome::Response(RpcResponse::HashKv(ours)) => {
            let same = ours.hash_revision == request.revision;
            request.revision == 0 || same && ours.compact_revision == request.revision
        }
        ours => ours.is_rejected_with(OUT_OF_RANGE, COMPACTED),
    };
    if !(cached && ours_is_later) {
        return MatchResult::No;
    }

    exchange.kvorum = exchange.etcd.clone();
    MatchResult::Yes
}

fn ignored_value_of_deleted_key(exchange: &mut Exchange<'_>) -> MatchResult {
    let RequestKind::Call(Rpc::Txn, _) = exchange.request_kind else {
        return MatchResult::No;
    };

    let deletes = exchange
        .kvorum
        .response()
        .is_some_and(|response| format!("{response:?}").contains("DeleteRange"));
    if !(deletes && exchange.etcd.is_disconnected()) {
        return MatchResult::No;
    }

    exchange.kvorum = exchange.etcd.clone();
    MatchResult::Diverged
}

fn mismatched_groups(exchange: &mut Exchange<'_>) -> MatchResult {
    let ours = matches!(&exchange.kvorum, Outcome::Rejected { code: INTERNAL, text }
        if ["unexpected end group tag", "invalid tag value: 0"].iter().any(|end| text.ends_with(end)));
    if !(ours && was_decoded(&exchange.etcd)) {
        return MatchResult::No;
    }
    exchange.kvorum = exchange.etcd.clone();
    MatchResult::Diverged
}

fn overlong_varint(exchange: &mut Exchange<'_>) -> MatchResult {
    let (RequestKind::Call(_, sent) | RequestKind::KeepAlive(sent) | RequestKind::Watch(sent)) =
        exchange.request_kind
    else {
        return MatchResult::No;
    };

    // An overlong varint produces the same error text as a truncated one.
    let ours = matches!(&exchange.kvorum, Outcome::Rejected { code: INTERNAL, text }
        if text.contains("invalid key value")
            || text.ends_with("unexpected EOF") && has_overlong_varint(sent));
    if !(ours && was_decoded(&exchange.etcd)) {
        return MatchResult::No;
    }

    exchange.kvorum = exchange.etcd.clone();
    MatchResult::Diverged
}

/// Returns `true` if the tenth byte of a varint has more than the one bit that fits into 64 bits.
fn has_overlong_varint(sent: &[u8]) -> bool {
    sent.windows(10).any(|ten| {
        let last = ten[9];
        let more = &ten[..9];
        more.iter().all(|byte| byte & 0x80 != 0) && (2..0x80).contains(&last)
    })
}

/// Returns `true` if etcd decoded the message.
fn was_decoded(etcd: &Outcome) -> bool {
    match etcd {
        Outcome::Response(_) => true,
        Outcome::Rejected { code, .. } => *code != INTERNAL,
        // The stream is still open, with or without a response.
        Outcome::Raw(reply) => reply.transport_error.is_none() && reply.code.is_none(),
    }
}

fn hash_of_recreated(exchange: &mut Exchange<'_>) -> MatchResult {
    let (
        Outcome::Response(RpcResponse::HashKv(ours)),
        Outcome::Response(RpcResponse::HashKv(theirs)),
    ) = (&mut exchange.kvorum, &exchange.etcd)
    else {
        return MatchResult::No;
    };

    let all = Selection {
        interval: Interval::all(),
        no_put: true,
        no_delete: false,
        prev_kv: false,
    };

    let at = exchange.model.revision();
    let deleted = exchange.model.recorded(&all, at, at);
    let recreated = exchange.model.current().iter().all(|kv| {
        let of_key = |event: &kvorum_proto::mvccpb::Event| {
            event.kv.as_ref().is_some_and(|other| other.key == kv.key)
        };
        deleted.iter().any(|recorded| of_key(&recorded.event))
    });
    if !(recreated && ours.hash_revision == at && ours.compact_revision > 0) {
        return MatchResult::No;
    }

    ours.hash = theirs.hash;
    MatchResult::Yes
}
