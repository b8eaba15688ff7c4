//! Conversion of single JSON texts. The expected results are those of etcd 3.6.14.

use bytes::Bytes;
use kvorum_proto::{
    etcdserverpb::{self as pb, compare, request_op::Request},
    mvccpb,
};
use kvorum_test_support::{Rng, seeds};
use prost::Message;

use super::*;

fn descriptor_of(name: &str) -> MessageDescriptor {
    descriptor(&format!("etcdserverpb.{name}")).expect("known")
}

fn values(body: &[u8]) -> Result<Vec<Bytes>, TranscodeError> {
    let mut values = JsonSplitter::default();
    values.push(body);
    let mut split = Vec::new();
    while let Some(json) = values.next()? {
        split.push(json);
    }

    while let Some(json) = values.finish()? {
        split.push(json);
    }
    Ok(split)
}

fn read<M: Message + Default>(name: &str, body: &str) -> Result<M, String> {
    let values = values(body.as_bytes()).map_err(|error| error.to_string())?;
    let json = values.first().expect("a value");
    let wire = to_wire(json, &descriptor_of(name)).map_err(|error| error.to_string())?;
    Ok(M::decode(&wire[..]).expect("own encoding"))
}

fn range(body: &str) -> Result<pb::RangeRequest, String> {
    read("RangeRequest", body)
}

fn json(message: &impl Message, name: &str) -> String {
    to_json(&message.encode_to_vec(), &descriptor_of(name)).expect("own encoding")
}

#[test]
fn accepts_both_name_spellings_and_ignores_unknown_fields() {
    let expected = pb::RangeRequest {
        key: "foo".into(),
        range_end: "fop".into(),
        limit: 7,
        ..Default::default()
    };
    for body in [
        r#"{"key":"Zm9v","range_end":"Zm9w","limit":7}"#,
        r#" { "key" : "Zm9v" , "rangeEnd":"Zm9w", "limit":"7" } "#,
        r#"{"key":"Zm9v","rangeEnd":"Zm9w","limit":7.0,"unknown":{"field":[1,{"x":null}]},"[a.b]":1}"#,
        "{\"key\":\"\\u005am9v\",\"range_end\":\"Zm9w\",\n\"limit\":70e-1,\"revision\":null}",
    ] {
        assert_eq!(range(body), Ok(expected.clone()), "{body}");
    }
}

#[test]
fn accepts_all_base64_variants() {
    for (text, bytes) in [
        ("", &b""[..]),
        ("Zg==", b"f"),
        ("Zg", b"f"),
        ("+/8=", b"\xfb\xff"),
        ("-_8=", b"\xfb\xff"),
        ("-_8", b"\xfb\xff"),
        // Trailing bits and line breaks are ignored.
        ("Zh==", b"f"),
        ("Zm9v\\nZm9v", b"foofoo"),
    ] {
        let read = range(&format!(r#"{{"key":"{text}"}}"#)).expect(text);
        assert_eq!(read.key, bytes, "{text}");
    }
    for text in ["***", "Z", "Z===", "+_8=", "Zg==Zg=="] {
        let error = range(&format!(r#"{{"key":"{text}"}}"#)).expect_err(text);
        let expected = format!("proto: (line 1:8): invalid value for bytes field key: \"{text}\"");
        assert_eq!(error, expected);
    }
}

#[test]
fn preserves_64_bit_integers() {
    for (text, number) in [
        ("9007199254740993", 9_007_199_254_740_993),
        ("\"9223372036854775807\"", i64::MAX),
        ("-9223372036854775808", i64::MIN),
        ("\"1e3\"", 1000),
        ("-0", 0),
    ] {
        let read = range(&format!(r#"{{"revision":{text}}}"#)).expect(text);
        assert_eq!(read.revision, number, "{text}");
    }

    for text in [
        "9223372036854775808",
        "1.5",
        "\" 1\"",
        "\"12 34\"",
        "\"\"",
        "\"x\"",
        "true",
        "1e400",
    ] {
        let error = range(&format!(r#"{{"revision":{text}}}"#)).expect_err(text);
        let expected =
            format!("proto: (line 1:13): invalid value for int64 field revision: {text}");
        assert_eq!(error, expected);
    }

    let status: pb::HashKvResponse =
        read("HashKVResponse", r#"{"hash":4294967295}"#).expect("fits");
    assert_eq!(status.hash, u32::MAX);

    let error = read::<pb::HashKvResponse>("HashKVResponse", r#"{"hash":-1}"#);
    assert_eq!(
        error.expect_err("below zero"),
        "proto: (line 1:9): invalid value for uint32 field hash: -1"
    );
}

#[test]
fn parses_enums_by_name_or_number() {
    for (text, number) in [("\"VALUE\"", 3), ("3", 3), ("\"FALSE\"", 0), ("77", 77)] {
        let compare: pb::Compare = read("Compare", &format!(r#"{{"target":{text}}}"#)).expect(text);
        assert_eq!(compare.target, number, "{text}");
    }
    let error = read::<pb::Compare>("Compare", r#"{"target":[]}"#).expect_err("a list");
    assert_eq!(
        error,
        "proto: (line 1:11): invalid value for enum field target: ["
    );
}

#[test]
fn oneof_accepts_one_field_and_ignores_null() {
    let op: pb::RequestOp = read(
        "RequestOp",
        r#"{"request_range":null,"requestPut":{"key":"YQ==","value":"Yg=="}}"#,
    )
    .expect("one member");
    let Some(Request::RequestPut(put)) = op.request else {
        panic!("not a put: {op:?}")
    };

    assert_eq!((&put.key[..], &put.value[..]), (&b"a"[..], &b"b"[..]));
    let error = read::<pb::RequestOp>("RequestOp", r#"{"request_range":{},"request_put":{}}"#);
    assert_eq!(
        error.expect_err("two members"),
        "proto: (line 1:21): error parsing \"request_put\", oneof \
         etcdserverpb.RequestOp.request is already set"
    );

    let compare: pb::Compare = read("Compare", r#"{"version":"0"}"#).expect("zero sets the oneof");
    assert_eq!(compare.target_union, Some(compare::TargetUnion::Version(0)));
}

#[test]
fn type_errors_report_line_and_column() {
    for (body, text) in [
        (
            r#"{"key":1}"#,
            "proto: (line 1:8): invalid value for bytes field key: 1",
        ),
        (
            "{\"key\":\"\",\n \"key\":\"\"}",
            "proto: (line 2:2): duplicate field \"key\"",
        ),
        (
            r#"{"range_end":"","rangeEnd":null}"#,
            "proto: (line 1:17): duplicate field \"rangeEnd\"",
        ),
        ("[]", "proto: syntax error (line 1:1): unexpected token ["),
        (
            "null",
            "proto: syntax error (line 1:1): unexpected token null",
        ),
        ("12", "proto: syntax error (line 1:1): unexpected token 12"),
        (
            "\"x\"",
            "proto: syntax error (line 1:1): unexpected token \"x\"",
        ),
        (
            r#"{"\u00e9\u00e9":"\ud800x\u0041"}"#,
            "proto: syntax error (line 1:17): invalid string",
        ),
        (
            r#"{"serializable":"true"}"#,
            "proto: (line 1:17): invalid value for bool field serializable: \"true\"",
        ),
    ] {
        assert_eq!(range(body).expect_err(body), text, "{body}");
    }

    let lists = [
        (
            r#"{"compare":{}}"#,
            "proto: syntax error (line 1:12): unexpected token {",
        ),
        (
            r#"{"compare":[null]}"#,
            "proto: syntax error (line 1:13): unexpected token null",
        ),
    ];
    for (body, text) in lists {
        let error = read::<pb::TxnRequest>("TxnRequest", body).expect_err(body);
        assert_eq!(error, text);
    }

    let mut values = JsonSplitter::default();
    values.push(b"{\"\xc3\xa9\":\"\xff\"}");
    let json = values.next().expect("JSON for Go").expect("complete");
    let error = to_wire(&json, &descriptor_of("RangeRequest")).expect_err("not UTF-8");
    assert_eq!(
        error.to_string(),
        "proto: syntax error (line 1:6): invalid string"
    );
}

#[test]
fn syntax_errors_match_go() {
    for (body, text) in [
        ("{", "unexpected EOF"),
        ("{\"key\":\"", "unexpected EOF"),
        ("tru", "unexpected EOF"),
        ("x", "invalid character 'x' looking for beginning of value"),
        (
            "{x",
            "invalid character 'x' looking for beginning of object key string",
        ),
        ("{\"a\" 1", "invalid character '1' after object key"),
        (
            "{\"a\":1 2",
            "invalid character '2' after object key:value pair",
        ),
        ("[1 2", "invalid character '2' after array element"),
        (
            "[1,]",
            "invalid character ']' looking for beginning of value",
        ),
        (
            "{\"a\":1,}",
            "invalid character '}' looking for beginning of object key string",
        ),
        ("\"\n\"", "invalid character '\\n' in string literal"),
        ("\"\\x", "invalid character 'x' in string escape code"),
        (
            "\"\\u00g",
            "invalid character 'g' in \\u hexadecimal character escape",
        ),
        ("-x", "invalid character 'x' in numeric literal"),
        ("[01]", "invalid character '1' after array element"),
        (
            "[1.]",
            "invalid character ']' after decimal point in numeric literal",
        ),
        (
            "[1e]",
            "invalid character ']' in exponent of numeric literal",
        ),
        (
            "nul1",
            "invalid character '1' in literal null (expecting 'l')",
        ),
        (
            "'",
            "invalid character '\\'' looking for beginning of value",
        ),
        (
            "\u{fc}",
            "invalid character '\u{c3}' looking for beginning of value",
        ),
    ] {
        let error = values(body.as_bytes()).expect_err(body);
        assert_eq!(error.to_string(), text, "{body}");
    }
}

#[test]
fn splits_values_across_chunks() {
    let body = b" {\"a\":[1,-2.5e3,true,null,\"\\\"}\"]}{} \n[]12 \"x\"";
    let expected = values(body).expect("valid");
    assert_eq!(expected.len(), 5);

    for size in 1..body.len() {
        let mut values = JsonSplitter::default();
        let mut split = Vec::new();
        for chunk in body.chunks(size) {
            values.push(chunk);
            while let Some(json) = values.next().expect("valid") {
                split.push(json);
            }
        }

        split.extend(values.finish().expect("valid"));
        assert_eq!(split, expected, "chunks of {size}");
        assert_eq!(values.buffered_bytes(), 0);
    }

    assert_eq!(values(b" \n").expect("nothing"), Vec::<Bytes>::new());
}

#[test]
fn scanner_error_is_sticky() {
    let mut values = JsonSplitter::default();
    values.push(b"{}x{}");
    assert!(values.next().expect("valid").is_some());
    assert!(values.next().is_err());
    assert!(values.next().is_err());
}

#[test]
fn limits_json_and_message_depth() {
    let nested = |levels: usize| [vec![b'['; levels], vec![b']'; levels]].concat();
    let deepest = values(&nested(10_000)).expect("Go's maximum depth");
    assert_eq!(deepest.len(), 1);

    let error = values(&nested(10_001)).expect_err("too deep");
    assert_eq!(
        error.to_string(),
        "invalid character '[' exceeded max depth"
    );

    let ignored = format!("{{\"x\":{}}}", String::from_utf8_lossy(&nested(9_999)));
    range(&ignored).expect("unknown fields may be nested deeply");

    let transactions = |levels: usize| {
        let open = r#"{"success":[{"request_txn":"#.repeat(levels);
        format!("{open}{{}}{}", "}]}".repeat(levels))
    };
    let descriptor = descriptor_of("TxnRequest");
    let wire = |levels| {
        let values = values(transactions(levels).as_bytes()).expect("valid");
        to_wire(values.first().expect("one"), &descriptor)
    };
    let deepest = wire(49).expect("as deep as a gRPC client may send");
    pb::TxnRequest::decode(&deepest[..]).expect("readable");
    let error = wire(50).expect_err("too deep");
    assert_eq!(error.to_string(), "proto: exceeded max recursion depth");
}

#[test]
fn writes_fields_in_order_without_defaults() {
    let response = pb::WatchResponse {
        header: Some(pb::ResponseHeader {
            cluster_id: u64::MAX,
            member_id: 1,
            revision: -5,
            raft_term: 2,
        }),
        created: true,
        cancel_reason: "a \"b\"\n\u{1}<\u{e9}>".into(),
        events: vec![
            mvccpb::Event::default(),
            mvccpb::Event {
                r#type: mvccpb::event::EventType::Delete.into(),
                kv: Some(mvccpb::KeyValue {
                    key: "foo".into(),
                    lease: 9,
                    ..Default::default()
                }),
                prev_kv: None,
            },
        ],
        ..Default::default()
    };
    assert_eq!(
        json(&response, "WatchResponse"),
        "{\"header\":{\"cluster_id\":\"18446744073709551615\",\"member_id\":\"1\",\"revision\":\"-5\",\
         \"raft_term\":\"2\"},\"created\":true,\"cancel_reason\":\"a \\\"b\\\"\\n\\u0001<\u{e9}>\",\
         \"events\":[{},{\"type\":\"DELETE\",\"kv\":{\"key\":\"Zm9v\",\"lease\":\"9\"}}]}"
    );
    assert_eq!(
        json(&pb::DefragmentResponse::default(), "DefragmentResponse"),
        "{}"
    );

    let hash = pb::HashKvResponse {
        hash: u32::MAX,
        compact_revision: -1,
        ..Default::default()
    };
    assert_eq!(
        json(&hash, "HashKVResponse"),
        r#"{"hash":4294967295,"compact_revision":"-1"}"#
    );
}

#[test]
fn declaration_order_matches_field_numbers() {
    let request = descriptor_of("RangeRequest");
    for message in request.parent_pool().all_messages() {
        let fields = &message.descriptor_proto().field;
        let is_ours = message.package_name() == "kvorumpb";
        assert!(
            is_ours || fields.is_sorted_by_key(|field| field.number),
            "{}",
            message.full_name()
        );
    }
}

#[test]
fn large_messages_are_written_like_small_ones() {
    const COUNT: usize = 5_000;

    let kv = mvccpb::KeyValue {
        key: "foo".into(),
        value: "bar".into(),
        ..Default::default()
    };
    let range = pb::RangeResponse {
        header: Some(pb::ResponseHeader::default()),
        kvs: vec![kv; COUNT],
        more: true,
        count: i64::MAX,
    };

    let kvs = vec![r#"{"key":"Zm9v","value":"YmFy"}"#; COUNT].join(",");
    let expected =
        format!(r#"{{"header":{{}},"kvs":[{kvs}],"more":true,"count":"9223372036854775807"}}"#);
    assert_eq!(json(&range, "RangeResponse"), expected);

    let txn = pb::TxnResponse {
        succeeded: true,
        responses: vec![pb::ResponseOp {
            response: Some(pb::response_op::Response::ResponseRange(range)),
        }],
        ..Default::default()
    };

    let expected = format!(r#"{{"succeeded":true,"responses":[{{"response_range":{expected}}}]}}"#);
    assert_eq!(json(&txn, "TxnResponse"), expected);
    let snapshot = pb::SnapshotResponse {
        blob: vec![0; 120_000].into(),
        version: "3.6".into(),
        ..Default::default()
    };
    let expected = format!(r#"{{"blob":"{}","version":"3.6"}}"#, "A".repeat(160_000));
    assert_eq!(json(&snapshot, "SnapshotResponse"), expected);
}

#[test]
fn writes_zero_oneof_and_unknown_enum_number() {
    let compare = pb::Compare {
        result: 9,
        target_union: Some(compare::TargetUnion::Lease(0)),
        ..Default::default()
    };
    assert_eq!(json(&compare, "Compare"), r#"{"result":9,"lease":"0"}"#);
}

#[test]
fn supports_packed_and_unpacked_repeated_fields() {
    let create = pb::WatchCreateRequest {
        filters: vec![0, 1],
        ..Default::default()
    };
    let text = json(&create, "WatchCreateRequest");
    assert_eq!(text, r#"{"filters":["NOPUT","NODELETE"]}"#);
    let read: pb::WatchCreateRequest =
        read("WatchCreateRequest", r#"{"filters":["NOPUT",1,"UNKNOWN"]}"#).expect("valid");
    assert_eq!(read, create);
}

#[test]
fn rejects_invalid_protobuf() {
    let descriptor = descriptor_of("RangeResponse");
    for wire in [
        &b"\x0a"[..],
        b"\x0a\x05ab",
        b"\x08\x01",
        b"\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff",
        b"\x0b",
        b"\xf9\x3f\x00",
        b"\x12\x03\x0a\xff\xff",
    ] {
        assert!(to_json(wire, &descriptor).is_err(), "{wire:?}");
    }

    let utf8 = descriptor_of("StatusResponse");
    let error = to_json(b"\x12\x01\xff", &utf8);
    assert!(error.is_err());

    let unknown = b"\xf8\x3f\x07\xf9\x3f12345678\xfd\x3f1234\xfa\x3f\x01x";
    assert_eq!(to_json(unknown, &descriptor).expect("skipped"), "{}");
}

#[test]
fn round_trip_preserves_messages() {
    let body = br#"{"key":"Zm9v","limit":"3"}{"sortOrder":2}"#;
    let written = round_trip(b"/v3/kv/range", body).expect("valid");
    assert_eq!(
        written,
        [
            &br#"{"key":"Zm9v","limit":"3"}"#[..],
            br#"{"sort_order":"DESCEND"}"#
        ]
    );
    assert!(round_trip(b"/v3/nowhere", b"{}").is_err());
    assert!(round_trip(b"/v3/kv/put", b"{\"key\":").is_err());
}

/// Returns a random sequence of JSON fragments.
fn noise(seed: u64) -> Vec<u8> {
    const FRAGMENTS: &[&str] = &[
        "{",
        "}",
        "[",
        "]",
        ",",
        ":",
        "\"",
        "\\",
        "null",
        "true",
        "12",
        "-",
        "e",
        ".",
        "\"key\"",
        "\"Zm9v\"",
        "\"success\"",
        "\"compare\"",
        "\"request_put\"",
        "\"requestTxn\"",
        " ",
        "\\ud800",
        "\u{e9}",
        "\"lease\"",
        "\n",
    ];

    let mut rng = Rng::with_seed(seed);
    let fragments = (0..40).map(|_| FRAGMENTS[rng.usize(..FRAGMENTS.len())]);
    fragments.collect::<String>().into_bytes()
}

#[test]
fn random_bodies_do_not_panic() {
    for seed in seeds(20_000) {
        let body = noise(seed);
        if let Ok(written) = round_trip(b"/v3/kv/txn", &body) {
            for text in written {
                let again = round_trip(b"/v3/kv/txn", &text).expect("own text");
                assert_eq!(again, [text]);
            }
        }
        // Arbitrary bytes must not panic the protobuf decoder either.
        let _ = to_json(&body, &descriptor_of("TxnResponse"));
    }
}
