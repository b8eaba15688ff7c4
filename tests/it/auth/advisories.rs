//! Regression tests for the API-level bug classes in etcd's security advisories, named by CVE or issue number.

use std::error::Error;
use std::{fs, path::Path, sync::Arc};

use aws_lc_rs::hmac;
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use kvorum_proto::{Method, etcdserverpb as pb};
use kvorum_tests::access::{Denial, assert_denied_async};
use kvorum_tests::process::TestDir;
use kvorum_tests::rpc::{Raw, Rpc};
use rustls::{ClientConfig, pki_types::ServerName};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};
use tokio_rustls::TlsConnector;
use tonic::{Code, metadata::MetadataMap};

use super::certificates::Authority;
use super::{AuthTestServer, ROOT, enable_auth, log_in, with_token};

/// Sends an HTTP/1.1 request and returns the raw response.
async fn http(
    member: &AuthTestServer,
    config: Arc<ClientConfig>,
    head: &str,
    body: &str,
) -> String {
    let mut config = ClientConfig::clone(&config);
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    let socket = TcpStream::connect(member.server.address())
        .await
        .expect("listening");
    let tls = TlsConnector::from(Arc::new(config));
    let name = ServerName::from(member.server.address().ip());
    let mut socket = tls
        .connect(name, socket)
        .await
        .expect("the TLS handshake succeeds");
    let length = body.len();
    let request = format!(
        "{head}\r\nHost: localhost\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n{body}"
    );
    let sent = socket.write_all(request.as_bytes()).await;
    sent.expect("the member reads");

    let mut response = Vec::new();
    // The server may close the connection without a TLS close_notify.
    let _ = socket.read_to_end(&mut response).await;
    String::from_utf8_lossy(&response).into_owned()
}

const USER_LIST: &str = "POST /v3/auth/user/list HTTP/1.1";

/// CVE-2018-16886: through the gateway, a certificate's common name became the caller.
#[tokio::test]
async fn cve_2018_16886_gateway_ignores_common_name() {
    let member = AuthTestServer::start("cve-2018-16886", &[]);
    let root = member.certified(ROOT).await;
    enable_auth(&root).await;
    let anonymous = MetadataMap::new();
    let users = root.with(&anonymous, pb::AuthUserListRequest {}).await;
    users.expect("the certificate names root");

    // An external gateway has its own certificate and identifies itself with this header.
    let mut marked = MetadataMap::new();
    marked.insert("grpcgateway-accept", "*/*".parse().expect("a value"));
    let rejected = root
        .with(&marked, pb::AuthUserListRequest {})
        .await
        .expect_err("the caller is anonymous");
    assert_eq!(rejected.message(), "etcdserver: user name is empty");

    // Like etcd, the built-in gateway reports that it would ignore the common name.
    let config = member.authority.client(ROOT);
    let response = http(&member, Arc::clone(&config), USER_LIST, "{}").await;
    assert!(response.starts_with("HTTP/1.1 400"), "{response}");

    let text = "CommonName of client sending a request against gateway will be ignored and not \
                used as expected";
    assert!(response.contains(text), "{response}");

    let old_name = "POST /v3beta/auth/user/list HTTP/1.1";
    let response = http(&member, config, old_name, "{}").await;
    assert!(response.starts_with("HTTP/1.1 400"), "{response}");

    // Without a common name the caller is anonymous unless it sends a token.
    let nameless = member.authority.client("");
    let response = http(&member, Arc::clone(&nameless), USER_LIST, "{}").await;
    assert!(
        response.contains("etcdserver: user name is empty"),
        "{response}"
    );

    let token = log_in(&root, ROOT).await;
    for value in [token.clone(), format!("Bearer {token}")] {
        let head = format!("{USER_LIST}\r\nAuthorization: {value}");
        let response = http(&member, Arc::clone(&nameless), &head, "{}").await;
        assert!(response.contains("\"users\":["), "{response}");
    }
}

/// Variant of CVE-2018-16886: root's certificate must not extend the permissions of a token sent through the gateway.
#[tokio::test]
async fn cve_2018_16886_common_name_does_not_extend_token() {
    let member = AuthTestServer::start("gateway-token", &[]);
    let root = member.certified(ROOT).await;
    enable_auth(&root).await;
    let config = member.authority.client(ROOT);
    let post = async |head: &str, body: &str| http(&member, Arc::clone(&config), head, body).await;
    let log_in = "POST /v3/auth/authenticate HTTP/1.1";
    let response = post(log_in, r#"{"name":"user","password":"guess"}"#).await;
    assert!(response.contains("authentication failed"), "{response}");

    let response = post(log_in, r#"{"name":"user","password":"user"}"#).await;
    let token = response
        .split("\"token\":\"")
        .nth(1)
        .and_then(|rest| rest.split('"').next())
        .unwrap_or_else(|| panic!("no token: {response}"));
    let range = |token: &str| format!("POST /v3/kv/range HTTP/1.1\r\nAuthorization: {token}");

    // The user can read `k`; only root can read `z`.
    let response = post(&range(token), r#"{"key":"aw=="}"#).await;
    assert!(response.starts_with("HTTP/1.1 200"), "{response}");

    let response = post(&range(token), r#"{"key":"eg=="}"#).await;
    assert!(
        response.contains("etcdserver: permission denied"),
        "{response}"
    );
    for bad in ["aaaaaaaaaaaaaaaa.1", ""] {
        let response = post(&range(bad), r#"{"key":"aw=="}"#).await;
        assert!(!response.starts_with("HTTP/1.1 200"), "{bad:?}: {response}");
        assert!(response.contains("etcdserver: "), "{bad:?}: {response}");
    }
}

/// The client must receive the error response even if it is still sending the request body.
#[tokio::test]
async fn http2_rejection_arrives_during_upload() {
    let member = AuthTestServer::start("gateway-refusal", &[]);
    let root = member.certified(ROOT).await;
    enable_auth(&root).await;
    let socket = TcpStream::connect(member.server.address())
        .await
        .expect("listening");
    let tls = TlsConnector::from(member.authority.client(ROOT));
    let name = ServerName::from(member.server.address().ip());
    let socket = tls
        .connect(name, socket)
        .await
        .expect("the TLS handshake succeeds");
    let (mut sender, connection) = h2::client::handshake(socket).await.expect("HTTP/2");
    let connection = tokio::spawn(connection);

    for round in 0..50 {
        sender = sender.ready().await.expect("open");
        let uri = format!("https://{}/v3/kv/range", member.server.address());
        let request = http::Request::post(uri).body(()).expect("a request");
        let (response, mut body) = sender.send_request(request, false).expect("sent");
        for part in [&b"{\"key\":"[..], b"\"aw==\"}"] {
            tokio::task::yield_now().await;
            let last = part.ends_with(b"}");
            body.send_data(part.into(), last).expect("not reset");
        }

        let response = response.await.expect("a response");
        assert_eq!(response.status(), 400, "{round}");
        let mut response = response.into_body();
        let mut text = Vec::new();
        while let Some(chunk) = response.data().await {
            text.extend_from_slice(&chunk.expect("not reset"));
        }

        assert!(text.starts_with(b"CommonName of client"), "{round}");
    }

    connection.abort();
}

/// A certificate that the server cannot verify must not authenticate a user.
#[tokio::test]
async fn rejects_certificate_from_foreign_ca() {
    let member = AuthTestServer::start("auth-foreign", &[]);
    let dir = TestDir::new("auth-foreign-authority");
    let foreign = Authority::new(dir.path()).client_of(ROOT, &member.authority);

    // In TLS 1.3 the client only sees the failure on its first call. Both CAs have the same name.
    assert_denied_async(Denial::Signature, async || {
        let rpc = Rpc::connect_tls(member.server.address(), foreign.clone()).await?;
        Ok::<_, Box<dyn Error>>(rpc.with_tls_alert(rpc.call(pb::StatusRequest {})).await?)
    })
    .await;
}

/// Signs a JWT with arbitrary claims.
fn jwt(secret: &[u8], claims: &Value) -> String {
    let part = |value: &Value| URL_SAFE_NO_PAD.encode(value.to_string());
    let signed = format!(
        "{}.{}",
        part(&json!({"alg": "HS256", "typ": "JWT"})),
        part(claims)
    );
    let key = hmac::Key::new(hmac::HMAC_SHA256, secret);
    let signature = hmac::sign(&key, signed.as_bytes());
    format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature))
}

fn with_secret(name: &str, secret: &[u8]) -> (AuthTestServer, TestDir) {
    let dir = TestDir::new(&format!("{name}-secret"));
    let file = dir.path().join("secret");
    kvorum_tests::process::write_private(&file, secret);
    let setting = format!("jwt,sign-method=HS256,ttl=10m,priv-key={}", file.display());
    let member = AuthTestServer::start(name, &["--auth-token", &setting]);
    (member, dir)
}

/// etcd issue 15676: a JWT without a user or revision caused a panic.
#[tokio::test]
async fn issue_15676_rejects_incomplete_jwt() {
    let secret = b"a secret of this test";
    let (member, _secret) = with_secret("issue-15676", secret);
    let rpc = member.certified("").await;
    enable_auth(&rpc).await;

    let own = log_in(&rpc, ROOT).await;
    assert_eq!(own.split('.').count(), 3, "a JWT");
    let auth_status =
        async |token: &str| rpc.with(&with_token(token), pb::AuthStatusRequest {}).await;
    let revision = auth_status(&own)
        .await
        .expect("the token is valid")
        .auth_revision;
    for claims in [
        json!({}),
        json!({"username": "root"}),
        json!({"revision": revision}),
        json!({"username": 7, "revision": revision}),
        json!({"username": "root", "revision": "1"}),
        json!({"username": "root", "revision": revision, "exp": 1}),
        json!({"username": "root", "revision": revision, "exp": "never"}),
        json!([]),
    ] {
        let rejected = auth_status(&jwt(secret, &claims))
            .await
            .expect_err("the token is invalid");
        assert_eq!(rejected.code(), Code::Unauthenticated, "{claims}");
        assert_eq!(rejected.message(), "etcdserver: invalid auth token");
    }

    let valid = jwt(secret, &json!({"username": "root", "revision": revision}));
    assert!(
        auth_status(&valid)
            .await
            .expect("the token is valid")
            .enabled
    );
    let forged = jwt(
        b"another",
        &json!({"username": "root", "revision": revision}),
    );
    assert_denied_async(Denial::Token, async || auth_status(&forged).await).await;

    // A token issued before an auth change is stale. Clients reauthenticate on this error.
    let range = pb::RangeRequest {
        key: b"k".as_slice().into(),
        ..Default::default()
    };
    let user = log_in(&rpc, "user").await;
    rpc.with(&with_token(&user), range.clone())
        .await
        .expect("the user has permission");

    let add = pb::AuthRoleAddRequest {
        name: "another".to_owned(),
    };
    rpc.with(&with_token(&own), add)
        .await
        .expect("root has permission");

    let old = rpc
        .with(&with_token(&user), range)
        .await
        .expect_err("the token is stale");
    assert_eq!(old.code(), Code::InvalidArgument);
    assert_eq!(old.message(), "etcdserver: revision of auth store is old");
}

/// Secrets that must not appear in any output.
struct LeakCheck(Vec<String>);

impl LeakCheck {
    fn assert_absent_from(&self, source: &str, text: &[u8]) {
        for canary in &self.0 {
            let found = memchr::memmem::find(text, canary.as_bytes()).is_some();
            assert!(!found, "{canary} is in {source}");
        }
    }

    /// Returns the number of files that were searched.
    fn assert_absent_from_dir(&self, dir: &Path) -> usize {
        let mut files = 0;
        for entry in fs::read_dir(dir).expect("readable").flatten() {
            let path = entry.path();
            if path.is_dir() {
                files += self.assert_absent_from_dir(&path);
            } else if path.is_file() {
                let bytes = fs::read(&path).expect("readable");
                self.assert_absent_from(&path.display().to_string(), &bytes);
                files += 1;
            }
        }

        files
    }
}

const PASSWORD: &str = "canary-password-of-mallory";

/// CVE-2021-28235 (readable passwords), issues 20942 (tokens in the log) and 21993 (a token in an error): exercises
/// every flow with canary secrets, then searches all output for them.
#[tokio::test]
async fn cve_2021_28235_secrets_do_not_leak() {
    for jwt in [false, true] {
        let name = format!("secrets-{jwt}");
        let (mut member, _secret) = if jwt {
            with_secret(&name, b"canary-of-the-key")
        } else {
            (AuthTestServer::start(&name, &[]), TestDir::new(&name))
        };
        let rpc = member.certified("").await;
        enable_auth(&rpc).await;

        let canaries = use_secrets(&rpc).await;
        let nameless = member.authority.client("");
        for path in ["/metrics", "/health", "/readyz?verbose", "/version"] {
            let head = format!("GET {path} HTTP/1.1");
            let response = http(&member, Arc::clone(&nameless), &head, "").await;
            assert!(response.starts_with("HTTP/1.1 200"), "{path}: {response}");
            canaries.assert_absent_from(path, response.as_bytes());
        }

        let head = "GET /debug/vars HTTP/1.1";
        let response = http(&member, Arc::clone(&nameless), head, "").await;
        assert!(response.starts_with("HTTP/1.1 403"), "{response}");

        canaries.assert_absent_from("/debug/vars", response.as_bytes());
        for path in ["/debug/pprof/heap", "/debug/pprof/", "/debug/requests"] {
            let head = format!("GET {path} HTTP/1.1");
            let response = http(&member, Arc::clone(&nameless), &head, "").await;
            assert!(response.starts_with("HTTP/1.1 404"), "{path}: {response}");
        }

        member.server.terminate();
        let log = member.server.log();
        assert!(log.contains("token_fingerprint"), "{log}");

        canaries.assert_absent_from("the log", log.as_bytes());
        let files = canaries.assert_absent_from_dir(member.server.dir().path());
        assert!(files > 0, "the data directory is empty");
    }
}

/// Uses valid and invalid passwords and tokens, and returns the secrets that must not leak.
async fn use_secrets(rpc: &Rpc) -> LeakCheck {
    let root = log_in(rpc, ROOT).await;
    let metadata = with_token(&root);
    let add = pb::AuthUserAddRequest {
        name: "mallory".to_owned(),
        password: PASSWORD.to_owned(),
        ..Default::default()
    };
    rpc.with(&metadata, add).await.expect("root has permission");

    let mut canaries = vec![PASSWORD.to_owned(), secret_part(&root)];
    let anonymous = MetadataMap::new();
    for password in [PASSWORD, "canary-wrong-password"] {
        let request = pb::AuthenticateRequest {
            name: "mallory".to_owned(),
            password: password.to_owned(),
        };
        match rpc.with(&anonymous, request).await {
            Ok(response) => canaries.push(secret_part(&response.token)),
            Err(status) => assert!(!status.message().contains("canary"), "{status}"),
        }
    }

    canaries.push("canary-wrong-password".to_owned());
    for token in [
        "canary-token",
        "canarytokencanar.7",
        "canary.to.ken",
        "e30.canary-body.e30",
    ] {
        let rejected = rpc
            .with(&with_token(token), pb::AuthStatusRequest {})
            .await
            .expect_err("the token is invalid");
        assert_eq!(rejected.message(), "etcdserver: invalid auth token");
        canaries.push(token.to_owned());
    }

    LeakCheck(canaries)
}

/// Returns the secret part of a token: without the index of a simple token, and without header and payload of a JWT.
fn secret_part(token: &str) -> String {
    let mut parts: Vec<_> = token.split('.').collect();
    let secret = if parts.len() == 3 {
        parts.pop()
    } else {
        parts.first().copied()
    };
    secret.unwrap_or_default().to_owned()
}

/// CVE-2026-33413: these RPCs did not check the caller. `matrix` covers all RPCs.
#[tokio::test]
async fn cve_2026_33413_maintenance_rpcs_require_auth() {
    let member = AuthTestServer::start("cve-2026-33413", &[]);
    let rpc = member.certified("").await;
    enable_auth(&rpc).await;
    for (service, name) in [
        ("Maintenance", "Alarm"),
        ("Maintenance", "Status"),
        ("Cluster", "MemberList"),
        ("KV", "Compact"),
        ("Lease", "LeaseGrant"),
        ("Lease", "LeaseRevoke"),
        ("Lease", "LeaseLeases"),
        ("Lease", "LeaseTimeToLive"),
        ("Lease", "LeaseKeepAlive"),
    ] {
        let service = format!("etcdserverpb.{service}");
        let method = kvorum_proto::METHODS
            .iter()
            .find(|method: &&Method| method.service == service && method.name == name)
            .expect("an etcd method");
        let response: Result<Raw, _> = rpc.first(method, Raw::default(), MetadataMap::new()).await;
        let rejected = response.expect_err(name);
        assert_eq!(
            rejected.message(),
            "etcdserver: user name is empty",
            "{name}"
        );
        assert_eq!(rejected.code(), Code::InvalidArgument, "{name}");
    }
}
