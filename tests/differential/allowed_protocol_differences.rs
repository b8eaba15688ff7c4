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

/// True for the type itself, with a subtype or parameters or without.
fn is_grpc(head: &Head) -> bool {
    let kind = header(head, "content-type");
    let rest = kind.and_then(|value| value.strip_prefix(b"application/grpc"));
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(b"+") || rest.starts_with(b";"))
}

pub(crate) fn malformed_timeout(exchange: &mut Exchange<'_>) -> MatchResult {
    const WORDS: &str = "malformed grpc-timeout: ";
    match (&exchange.kvorum, &exchange.etcd) {
        (
            Outcome::Refused {
                code: INTERNAL,
                text: ours,
            },
            Outcome::Odd(theirs),
        ) if theirs.code == Some(INTERNAL)
            && theirs.http_status == 400
            && ours.starts_with(WORDS)
            && theirs.text.starts_with(WORDS) =>
        {
            exchange.kvorum = exchange.etcd.clone();
            MatchResult::Yes
        }
        _ => MatchResult::No,
    }
}

pub(crate) fn plain_http2(exchange: &mut Exchange<'_>) -> MatchResult {
    let RequestKind::Odd(head) = exchange.asked else {
        return MatchResult::No;
    };

    let refused = matches!(&exchange.etcd, Outcome::Odd(reply) if reply.http_status == 415);
    let page = matches!(&exchange.kvorum, Outcome::Odd(reply) if reply.http_status == 404);
    if is_grpc(head) || !refused || !page {
        return MatchResult::No;
    }

    exchange.kvorum = exchange.etcd.clone();
    MatchResult::Yes
}

pub(crate) fn large_headers(exchange: &mut Exchange<'_>) -> MatchResult {
    let RequestKind::Odd(head) = exchange.asked else {
        return MatchResult::No;
    };

    let large = head
        .headers
        .iter()
        .any(|(_, value)| value.len() >= 64 * 1024);
    let refused = matches!(&exchange.kvorum, Outcome::Odd(reply) if reply.http_status == 431);
    if !(large && refused) {
        return MatchResult::No;
    }

    exchange.kvorum = exchange.etcd.clone();
    MatchResult::Yes
}

pub(crate) fn gzip(exchange: &mut Exchange<'_>) -> MatchResult {
    let RequestKind::Odd(head) = exchange.asked else {
        return MatchResult::No;
    };

    let asked = header(head, "grpc-encoding").is_some_and(|value| value == "gzip");
    let compressed = matches!(&exchange.etcd, Outcome::Odd(reply) if reply.code == Some(0));
    if !(asked && compressed && exchange.kvorum.answer().is_some()) {
        return MatchResult::No;
    }

    exchange.kvorum = exchange.etcd.clone();
    MatchResult::Yes
}

pub(crate) fn content_type(exchange: &mut Exchange<'_>) -> MatchResult {
    let (RequestKind::Odd(head), Outcome::Odd(theirs)) = (exchange.asked, &exchange.etcd) else {
        return MatchResult::No;
    };
    let echoed = theirs.content_type.starts_with("application/grpc+") && theirs.code == Some(0);
    if !(is_grpc(head) && echoed && exchange.kvorum.answer().is_some()) {
        return MatchResult::No;
    }
    exchange.kvorum = exchange.etcd.clone();
    MatchResult::Yes
}
