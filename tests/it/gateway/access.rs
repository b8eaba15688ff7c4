//! Allowed origins and hosts, and a disabled gateway.

use kvorum_tests::member::ServerKind;

use super::curl::Curl;
use crate::support::compare::start_both;

const RANGE: &str = "/v3/kv/range";
const BODY: &[&str] = &["--data-binary", r#"{"key":"Zm9v"}"#];
const ALLOW_ORIGIN: &str = "access-control-allow-origin";

fn with_header(header: &str) -> Vec<&str> {
    [&["-H", header], BODY].concat()
}

#[test]
fn cors_allows_all_or_listed_origins() {
    if Curl::is_missing() {
        return;
    }

    for target in start_both("gateway-cors", &[]) {
        for path in [RANGE, "/health", "/version"] {
            let response = Curl::request(&target, path, &[]);
            assert_eq!(response.header(ALLOW_ORIGIN), Some("*"), "{path}");
        }
    }
    for target in start_both(
        "gateway-cors-named",
        &["--cors=https://a.example:8443,https://b.example:8443"],
    ) {
        let response = Curl::request(
            &target,
            RANGE,
            &with_header("Origin: https://b.example:8443"),
        );
        assert_eq!(
            response.header(ALLOW_ORIGIN),
            Some("https://b.example:8443")
        );
        assert_eq!(response.status, 200);

        for header in ["Origin: https://evil.example", "X: y"] {
            let response = Curl::request(&target, RANGE, &with_header(header));
            assert_eq!(
                (response.status, response.header(ALLOW_ORIGIN)),
                (200, None),
                "{header}"
            );
        }
    }
}

#[test]
fn responds_to_cors_preflight() {
    if Curl::is_missing() {
        return;
    }

    for target in start_both("gateway-options", &[]) {
        let response = Curl::request(&target, RANGE, &["-X", "OPTIONS"]);
        assert_eq!((response.status, response.body.as_str()), (200, ""));
        assert_eq!(
            response.headers,
            [
                "Access-Control-Allow-Headers: accept, content-type, authorization",
                "Access-Control-Allow-Methods: POST, GET, OPTIONS, PUT, DELETE",
                "Access-Control-Allow-Origin: *",
            ]
        );
    }
}

#[test]
fn rejects_host_outside_whitelist() {
    if Curl::is_missing() {
        return;
    }

    for target in start_both("gateway-hosts", &["--host-whitelist=127.0.0.1,localhost"]) {
        assert_eq!(Curl::request(&target, RANGE, BODY).status, 200);
        assert_eq!(
            Curl::request(&target, RANGE, &with_header("Host: localhost:1")).status,
            200
        );

        for path in [RANGE, "/health"] {
            let response = Curl::request(&target, path, &with_header("Host: evil.example"));
            assert_eq!(response.status, 421, "{response:?}");
            let ours = response
                .body
                .replace("etcd received", "kvorum received")
                .replace("etcd --host", "kvorum --host");
            assert_eq!(
                ours,
                "\nkvorum received your request, but the Host header was unrecognized.\n\n\
                 To fix this, choose one of the following options:\n\
                 - Enable TLS, then any HTTPS request will be allowed.\n\
                 - Add the hostname you want to use to the whitelist in settings.\n  \
                 - e.g. kvorum --host-whitelist \"evil.example\"\n\n\
                 This requirement has been added to help prevent \"DNS Rebinding\" attacks \
                 (CVE-2018-5702).\n\n",
                "{:?}",
                target.kind
            );
        }
    }
}

#[test]
fn disabled_gateway_returns_404() {
    if Curl::is_missing() {
        return;
    }

    for target in start_both("gateway-off", &["--enable-grpc-gateway=false"]) {
        for path in [RANGE, "/v3/watch", "/v3", "/v3beta/kv/range"] {
            let response = Curl::post(&target, path, "{}");
            assert_eq!(
                (response.status, response.body.as_str()),
                (404, "404 page not found\n"),
                "{:?} {path}",
                target.kind
            );
        }

        assert_eq!(Curl::get(&target, "/health").status, 200);
        assert!(matches!(target.kind, ServerKind::Kvorum | ServerKind::Etcd));
    }
}
