//! Allowed differences between the responses of kvorum and the reference: the complete list, each entry as narrow as
//! possible and with its reason. Any difference that is neither here nor in another `allowed_*_differences.rs` fails
//! the run.
//!
//! An entry that applies to an exchange makes both responses equal in the affected part only. Remaining differences
//! are unexplained.

use bytes::Bytes;
use kvorum_proto::etcdserverpb as pb;
use kvorum_tests::harness::model::{Interval, Model, Selection};
use prost::Message;

use crate::{
    allowed_protocol_differences as odd,
    messages::{Answer, Outcome, Rpc},
    wire::Head,
};

pub(crate) const OUT_OF_RANGE: i32 = 11;
pub(crate) const INTERNAL: i32 = 13;
pub(crate) const INVALID_ARGUMENT: i32 = 3;
pub(crate) const NOT_FOUND: i32 = 5;

pub(crate) const COMPACTED: &str = "etcdserver: mvcc: required revision has been compacted";

/// One request with both answers, after the rules of `rules.rs`.
pub(crate) struct Exchange<'a> {
    pub(crate) asked: RequestKind<'a>,
    pub(crate) kvorum: Outcome,
    pub(crate) etcd: Outcome,
    /// The state before the request.
    pub(crate) model: &'a Model,
}

/// Kind of a request.
#[derive(Clone, Copy)]
pub(crate) enum RequestKind<'a> {
    Call(Rpc, &'a Bytes),
    KeepAlive(&'a Bytes),
    Watch(&'a Bytes),
    Odd(&'a Head),
}

/// Result of applying an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MatchResult {
    No,
    Yes,
    /// Yes, and the two stores are in different states now: the story ends.
    Parted,
}

/// One entry of the list.
pub(crate) struct AllowedDifference {
    pub(crate) name: &'static str,
    pub(crate) reason: &'static str,
    pub(crate) mend: fn(&mut Exchange<'_>) -> MatchResult,
}

/// The entry for what is not asked at all.
pub(crate) const NOT_ASKED: &str = "empty range end spelled out";

/// The list.
pub(crate) const LIST: &[AllowedDifference] = &[
    AllowedDifference {
        name: "words about a broken message",
        reason: "each protobuf library has its own; the code and the words before them are gRPC's and equal",
        mend: broken_message,
    },
    AllowedDifference {
        name: "alarm that cannot be",
        reason: "etcd takes any number as alarm type or member and keeps it, and an unknown action ends its process; here \
                 such a request is refused",
        mend: impossible_alarm,
    },
    AllowedDifference {
        name: "versions in Status",
        reason: "kvorum reports the version and the storage version of etcd 3.6",
        mend: status_versions,
    },
    AllowedDifference {
        name: "spaces in the alarms of Status",
        reason: "the protobuf library of 3.7 varies them on purpose; here they are those of 3.6",
        mend: alarm_spacing,
    },
    AllowedDifference {
        name: "known field with another wire type",
        reason: "3.7 skips it like an unknown field; here it is rejected, as in 3.6",
        mend: wrong_wire_type,
    },
    AllowedDifference {
        name: "put with a missing lease and a missing key",
        reason: "3.7 checks the lease first; here the key is checked first, as in 3.6",
        mend: put_check_order,
    },
    AllowedDifference {
        name: "lease in a keys-only range",
        reason: "3.7 answers from its index, which has no leases; here they are set, as in 3.6",
        mend: keys_only_lease,
    },
    AllowedDifference {
        name: "malformed timeout",
        reason: "grpc-go adds HTTP status 400 and its number parser's words; code and first words are equal",
        mend: odd::malformed_timeout,
    },
    AllowedDifference {
        name: "HTTP/2 without gRPC",
        reason: "an etcd without TLS gives every HTTP/2 request to its gRPC server; here the HTTP pages answer, as \
                 they do for HTTP/1",
        mend: odd::plain_http2,
    },
    AllowedDifference {
        name: "hash at a compaction",
        reason: "etcd keeps the hashes that its last ten compactions made, and answers from them at these revisions, \
                 as of before the compaction, until it is restarted; here the hash is made from what is stored",
        mend: hash_at_compaction,
    },
    AllowedDifference {
        name: "headers over 64 KiB",
        reason: "grpc-go takes 16 MiB of headers from anybody; here a connection may not hold so much memory",
        mend: odd::large_headers,
    },
    AllowedDifference {
        name: "gzip",
        reason: "etcd links grpc-go's gzip and answers in kind; here it is unpacked and answers leave as they are",
        mend: odd::gzip,
    },
    AllowedDifference {
        name: "content type with parameters",
        reason: "grpc-go echoes them as a subtype; here the plain type is answered",
        mend: odd::content_type,
    },
    AllowedDifference {
        name: NOT_ASKED,
        reason: "a range_end that is spelled out as empty means \"from the key on\" to etcd's decoder and nothing here, as the \
                 format has it; such bytes, which no library writes, are not sent",
        mend: |_| MatchResult::No,
    },
    AllowedDifference {
        name: "groups that do not match",
        reason: "etcd's decoder skips a group to any end mark, whatever is in it; here, as the format has it, only to its own",
        mend: loose_groups,
    },
    AllowedDifference {
        name: "ignored value of a deleted key",
        reason: "etcd's process ends at a put with ignore_value or ignore_lease behind an open-ended delete of its key in \
                 one transaction; here nothing is kept",
        mend: deleted_before,
    },
    AllowedDifference {
        name: "overlong numbers",
        reason: "etcd's decoder cuts a field number or a value to its width; here bytes that no encoder writes are no message",
        mend: overlong,
    },
    AllowedDifference {
        name: "hash where all was deleted and put again",
        reason: "etcd overlooks keys that the hashed revision itself deleted and put again; if there are no others it takes the \
                 store for empty, and hashes what the compaction is about to remove",
        mend: hash_of_renewed,
    },
];

fn broken_message(exchange: &mut Exchange<'_>) -> MatchResult {
    const UNARY: &str = "grpc: error unmarshalling request: ";
    const STREAM: &str = "grpc: failed to unmarshal the received message";

    let common = |ours: &str, theirs: &str| {
        [UNARY, STREAM]
            .iter()
            .any(|words| ours.starts_with(words) && theirs.starts_with(words))
    };

    match (&mut exchange.kvorum, &exchange.etcd) {
        (
            Outcome::Refused {
                code: INTERNAL,
                text: ours,
            },
            Outcome::Refused {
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

fn impossible_alarm(exchange: &mut Exchange<'_>) -> MatchResult {
    const WORDS: &str =
        "kvorum: alarm types are NONE, NOSPACE and CORRUPT, actions GET, ACTIVATE and DEACTIVATE";

    let RequestKind::Call(Rpc::Alarm, request) = exchange.asked else {
        return MatchResult::No;
    };
    let Ok(request) = pb::AlarmRequest::decode(request.clone()) else {
        return MatchResult::No;
    };

    let numbers = !(0..=2).contains(&request.alarm) || !(0..=2).contains(&request.action);
    let refused = exchange.kvorum.is_refused(INVALID_ARGUMENT, WORDS) && numbers
        || exchange
            .kvorum
            .is_refused(NOT_FOUND, "etcdserver: member not found");

    // An action that it does not know ends etcd's process.
    let parts = match &exchange.etcd {
        Outcome::Answer(Answer::Alarm(taken)) => !taken.alarms.is_empty(),
        etcd => etcd.is_gone(),
    };
    if !refused || !(parts || exchange.etcd.answer().is_some()) {
        return MatchResult::No;
    }

    exchange.kvorum = exchange.etcd.clone();
    if parts {
        MatchResult::Parted
    } else {
        MatchResult::Yes
    }
}

fn status_versions(exchange: &mut Exchange<'_>) -> MatchResult {
    let (Outcome::Answer(Answer::Status(ours)), Outcome::Answer(Answer::Status(theirs))) =
        (&mut exchange.kvorum, &exchange.etcd)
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
    let (Outcome::Answer(Answer::Status(ours)), Outcome::Answer(Answer::Status(theirs))) =
        (&mut exchange.kvorum, &exchange.etcd)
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
    let is_rejected = matches!(&exchange.kvorum, Outcome::Refused { code: INTERNAL, text }
        if text.contains("invalid wire type: "));
    if !(is_rejected && was_taken(&exchange.etcd)) {
        return MatchResult::No;
    }

    exchange.kvorum = exchange.etcd.clone();
    MatchResult::Parted
}

fn put_check_order(exchange: &mut Exchange<'_>) -> MatchResult {
    let key_first = exchange
        .kvorum
        .is_refused(INVALID_ARGUMENT, "etcdserver: key not found");
    let lease_first = exchange
        .etcd
        .is_refused(NOT_FOUND, "etcdserver: requested lease not found");
    if !(key_first && lease_first) {
        return MatchResult::No;
    }

    exchange.kvorum = exchange.etcd.clone();
    MatchResult::Yes
}

fn keys_only_lease(exchange: &mut Exchange<'_>) -> MatchResult {
    let RequestKind::Call(_, request) = exchange.asked else {
        return MatchResult::No;
    };

    let before = exchange.kvorum.clone();

    match &mut exchange.kvorum {
        Outcome::Answer(Answer::Range(response)) => {
            let request = pb::RangeRequest::decode(request.clone()).expect("kvorum has decoded it");
            clear_range_leases(&request, response);
        }
        Outcome::Answer(Answer::Txn(response)) => {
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
    let RequestKind::Call(Rpc::HashKv, request) = exchange.asked else {
        return MatchResult::No;
    };
    let Ok(request) = pb::HashKvRequest::decode(request.clone()) else {
        return MatchResult::No;
    };
    let Some(Answer::HashKv(theirs)) = exchange.etcd.answer() else {
        return MatchResult::No;
    };

    // A compaction at 0, which an empty history allows, leaves such a hash for revision 0 too.
    let cached = request.revision >= 0
        && theirs.hash_revision == request.revision
        && theirs.compact_revision < request.revision;
    let ours_is_later = match &exchange.kvorum {
        Outcome::Answer(Answer::HashKv(ours)) => {
            let same = ours.hash_revision == request.revision;
            request.revision == 0 || same && ours.compact_revision == request.revision
        }
        ours => ours.is_refused(OUT_OF_RANGE, COMPACTED),
    };
    if !(cached && ours_is_later) {
        return MatchResult::No;
    }

    exchange.kvorum = exchange.etcd.clone();
    MatchResult::Yes
}

fn deleted_before(exchange: &mut Exchange<'_>) -> MatchResult {
    let RequestKind::Call(Rpc::Txn, _) = exchange.asked else {
        return MatchResult::No;
    };

    let deletes = exchange
        .kvorum
        .answer()
        .is_some_and(|answer| format!("{answer:?}").contains("DeleteRange"));
    if !(deletes && exchange.etcd.is_gone()) {
        return MatchResult::No;
    }

    exchange.kvorum = exchange.etcd.clone();
    MatchResult::Parted
}

fn loose_groups(exchange: &mut Exchange<'_>) -> MatchResult {
    let ours = matches!(&exchange.kvorum, Outcome::Refused { code: INTERNAL, text }
        if ["unexpected end group tag", "invalid tag value: 0"].iter().any(|end| text.ends_with(end)));
    if !(ours && was_taken(&exchange.etcd)) {
        return MatchResult::No;
    }
    exchange.kvorum = exchange.etcd.clone();
    MatchResult::Parted
}

fn overlong(exchange: &mut Exchange<'_>) -> MatchResult {
    let (RequestKind::Call(_, sent) | RequestKind::KeepAlive(sent) | RequestKind::Watch(sent)) =
        exchange.asked
    else {
        return MatchResult::No;
    };

    // The words for a number that is too long are those for one that is cut off.
    let ours = matches!(&exchange.kvorum, Outcome::Refused { code: INTERNAL, text }
        if text.contains("invalid key value")
            || text.ends_with("unexpected EOF") && holds_overlong(sent));
    if !(ours && was_taken(&exchange.etcd)) {
        return MatchResult::No;
    }

    exchange.kvorum = exchange.etcd.clone();
    MatchResult::Parted
}

/// True if the tenth byte of a number holds more than the one bit that is left for it.
fn holds_overlong(sent: &[u8]) -> bool {
    sent.windows(10).any(|ten| {
        let last = ten[9];
        let more = &ten[..9];
        more.iter().all(|byte| byte & 0x80 != 0) && (2..0x80).contains(&last)
    })
}

/// True if etcd took for a message what kvorum does not.
fn was_taken(etcd: &Outcome) -> bool {
    match etcd {
        Outcome::Answer(_) => true,
        Outcome::Refused { code, .. } => *code != INTERNAL,
        // Nothing has come yet, or an answer on a stream.
        Outcome::Odd(reply) => reply.broken.is_none() && reply.code.is_none(),
    }
}

fn hash_of_renewed(exchange: &mut Exchange<'_>) -> MatchResult {
    let (Outcome::Answer(Answer::HashKv(ours)), Outcome::Answer(Answer::HashKv(theirs))) =
        (&mut exchange.kvorum, &exchange.etcd)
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
    let renewed = exchange.model.current().iter().all(|kv| {
        let of_key = |event: &kvorum_proto::mvccpb::Event| {
            event.kv.as_ref().is_some_and(|other| other.key == kv.key)
        };
        deleted.iter().any(|recorded| of_key(&recorded.event))
    });
    if !(renewed && ours.hash_revision == at && ours.compact_revision > 0) {
        return MatchResult::No;
    }

    ours.hash = theirs.hash;
    MatchResult::Yes
}
