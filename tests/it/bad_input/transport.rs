//! Malformed messages, headers and method names.

use kvorum_proto::etcdserverpb as pb;
use kvorum_tests::member::ServerKind;
use kvorum_tests::rpc::{Call, Raw};
use prost::Message;
use tonic::Code;
use tonic::metadata::{MetadataMap, MetadataValue};

use crate::support::compare::{get, on_both, put};

const PUT: &str = pb::PutRequest::PATH;

#[tokio::test]
async fn unknown_method_is_unimplemented() {
    on_both("unknown-method", async |rpc, _| {
        for path in [
            "/etcdserverpb.KV/Steal",
            "/etcdserverpb.Nothing/Range",
            "/x/y",
        ] {
            let response: Result<Raw, _> = rpc
                .call_with(path, Raw::default(), MetadataMap::new())
                .await;
            assert_eq!(
                response.expect_err("no such method").code(),
                Code::Unimplemented,
                "{path}"
            );
        }
    })
    .await;
}

#[tokio::test]
async fn rejects_malformed_message() {
    on_both("malformed", async |rpc, server_kind| {
        let broken: [&[u8]; 4] = [
            b"\x0a\xff\xff\xff\xff\x0f",                     // a key of 4 GiB
            b"\x0a\x05ab",                                   // a truncated key
            b"\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff", // no field number
            b"\x08\x01",                                     // a key of the wrong type
        ];

        // Since 3.7, etcd skips a field of the wrong type.
        let count = if server_kind == ServerKind::Etcd {
            3
        } else {
            4
        };
        for &bytes in &broken[..count] {
            let raw = Raw(bytes.into());
            let response: Result<pb::PutResponse, _> =
                rpc.call_with(PUT, raw, MetadataMap::new()).await;
            let status = response.expect_err("not a PutRequest");
            assert_eq!(
                status.code(),
                Code::Internal,
                "{server_kind:?} {bytes:?}: {status:?}"
            );
        }

        assert_eq!(rpc.call(get("ab")).await.expect("range").count, 0);
    })
    .await;
}

#[tokio::test]
async fn ignores_unknown_fields() {
    on_both("unknown-fields", async |rpc, _| {
        let mut bytes = put("k", "v").encode_to_vec();
        bytes.extend_from_slice(b"\xfa\x3f\x02hi"); // field 1023
        let response: pb::PutResponse = rpc
            .call_with(PUT, Raw(bytes.into()), MetadataMap::new())
            .await
            .expect("unknown fields are skipped");
        assert_eq!(response.header.expect("header").revision, 2);
        let kv = rpc.call(get("k")).await.expect("range").kvs.remove(0);
        assert_eq!(kv.value, "v");
    })
    .await;
}

#[tokio::test]
async fn rejects_invalid_utf8() {
    on_both("not-utf8", async |rpc, _| {
        let raw = Raw((&b"\x0a\x02\xff\xfe"[..]).into()); // MemberAdd with a peer URL of ff fe
        let path = "/etcdserverpb.Cluster/MemberAdd";
        let response: Result<pb::MemberAddResponse, _> =
            rpc.call_with(path, raw, MetadataMap::new()).await;
        response.expect_err("a URL must be UTF-8");
    })
    .await;
}

#[tokio::test]
async fn ignores_token_while_auth_is_disabled() {
    on_both("token", async |rpc, _| {
        for token in [String::new(), "abc.123".to_owned(), "x".repeat(4096)] {
            let mut metadata = MetadataMap::new();
            metadata.insert("token", token.parse().expect("ASCII"));
            let response: Result<pb::PutResponse, _> =
                rpc.call_with(PUT, put("k", "v"), metadata).await;
            response.expect("authentication is off");
        }
    })
    .await;
}

#[tokio::test]
async fn survives_oversized_token() {
    on_both("token-large", async |rpc, server_kind| {
        for (bytes, expected) in [(100_000, "431"), (1 << 20, "")] {
            let mut metadata = MetadataMap::new();
            metadata.insert("token", "x".repeat(bytes).parse().expect("ASCII"));
            let response: Result<pb::PutResponse, _> =
                rpc.call_with(PUT, put("k", "v"), metadata).await;

            // etcd accepts headers of this size. kvorum limits them to 64 KiB: the client sees HTTP status 431, and a
            // connection that keeps sending headers is closed.
            if server_kind == ServerKind::Kvorum {
                let status = response.expect_err("the header limit is exceeded");
                assert!(status.message().contains(expected), "{bytes}: {status:?}");
            }
        }
        rpc.call(put("k", "v"))
            .await
            .expect("the connection or the next one works");
    })
    .await;
}

#[tokio::test]
async fn accepts_require_leader_header() {
    on_both("hasleader", async |rpc, _| {
        let mut metadata = MetadataMap::new();
        metadata.insert("hasleader", MetadataValue::from_static("true"));
        let response: Result<pb::PutResponse, _> =
            rpc.call_with(PUT, put("k", "v"), metadata).await;
        response.expect("a single member is the leader");
    })
    .await;
}

#[tokio::test]
async fn rejects_non_utf8_client_version() {
    on_both("client-version", async |rpc, _| {
        let mut metadata = MetadataMap::new();
        let value = tonic::codegen::http::HeaderValue::from_bytes(b"\xff\xfe").expect("opaque");
        let mut headers = tonic::codegen::http::HeaderMap::new();
        headers.insert("client-api-version", value);
        for (name, value) in MetadataMap::from_headers(headers).into_headers() {
            metadata.as_mut().insert(name.expect("a name"), value);
        }

        let response: Result<pb::PutResponse, _> =
            rpc.call_with(PUT, put("k", "v"), metadata).await;
        let status = response.expect_err("invalid UTF-8");
        assert_eq!(status.code(), Code::InvalidArgument);
        assert_eq!(status.message(), "etcdserver: invalid client api version");
    })
    .await;
}
