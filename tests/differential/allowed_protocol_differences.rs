//! Allowed differences for invalid headers, paths and frames.

use bytes::Bytes;

use crate::{
    allowed_differences::{Exchange, MatchResult, RequestKind},
    messages::Outcome,
    wire::Head,
};

const INTERNAL: i32 = 13;

fn header<'a>(head: &'a Head, wanted: &str) -> Option<&'a Bytes> {
    let found = head.headers.iter().find(|(name, _)| *name == wanted);
    found.map(|(_, value)| value)
}

/// Returns `true` for `application/grpc`, with or without a subtype or parameters.
fn is_grpc(head: &Head) -> bool {
    let kind = header(head, "content-type");
    let rest = kind.and_then(|value| value.strip_prefix(b"application/grpc"));
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(b"+") || rest.starts_with(b";"))
}

pub(crate) fn malformed_timeout(exchange: &mut Exchange<'_>) -> MatchResult {
    const PREFIX: &str = "malformed grpc-timeout: ";
    match (&exchange.kvorum, &exchange.etcd) {
        (
            Outcome::Rejected {
                code: INTERNAL,
                text: ours,
            },
            Outcome::Raw(theirs),
        ) if theirs.code == Some(INTERNAL)
            && theirs.http_status == 400
            && ours.starts_with(PREFIX)
            && theirs.text.starts_with(PREFIX) =>
        {
            exchange.kvorum = exchange.etcd.clone();
            MatchResult::Yes
        }
        _ => MatchResult::No,
    }
}

pub(crate) fn plain_http2(exchange: &mut Exchange<'_>) -> MatchResult {
    let RequestKind::Raw(head) = exchange.request_kind else {
        return MatchResult::No;
    };

    let rejected = matches!(&exchange.etcd, Outcome::Raw(reply) if reply.http_status == 415);
    let page = matches!(&exchange.kvorum, Outcome::Raw(reply) if reply.http_status == 404);
    if is_grpc(head) || !rejected || !page {
        return MatchResult::No;
    }

    exchange.kvorum = exchange.etcd.clone();
    MatchResult::Yes
}

pub(crate) fn large_headers(exchange: &mut Exchange<'_>) -> MatchResult {
    let RequestKind::Raw(head) = exchange.request_kind else {
        return MatchResult::No;
    };

    let large = head
        .headers
        .iter()
        .any(|(_, value)| value.len() >= 64 * 1024);
    let rejected = matches!(&exchange.kvorum, Outcome::Raw(reply) if reply.http_status == 431);
    if !(large && rejected) {
        return MatchResult::No;
    }

    exchange.kvorum = exchange.etcd.clone();
    MatchResult::Yes
}

pub(crate) fn gzip(exchange: &mut Exchange<'_>) -> MatchResult {
    let RequestKind::Raw(head) = exchange.request_kind else {
        return MatchResult::No;
    };

    let requested_gzip = header(head, "grpc-encoding").is_some_and(|value| value == "gzip");
    let compressed = matches!(&exchange.etcd, Outcome::Raw(reply) if reply.code == Some(0));
    if !(requested_gzip && compressed && exchange.kvorum.response().is_some()) {
        return MatchResult::No;
    }

    exchange.kvorum = exchange.etcd.clone();
    MatchResult::Yes
}

pub(crate) fn content_type(exchange: &mut Exchange<'_>) -> MatchResult {
    let (RequestKind::Raw(head), Outcome::Raw(theirs)) = (exchange.request_kind, &exchange.etcd)
    else {
        return MatchResult::No;
    };
    let echoed = theirs.content_type.starts_with("application/grpc+") && theirs.code == Some(0);
    if !(is_grpc(head) && echoed && exchange.kvorum.response().is_some()) {
        return MatchResult::No;
    }
    exchange.kvorum = exchange.etcd.clone();
    MatchResult::Yes
}
