//! Invalid requests to the gateway: the error texts must be those of etcd 3.6.

use kvorum_tests::member::ServerKind;

use super::curl::Curl;
use crate::support::compare::{start_both, start_kvorum};

const RANGE: &str = "/v3/kv/range";

/// Asserts that both servers reject each body with the given status and response.
fn assert_errors(name: &str, path: &str, cases: &[(&str, u16, &str)]) {
    for target in start_both(name, &[]) {
        for (body, status, text) in cases {
            let response = Curl::post_large(&target, path, body.as_bytes());
            // Go's protojson randomly uses regular and non-breaking spaces.
            let normalized = response.body.replace('\u{a0}', " ").replace(", \"", ",\"");
            assert_eq!(
                (response.status, normalized.as_str()),
                (*status, *text),
                "{:?} {body}",
                target.kind
            );
        }

        let alive = Curl::post(&target, "/v3/kv/put", r#"{"key":"YQ==","value":"YQ=="}"#);
        assert_eq!(alive.status, 200, "{alive:?}");
    }
}

#[test]
fn rejects_invalid_json() {
    if Curl::is_missing() {
        return;
    }

    assert_errors(
        "gateway-json",
        RANGE,
        &[
            ("{", 400, r#"{"code":3,"message":"unexpected EOF"}"#),
            (
                "key=foo",
                400,
                r#"{"code":3,"message":"invalid character 'k' looking for beginning of value"}"#,
            ),
            (
                r#"{"key" "Zm9v"}"#,
                400,
                r#"{"code":3,"message":"invalid character '\"' after object key"}"#,
            ),
            (
                "[]",
                400,
                r#"{"code":3,"message":"proto: syntax error (line 1:1): unexpected token ["}"#,
            ),
        ],
    );
}

#[test]
fn rejects_duplicate_field() {
    if Curl::is_missing() {
        return;
    }

    assert_errors(
        "gateway-twice",
        RANGE,
        &[
            (
                r#"{"key":"Zm9v","key":"Zm9v"}"#,
                400,
                r#"{"code":3,"message":"proto: (line 1:15): duplicate field \"key\""}"#,
            ),
            (
                r#"{"range_end":"Zm9v","rangeEnd":"Zm9v"}"#,
                400,
                r#"{"code":3,"message":"proto: (line 1:21): duplicate field \"rangeEnd\""}"#,
            ),
        ],
    );
}

#[test]
fn rejects_invalid_base64() {
    if Curl::is_missing() {
        return;
    }

    assert_errors(
        "gateway-base64",
        RANGE,
        &[
            (
                r#"{"key":"***"}"#,
                400,
                r#"{"code":3,"message":"proto: (line 1:8): invalid value for bytes field key: \"***\""}"#,
            ),
            (
                r#"{"key":"foo=="}"#,
                400,
                r#"{"code":3,"message":"proto: (line 1:8): invalid value for bytes field key: \"foo==\""}"#,
            ),
        ],
    );
}

#[test]
fn rejects_out_of_range_numbers() {
    if Curl::is_missing() {
        return;
    }

    assert_errors(
        "gateway-numbers",
        RANGE,
        &[
            (
                r#"{"key":"Zm9v","revision":9223372036854775808}"#,
                400,
                r#"{"code":3,"message":"proto: (line 1:26): invalid value for int64 field revision: 9223372036854775808"}"#,
            ),
            (
                r#"{"key":"Zm9v","revision":1.5}"#,
                400,
                r#"{"code":3,"message":"proto: (line 1:26): invalid value for int64 field revision: 1.5"}"#,
            ),
            (
                r#"{"key":"Zm9v","sort_order":1e10}"#,
                400,
                r#"{"code":3,"message":"proto: (line 1:28): invalid value for enum field sortOrder: 1e10"}"#,
            ),
        ],
    );
}

#[test]
fn preserves_64_bit_integer_precision() {
    if Curl::is_missing() {
        return;
    }

    for target in start_both("gateway-big-numbers", &[]) {
        for (sent, id) in [
            ("9007199254740993", "9007199254740993"),
            ("\"9223372036854775807\"", "9223372036854775807"),
        ] {
            let response = Curl::post(
                &target,
                "/v3/lease/grant",
                &format!(r#"{{"ID":{sent},"TTL":60}}"#),
            );
            let body = response.body.replace(", \"", ",\"");
            assert!(body.contains(&format!(r#""ID":"{id}""#)), "{response:?}");
        }
    }
}

#[test]
fn rejects_excessive_nesting() {
    if Curl::is_missing() {
        return;
    }

    let deep = format!(r#"{{"x":{}"#, "[".repeat(20_000));
    assert_errors(
        "gateway-depth",
        RANGE,
        &[(
            &deep,
            400,
            r#"{"code":3,"message":"invalid character '[' exceeded max depth"}"#,
        )],
    );

    // Nested transactions are limited by prost's recursion limit. etcd allows 10,000 levels.
    let target = start_kvorum("gateway-nested", &[]);
    let nested = |levels: usize| {
        let open = r#"{"success":[{"request_txn":"#.repeat(levels);
        format!("{open}{{}}{}", "}]}".repeat(levels))
    };
    let response = Curl::post(&target, "/v3/kv/txn", &nested(65));
    assert_eq!(
        (response.status, response.body.as_str()),
        (
            400,
            r#"{"code":3,"message":"proto: exceeded max recursion depth"}"#
        )
    );
}

#[test]
fn ignores_content_type() {
    if Curl::is_missing() {
        return;
    }

    for target in start_both("gateway-content-type", &[]) {
        for kind in [
            "text/plain",
            "application/xml",
            "application/x-www-form-urlencoded",
            "",
        ] {
            let kind = format!("Content-Type: {kind}");
            let options = ["-H", &kind, "--data-binary", r#"{"key":"Zm9v"}"#];
            let response = Curl::request(&target, RANGE, &options);
            assert_eq!(response.status, 200, "{kind} {response:?}");
            assert_eq!(response.header("content-type"), Some("application/json"));
        }
    }
}

#[test]
fn unknown_path_returns_404() {
    if Curl::is_missing() {
        return;
    }

    assert_errors(
        "gateway-paths",
        "/v3/kv/steal",
        &[("{}", 404, r#"{"code":5,"message":"Not Found"}"#)],
    );
    for target in start_both("gateway-no-paths", &[]) {
        for path in ["/v2/keys", "/v3alpha/kv/range", "/"] {
            let response = Curl::post(&target, path, "{}");
            assert_eq!(
                (response.status, response.body.as_str()),
                (404, "404 page not found\n"),
                "{path}"
            );
        }

        let response = Curl::post(&target, "/v3", "{}");
        assert_eq!(
            (response.status, response.header("location")),
            (307, Some("/v3/"))
        );
    }
}

#[test]
fn wrong_method_returns_501() {
    if Curl::is_missing() {
        return;
    }

    for target in start_both("gateway-methods", &[]) {
        for method in ["GET", "PUT", "DELETE", "PATCH"] {
            let response = Curl::request(&target, RANGE, &["-X", method]);
            let body = response.body.replace(", \"", ",\"");
            assert_eq!(
                (response.status, body.as_str()),
                (501, r#"{"code":12,"message":"Method Not Allowed"}"#),
                "{method}"
            );
        }

        let response = Curl::request(&target, RANGE, &["-I"]);
        assert_eq!((response.status, response.body.as_str()), (501, ""));
    }
}

#[test]
fn ignores_range_and_encoding_headers() {
    if Curl::is_missing() {
        return;
    }

    for target in start_both("gateway-tricks", &[]) {
        Curl::post(&target, "/v3/kv/put", r#"{"key":"Zm9v","value":"YmFy"}"#);
        let body = ["--data-binary", r#"{"key":"Zm9v"}"#];
        let plain = Curl::request(&target, RANGE, &body);
        assert!(plain.body.contains(r#""value":"YmFy""#), "{plain:?}");

        for header in [
            "Range: bytes=0-1",
            "Accept-Encoding: gzip, br",
            "If-None-Match: *",
            "Content-Encoding: gzip",
        ] {
            let options = [&["-H", header], &body[..]].concat();
            assert_eq!(Curl::request(&target, RANGE, &options), plain, "{header}");
        }

        // A body that really is compressed is invalid JSON.
        let response = Curl::post_large(&target, RANGE, b"\x1f\x8b\x08\0\0\0\0\0\0\x03\xab");
        assert_eq!(response.status, 400, "{response:?}");
        assert!(
            response.body.contains("looking for beginning of value"),
            "{response:?}"
        );
    }
}

#[test]
fn rejects_invalid_grpc_timeout() {
    if Curl::is_missing() {
        return;
    }

    for target in start_both("gateway-timeout", &[]) {
        let options = ["-H", "Grpc-Timeout: soon", "--data-binary", "{}"];
        let response = Curl::request(&target, RANGE, &options);
        let body = response.body.replace(", \"", ",\"");
        let text = r#"{"code":3,"message":"invalid grpc-timeout: soon"}"#;
        assert_eq!(
            (response.status, body.as_str()),
            (400, text),
            "{:?}",
            target.kind
        );
        assert!(matches!(target.kind, ServerKind::Kvorum | ServerKind::Etcd));
    }
}
