//! Joining by token: accepted and rejected requests.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use kvorum_peer::send_join_request;
use kvorum_pki::{JoinToken, KeyPair, Serial, csr};
use kvorum_proto::kvorumpb::join_response::Result as JoinResult;
use kvorum_proto::kvorumpb::revocation::Subject;
use kvorum_proto::kvorumpb::{
    AuditEvent, JoinErrorCode, JoinRequest, TokenCreateRequest, TokenRole,
};
use kvorum_trust::{CaChange, JoinError, MemberCa as _};
use kvorum_types::Timestamp;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::host::{TestHost, three_member_cluster, until};

const LIFETIME: Duration = Duration::from_secs(3600);

#[tokio::test]
async fn host_joins_and_becomes_voter() {
    let seed = TestHost::bootstrap("a", LIFETIME).await;
    seed.put("before").await.expect("served");
    let token = seed.token(TokenRole::Voter, 0).await;
    let mut joiner = TestHost::new("b", LIFETIME);
    let joined = joiner.join(&token).await.expect("it joins");
    assert_eq!(joined.members.len(), 2);

    let leftovers: Vec<_> = std::fs::read_dir(joiner.pki_dir())
        .expect("a directory")
        .map(|entry| {
            entry
                .expect("an entry")
                .file_name()
                .into_string()
                .expect("a name")
        })
        .filter(|name| name.starts_with("joining"))
        .collect();
    assert!(leftovers.is_empty(), "{leftovers:?}");

    joiner.start().await;
    let handle = joiner.handle().clone();
    until("it is promoted automatically", || {
        handle.members().iter().filter(|m| !m.is_learner).count() == 2
    })
    .await;
    joiner.put("after").await.expect("served by the new member");

    // It has received the cluster key and can sign.
    until("it has the CA state", || {
        handle.ca().state().is_initialized()
    })
    .await;
    joiner.token(TokenRole::Voter, 0).await;
}

#[tokio::test]
async fn invalid_tokens_get_distinct_errors() {
    let seed = TestHost::bootstrap("a", LIFETIME).await;
    let other_cluster = TestHost::bootstrap("x", LIFETIME).await;
    let mut texts = BTreeSet::new();
    let mut assert_distinct =
        |error: JoinError| assert!(texts.insert(error.to_string()), "{error}");
    let joining = |name: &'static str| TestHost::new(name, LIFETIME);

    let good = seed.token(TokenRole::Voter, 0).await;
    let text = good.to_text();
    let typo = text.replacen("kv1.", "kv1.0", 1);
    JoinToken::parse(&typo).expect_err("a typo is detected offline");

    let revoked = seed.token(TokenRole::Voter, 0).await;
    let revoke = CaChange::RevokeToken(revoked.id.clone());
    let revoke = seed.handle().ca().change("test", revoke).await;
    revoke.expect("revoked");

    let error = joining("b").join(&revoked).await.expect_err("revoked");
    assert!(
        matches!(error, JoinError::Rejected(JoinErrorCode::TokenUnknown, _)),
        "{error:?}"
    );

    assert_distinct(error);

    let client = seed.token(TokenRole::Client, 0).await;
    let error = joining("b").join(&client).await.expect_err("a client's");
    assert!(
        matches!(error, JoinError::Rejected(JoinErrorCode::TokenRole, _)),
        "{error:?}"
    );

    assert_distinct(error);

    // Addresses of this cluster with the pin of another.
    let pin = good.pin;
    let address = format!("127.0.0.1:{}", other_cluster.port);
    let misled = JoinToken::generate(pin, &[address]).expect("a token");
    let error = joining("b")
        .join(&misled)
        .await
        .expect_err("another cluster");
    assert!(matches!(error, JoinError::OtherCluster { .. }), "{error:?}");

    assert_distinct(error);

    joining("b").join(&good).await.expect("the first one");
    let error = joining("c").join(&good).await.expect_err("the second one");
    assert!(
        matches!(error, JoinError::Rejected(JoinErrorCode::TokenUsed, _)),
        "{error:?}"
    );

    assert_distinct(error);

    // A token that expires immediately would be rejected.
    let short = seed.token(TokenRole::Voter, 5).await;
    let ca_state = seed.handle().ca().state();
    let id = short.id.clone();
    let expires = ca_state.tokens.get(&id).expect("kept").expires_unix_s;
    until("the token has expired", || {
        Timestamp::now() >= Timestamp::from_unix_s(expires)
    })
    .await;

    let error = joining("c").join(&short).await.expect_err("late");
    assert!(
        matches!(error, JoinError::Rejected(JoinErrorCode::TokenExpired, _)),
        "{error:?}"
    );
    assert_distinct(error);
}

fn audit_events(seed: &TestHost, operation: &str) -> Vec<AuditEvent> {
    let console = seed.handle().console();
    let events = console
        .events(u64::MAX)
        .filter(|event| event.operation == operation);
    events.cloned().collect()
}

/// If a stolen token is used first, the intended user gets an error and the audit log shows both uses.
#[tokio::test]
async fn audits_join_and_token_reuse_once() {
    let seed = TestHost::bootstrap("a", LIFETIME).await;
    let token = seed.token(TokenRole::Voter, 0).await;
    let first = TestHost::new("b", LIFETIME)
        .join(&token)
        .await
        .expect("it joins");

    for _ in 0..3 {
        let error = TestHost::new("c", LIFETIME)
            .join(&token)
            .await
            .expect_err("the second one");
        assert!(
            matches!(error, JoinError::Rejected(JoinErrorCode::TokenUsed, _)),
            "{error:?}"
        );
    }

    let used = "join token reused";
    until("the event is recorded", || {
        !audit_events(&seed, used).is_empty()
    })
    .await;
    let actor = format!("token {}", token.id);
    let joined = audit_events(&seed, "member joined");
    let [joined] = &joined[..] else {
        panic!("{joined:?}");
    };

    assert_eq!((&*joined.actor, &*joined.result), (&*actor, "ok"));
    assert_eq!(joined.from, "127.0.0.1");
    let id = first.member_id.to_string();
    assert!(joined.detail.contains(&id), "{joined:?}");

    let stolen = audit_events(&seed, used);
    let [stolen] = &stolen[..] else {
        panic!("{stolen:?}");
    };

    assert_eq!((&*stolen.actor, &*stolen.result), (&*actor, "rejected"));
    assert!(stolen.detail.contains(&id), "{stolen:?}");
    let text = format!(
        "{:?}",
        seed.handle().console().events(u64::MAX).collect::<Vec<_>>()
    );
    assert!(
        !text.contains(&*token.to_text()),
        "the audit log contains the secret"
    );
}

/// Opens a connection for a join request.
async fn connect(token: &JoinToken, port: u16) -> TlsStream<TcpStream> {
    let socket = TcpStream::connect((Ipv4Addr::LOCALHOST, port))
        .await
        .expect("reached");
    let config = token.pin.client_config().expect("a configuration");
    let name = ServerName::from(std::net::IpAddr::from(Ipv4Addr::LOCALHOST));
    let stream = TlsConnector::from(Arc::new(config))
        .connect(name, socket)
        .await;
    stream.expect("the pinned cluster")
}

fn request(token: &JoinToken, csr_der: &[u8], url: String) -> JoinRequest {
    JoinRequest {
        token_id: token.id.clone(),
        csr_der: csr_der.to_vec().into(),
        secret: token.secret.to_vec().into(),
        role: TokenRole::Voter.into(),
        name: "raw".into(),
        peer_urls: vec![url],
        ..JoinRequest::default()
    }
}

async fn exchange(stream: TlsStream<TcpStream>, request: &JoinRequest) -> JoinResult {
    let response = send_join_request(stream, request.clone()).await;
    response.expect("a response").result.expect("not empty")
}

fn reason(result: JoinResult) -> JoinErrorCode {
    match result {
        JoinResult::Rejected(failure) => failure.reason(),
        JoinResult::Accepted(_) => panic!("unexpectedly accepted"),
    }
}

fn fresh_csr() -> Vec<u8> {
    let key = KeyPair::generate().expect("a key");
    csr::create(&key).expect("a request")
}

#[tokio::test]
async fn wrong_secret_does_not_consume_token() {
    let seed = TestHost::bootstrap("a", LIFETIME).await;
    let token = seed.token(TokenRole::Voter, 0).await;
    let good = request(&token, &fresh_csr(), "https://127.0.0.1:9".into());
    let mut changed = token.secret.to_vec();
    changed[0] ^= 1;

    for secret in [Vec::new(), token.secret[..15].to_vec(), changed] {
        let guess = JoinRequest {
            secret: secret.into(),
            ..good.clone()
        };
        let stream = connect(&token, seed.port).await;
        assert_eq!(
            reason(exchange(stream, &guess).await),
            JoinErrorCode::Secret
        );
    }

    let untouched = seed.handle().ca().state();
    let kept = untouched.tokens.get(&token.id).expect("kept");
    assert!(kept.key_sha256.is_empty(), "the token is still unused");
}

#[tokio::test]
async fn retry_with_same_key_is_idempotent() {
    let seed = TestHost::bootstrap("a", LIFETIME).await;
    let token = seed.token(TokenRole::Voter, 0).await;
    let csr_der = fresh_csr();
    let mut ids = BTreeSet::new();
    let mut certificates = BTreeSet::new();

    for _ in 0..3 {
        let stream = connect(&token, seed.port).await;
        let url = "https://127.0.0.1:9".into();
        match exchange(stream, &request(&token, &csr_der, url)).await {
            JoinResult::Accepted(accepted) => {
                ids.insert(accepted.member_id);
                certificates.insert(accepted.chain_der[0].clone());
            }
            JoinResult::Rejected(failure) => panic!("{}", failure.text),
        }
    }

    assert_eq!(ids.len(), 1, "one member");
    assert_eq!(certificates.len(), 3);
    assert_eq!(seed.handle().members().len(), 2);

    let stream = connect(&token, seed.port).await;
    let other = request(&token, &fresh_csr(), "https://127.0.0.1:8".into());
    assert_eq!(
        reason(exchange(stream, &other).await),
        JoinErrorCode::TokenUsed
    );
    assert_eq!(seed.handle().members().len(), 2);
}

#[tokio::test]
async fn used_token_cannot_bypass_revocation() {
    let seed = TestHost::bootstrap("a", LIFETIME).await;
    let token = seed.token(TokenRole::Client, 0).await;
    let request_with_role = JoinRequest {
        role: TokenRole::Client.into(),
        name: String::new(),
        ..request(&token, &fresh_csr(), String::new())
    };
    let JoinResult::Accepted(accepted) =
        exchange(connect(&token, seed.port).await, &request_with_role).await
    else {
        panic!("the token is new");
    };

    let serial = Serial::from_certificate(&accepted.chain_der[0][..].into());
    let serial = Subject::Serial(serial.expect("a certificate").as_bytes().to_vec().into());
    let revoked = seed.handle().ca().change("test", CaChange::Revoke(serial));
    revoked.await.expect("revoked");
    let again = exchange(connect(&token, seed.port).await, &request_with_role).await;
    assert_eq!(reason(again), JoinErrorCode::TokenUnknown);
}

#[tokio::test]
async fn rejects_token_with_duplicate_member_name() {
    let seed = TestHost::bootstrap("a", LIFETIME).await;
    let named = CaChange::CreateToken(TokenCreateRequest {
        role: TokenRole::Voter.into(),
        name: "a".into(),
        ..TokenCreateRequest::default()
    });
    let created = seed.handle().ca().change("test", named).await;
    let token = JoinToken::parse(&created.expect("allowed").expect("a token").token);
    let joined = TestHost::new("b", LIFETIME)
        .join(&token.expect("well formed"))
        .await;
    let failure = joined.expect_err("the name is taken").to_string();
    assert!(failure.contains("a token with another --name"), "{failure}");
}

#[tokio::test]
#[ignore = "slow tier: long"]
async fn concurrent_redemptions_admit_one_host() {
    let hosts = three_member_cluster(LIFETIME).await;
    for round in 0..5 {
        let token = hosts[0].token(TokenRole::Learner, 0).await;
        let one = fresh_csr();
        let other = fresh_csr();
        let attempt = async |csr_der: &[u8], host: &TestHost, url: u16| {
            // Members count for a membership change only after some seconds of connection.
            loop {
                let stream = connect(&token, host.port).await;
                let url = format!("https://127.0.0.1:{url}");
                let result = exchange(stream, &request(&token, csr_der, url)).await;
                match result {
                    JoinResult::Rejected(r) if r.reason() == JoinErrorCode::Unavailable => {}
                    result => return result,
                }
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        };

        let (a, b) = tokio::join!(attempt(&one, &hosts[0], 7), attempt(&other, &hosts[1], 8));
        let accepted = [&a, &b]
            .into_iter()
            .filter(|a| matches!(a, JoinResult::Accepted(_)));
        assert_eq!(accepted.count(), 1, "round {round}: {a:?} {b:?}");

        let lost = if matches!(a, JoinResult::Accepted(_)) {
            b
        } else {
            a
        };
        assert_eq!(reason(lost), JoinErrorCode::TokenUsed);

        // Another member may have accepted it and applies the addition first.
        let handle = hosts[0].handle();
        let mut learner = None;
        until("it was added", || {
            learner = handle.members().into_iter().find(|m| m.is_learner);
            learner.is_some()
        })
        .await;

        let id = learner.expect("it was added").id;
        let anonymous = kvorum_member::AuthInfo::anonymous();
        let removed = hosts[0]
            .handle()
            .cluster()
            .member_remove(&anonymous, kvorum_core::MemberId(id));
        removed.await.expect("removed");
    }
}

#[tokio::test]
async fn closes_connection_on_invalid_request() {
    let seed = TestHost::bootstrap("a", LIFETIME).await;
    let token = seed.token(TokenRole::Voter, 0).await;
    let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".as_slice();
    for bytes in [
        vec![0xff; 30],
        b"GET / HTTP/1.1\r\n\r\n".to_vec(),
        [preface, &[0xff; 30]].concat(),
    ] {
        let mut stream = connect(&token, seed.port).await;
        stream.write_all(&bytes).await.expect("written");
        let mut rest = Vec::new();

        // The connection may end with or without a TLS close.
        let _ = stream.read_to_end(&mut rest).await;

        // Frames of HTTP/2 have their length in 3 bytes, then the kind. Kinds 0 and 1 would be a response.
        let mut frames = &rest[..];
        while let [a, b, c, kind, ..] = frames {
            assert!(*kind > 1, "{rest:?}");
            frames = &frames[9 + u32::from_be_bytes([0, *a, *b, *c]) as usize..];
        }
    }

    // The retry succeeds.
    TestHost::new("b", LIFETIME)
        .join(&token)
        .await
        .expect("it joins");
}
