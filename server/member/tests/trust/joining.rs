//! Joining by token: accepted and rejected requests.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use kvorum_member::ca::{CaChange, JoinError};
use kvorum_member::peer::send_join_request;
use kvorum_pki::{JoinToken, KeyPair, Serial, csr};
use kvorum_proto::kvorumpb::{
    AuditEvent, JoinErrorCode, JoinRequest, TokenCreateRequest, TokenRole,
    join_response::Result as Answer, revocation::Subject,
};
use rustls_pki_types::ServerName;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::host::{TestMachine, three, until};

const LIFE: Duration = Duration::from_secs(3600);

#[tokio::test]
async fn a_machine_joins_with_one_token_and_votes() {
    let founder = TestMachine::found("a", LIFE).await;
    founder.put("before").await.expect("served");
    let token = founder.token(TokenRole::Voter, 0).await;
    let mut joiner = TestMachine::new("b", LIFE);
    let joined = joiner.join(&token).await.expect("it joins");
    assert_eq!(joined.members.len(), 2);

    let left: Vec<_> = std::fs::read_dir(joiner.pki_dir())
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
    assert!(left.is_empty(), "{left:?}");

    joiner.start().await;
    let handle = joiner.handle().clone();
    until("it is promoted by itself", || {
        handle.members().iter().filter(|m| !m.is_learner).count() == 2
    })
    .await;
    joiner.put("after").await.expect("served by the new member");

    // It has received the seal key and can sign.
    until("it knows the authority", || {
        handle.ca_state().is_initialized()
    })
    .await;
    joiner.token(TokenRole::Voter, 0).await;
}

#[tokio::test]
async fn every_wrong_token_is_refused_in_words_of_its_own() {
    let founder = TestMachine::found("a", LIFE).await;
    let stranger = TestMachine::found("x", LIFE).await;
    let mut texts = BTreeSet::new();
    let mut told = |error: JoinError| assert!(texts.insert(error.to_string()), "{error}");
    let joining = |name: &'static str| TestMachine::new(name, LIFE);

    let good = founder.token(TokenRole::Voter, 0).await;
    let text = good.to_text();
    let typo = text.replacen("kv1.", "kv1.0", 1);
    JoinToken::parse(&typo).expect_err("a typing error is found without asking anybody");

    let revoked = founder.token(TokenRole::Voter, 0).await;
    let revoke = CaChange::RevokeToken(revoked.id.clone());
    let revoke = founder.handle().change_ca("test", revoke).await;
    revoke.expect("revoked");

    let error = joining("b").join(&revoked).await.expect_err("revoked");
    assert!(
        matches!(error, JoinError::Refused(JoinErrorCode::TokenUnknown, _)),
        "{error:?}"
    );

    told(error);

    let client = founder.token(TokenRole::Client, 0).await;
    let error = joining("b").join(&client).await.expect_err("a client's");
    assert!(
        matches!(error, JoinError::Refused(JoinErrorCode::TokenRole, _)),
        "{error:?}"
    );

    told(error);

    // Addresses of this cluster with the pin of another.
    let pin = good.pin;
    let address = format!("127.0.0.1:{}", stranger.port);
    let misled = JoinToken::generate(pin, &[address]).expect("a token");
    let error = joining("b")
        .join(&misled)
        .await
        .expect_err("another cluster");
    assert!(matches!(error, JoinError::OtherCluster { .. }), "{error:?}");

    told(error);

    joining("b").join(&good).await.expect("the first one");
    let error = joining("c").join(&good).await.expect_err("the second one");
    assert!(
        matches!(error, JoinError::Refused(JoinErrorCode::TokenUsed, _)),
        "{error:?}"
    );

    told(error);

    // A token that expires at once would be rejected.
    let short = founder.token(TokenRole::Voter, 5).await;
    let trust = founder.handle().ca_state();
    let id = short.id.clone();
    let expires = trust.tokens.get(&id).expect("kept").expires_unix_s;
    until("its time is up", || crate::host::now() >= expires).await;

    let error = joining("c").join(&short).await.expect_err("late");
    assert!(
        matches!(error, JoinError::Refused(JoinErrorCode::TokenExpired, _)),
        "{error:?}"
    );
    told(error);
}

fn told(founder: &TestMachine, what: &str) -> Vec<AuditEvent> {
    let console = founder.handle().console();
    let events = console.events(u64::MAX).filter(|event| event.what == what);
    events.cloned().collect()
}

/// "Token stolen and used first": the intended user gets an error, and the audit log has both uses.
#[tokio::test]
async fn joins_and_second_uses_of_a_token_are_written_down_once() {
    let founder = TestMachine::found("a", LIFE).await;
    let token = founder.token(TokenRole::Voter, 0).await;
    let first = TestMachine::new("b", LIFE)
        .join(&token)
        .await
        .expect("it joins");

    for _ in 0..3 {
        let error = TestMachine::new("c", LIFE).join(&token).await;
        let error = error.expect_err("the second one");
        assert!(
            matches!(error, JoinError::Refused(JoinErrorCode::TokenUsed, _)),
            "{error:?}"
        );
    }

    let used = "join token used a second time";
    until("it is written down", || !told(&founder, used).is_empty()).await;
    let who = format!("token {}", token.id);
    let joined = told(&founder, "member let in by a token");
    let [joined] = &joined[..] else {
        panic!("{joined:?}");
    };

    assert_eq!((&*joined.who, &*joined.result), (&*who, "ok"));
    assert_eq!(joined.from, "127.0.0.1");
    let id = format!("{:x}", first.member_id.0);
    assert!(joined.detail.contains(&id), "{joined:?}");

    let stolen = told(&founder, used);
    let [stolen] = &stolen[..] else {
        panic!("{stolen:?}");
    };

    assert_eq!((&*stolen.who, &*stolen.result), (&*who, "refused"));
    assert!(stolen.detail.contains(&id), "{stolen:?}");
    let text = format!(
        "{:?}",
        founder
            .handle()
            .console()
            .events(u64::MAX)
            .collect::<Vec<_>>()
    );
    assert!(!text.contains(&*token.to_text()), "a secret is in it");
}

/// Opens a connection for a join request.
async fn knock(token: &JoinToken, port: u16) -> TlsStream<TcpStream> {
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

async fn exchange(stream: TlsStream<TcpStream>, request: &JoinRequest) -> Answer {
    let response = send_join_request(stream, request.clone()).await;
    response.expect("an answer").result.expect("not empty")
}

fn reason(answer: Answer) -> JoinErrorCode {
    match answer {
        Answer::Refused(refused) => refused.reason(),
        Answer::Granted(_) => panic!("it was let in"),
    }
}

fn fresh_csr() -> Vec<u8> {
    let key = KeyPair::generate().expect("a key");
    csr::create(&key).expect("a request")
}

#[tokio::test]
async fn a_wrong_secret_is_refused_and_uses_nothing_up() {
    let founder = TestMachine::found("a", LIFE).await;
    let token = founder.token(TokenRole::Voter, 0).await;
    let good = request(&token, &fresh_csr(), "https://127.0.0.1:9".into());
    let mut changed = token.secret.to_vec();
    changed[0] ^= 1;

    for secret in [Vec::new(), token.secret[..15].to_vec(), changed] {
        let guess = JoinRequest {
            secret: secret.into(),
            ..good.clone()
        };
        let stream = knock(&token, founder.port).await;
        assert_eq!(
            reason(exchange(stream, &guess).await),
            JoinErrorCode::Secret
        );
    }

    let untouched = founder.handle().ca_state();
    let kept = untouched.tokens.get(&token.id).expect("kept");
    assert!(kept.key_sha256.is_empty(), "the token is as good as before");
}

#[tokio::test]
async fn an_answer_that_was_lost_comes_again_for_the_same_request() {
    let founder = TestMachine::found("a", LIFE).await;
    let token = founder.token(TokenRole::Voter, 0).await;
    let csr_der = fresh_csr();
    let mut ids = BTreeSet::new();
    let mut certificates = BTreeSet::new();

    for _ in 0..3 {
        let stream = knock(&token, founder.port).await;
        let url = "https://127.0.0.1:9".into();
        match exchange(stream, &request(&token, &csr_der, url)).await {
            Answer::Granted(granted) => {
                ids.insert(granted.member_id);
                certificates.insert(granted.chain_der[0].clone());
            }
            Answer::Refused(refused) => panic!("{}", refused.text),
        }
    }

    assert_eq!(ids.len(), 1, "one member");
    assert_eq!(certificates.len(), 3);
    assert_eq!(founder.handle().members().len(), 2);

    let stream = knock(&token, founder.port).await;
    let other = request(&token, &fresh_csr(), "https://127.0.0.1:8".into());
    assert_eq!(
        reason(exchange(stream, &other).await),
        JoinErrorCode::TokenUsed
    );
    assert_eq!(founder.handle().members().len(), 2);
}

#[tokio::test]
async fn a_used_token_does_not_undo_a_revocation() {
    let founder = TestMachine::found("a", LIFE).await;
    let token = founder.token(TokenRole::Client, 0).await;
    let asked = JoinRequest {
        role: TokenRole::Client.into(),
        name: String::new(),
        ..request(&token, &fresh_csr(), String::new())
    };
    let Answer::Granted(granted) = exchange(knock(&token, founder.port).await, &asked).await else {
        panic!("the token is new");
    };

    let serial = Serial::from_certificate(&granted.chain_der[0][..].into());
    let serial = Subject::Serial(serial.expect("a certificate").as_bytes().to_vec().into());
    let revoked = founder.handle().change_ca("test", CaChange::Revoke(serial));
    revoked.await.expect("revoked");
    let again = exchange(knock(&token, founder.port).await, &asked).await;
    assert_eq!(reason(again), JoinErrorCode::TokenUnknown);
}

#[tokio::test]
async fn a_token_does_not_give_away_the_name_of_a_member() {
    let founder = TestMachine::found("a", LIFE).await;
    let named = CaChange::CreateToken(TokenCreateRequest {
        role: TokenRole::Voter.into(),
        name: "a".into(),
        ..TokenCreateRequest::default()
    });
    let made = founder.handle().change_ca("test", named).await;
    let token = JoinToken::parse(&made.expect("allowed").expect("a token").token);
    let joined = TestMachine::new("b", LIFE)
        .join(&token.expect("well formed"))
        .await;
    let refused = joined.expect_err("the name is taken").to_string();
    assert!(refused.contains("a token with another --name"), "{refused}");
}

#[tokio::test]
async fn one_token_on_two_members_at_once_lets_one_in() {
    let hosts = three(LIFE).await;
    for round in 0..5 {
        let token = hosts[0].token(TokenRole::Learner, 0).await;
        let one = fresh_csr();
        let other = fresh_csr();
        let play = async |csr_der: &[u8], host: &TestMachine, url: u16| {
            // Members count for a membership change only after some seconds of connection.
            loop {
                let stream = knock(&token, host.port).await;
                let url = format!("https://127.0.0.1:{url}");
                let answer = exchange(stream, &request(&token, csr_der, url)).await;
                match answer {
                    Answer::Refused(r) if r.reason() == JoinErrorCode::Later => {}
                    answer => return answer,
                }
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        };

        let (a, b) = tokio::join!(play(&one, &hosts[0], 7), play(&other, &hosts[1], 8));
        let granted = [&a, &b]
            .into_iter()
            .filter(|a| matches!(a, Answer::Granted(_)));
        assert_eq!(granted.count(), 1, "round {round}: {a:?} {b:?}");

        let lost = if matches!(a, Answer::Granted(_)) {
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
        let nobody = kvorum_member::AuthInfo::anonymous();
        let removed = hosts[0]
            .handle()
            .member_remove(&nobody, kvorum_core::MemberId(id));
        removed.await.expect("removed");
    }
}

#[tokio::test]
async fn what_is_no_request_is_hung_up_on() {
    let founder = TestMachine::found("a", LIFE).await;
    let token = founder.token(TokenRole::Voter, 0).await;
    let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".as_slice();
    for bytes in [
        vec![0xff; 30],
        b"GET / HTTP/1.1\r\n\r\n".to_vec(),
        [preface, &[0xff; 30]].concat(),
    ] {
        let mut stream = knock(&token, founder.port).await;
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
    TestMachine::new("b", LIFE)
        .join(&token)
        .await
        .expect("it joins");
}
