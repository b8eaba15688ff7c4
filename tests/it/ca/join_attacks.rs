//! Attacks on the join protocol. Each must fail with a distinct error that does not contain the token's secret.

use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::process::{Output, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::Instant;

use kvorum_peer::send_join_request;
use kvorum_pki::{CertificateSubject, JoinToken, KeyPair, KeyPairChain, Validity, csr};
use kvorum_proto::kvorumpb::join_response::Result as JoinResult;
use kvorum_proto::kvorumpb::{JoinErrorCode, JoinRequest, TokenRole};
use kvorum_tests::cli::text;
use kvorum_tests::member::Member;
use kvorum_tests::process::{TestDir, free_ports};
use kvorum_tests::until::until;
use kvorum_types::Timestamp;
use rustls::pki_types::ServerName;
use rustls::{ServerConnection, StreamOwned};
use tokio_rustls::TlsConnector;

use super::known_ca::{DAY, KnownCa};

/// Behavior of the proxy between the joining host and the member.
#[derive(Clone)]
enum ProxyMode {
    /// Forwards bytes unchanged to this peer address and records them.
    Relay(SocketAddr),
    /// Impersonates the member with the attacker's own CA.
    Impostor(Arc<KeyPairChain>, Arc<KnownCa>),
}

/// A man-in-the-middle proxy at the address in the join tokens.
struct MitmProxy {
    mode: Arc<Mutex<ProxyMode>>,
    /// Bytes that joining hosts sent, per connection.
    captured: Arc<Mutex<Vec<Vec<u8>>>>,
    /// Number of bytes that the impostor could decrypt.
    leaked_bytes: Arc<AtomicUsize>,
    connections: Arc<AtomicUsize>,
}

fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl MitmProxy {
    fn listen(port: u16, mode: ProxyMode) -> Self {
        let proxy = Self {
            mode: Arc::new(Mutex::new(mode)),
            captured: Arc::default(),
            leaked_bytes: Arc::default(),
            connections: Arc::default(),
        };

        let socket = TcpListener::bind(("127.0.0.1", port)).expect("a free port");
        let mode = proxy.mode.clone();
        let captured = proxy.captured.clone();
        let leaked_bytes = proxy.leaked_bytes.clone();
        let connections = proxy.connections.clone();
        thread::spawn(move || {
            for joiner in socket.incoming().flatten() {
                connections.fetch_add(1, Ordering::SeqCst);
                let mode = lock(&mode).clone();
                let captured = captured.clone();
                let leaked_bytes = leaked_bytes.clone();
                thread::spawn(move || match mode {
                    ProxyMode::Relay(to) => relay(&joiner, to, &captured),
                    ProxyMode::Impostor(bundle, known) => {
                        impostor(joiner, &bundle, &known, &leaked_bytes)
                    }
                });
            }
        });
        proxy
    }

    fn set_mode(&self, mode: ProxyMode) {
        *lock(&self.mode) = mode;
    }
}

fn relay(joiner: &TcpStream, to: SocketAddr, captured: &Mutex<Vec<Vec<u8>>>) {
    let Ok(member) = TcpStream::connect(to) else {
        return;
    };
    let (Ok(mut up), Ok(mut down)) = (joiner.try_clone(), member.try_clone()) else {
        return;
    };

    let downstream = thread::spawn({
        let (Ok(mut joiner), Ok(mut member)) = (joiner.try_clone(), member.try_clone()) else {
            return;
        };
        move || {
            let _ended = std::io::copy(&mut member, &mut joiner);
            let _closed = joiner.shutdown(Shutdown::Write);
        }
    });

    let mut sent = Vec::new();
    let mut chunk = [0; 4096];
    while let Ok(count @ 1..) = up.read(&mut chunk) {
        sent.extend_from_slice(&chunk[..count]);
        if down.write_all(&chunk[..count]).is_err() {
            break;
        }
    }

    let _closed = down.shutdown(Shutdown::Write);
    lock(captured).push(sent);
    let _ended = downstream.join();
}

/// Completes the handshake like a member and counts the bytes that the client sends.
fn impostor(joiner: TcpStream, bundle: &KeyPairChain, known: &KnownCa, leaked_bytes: &AtomicUsize) {
    let connection = ServerConnection::new(known.join_server(bundle)).expect("TLS");
    let mut stream = StreamOwned::new(connection, joiner);
    let mut chunk = [0; 4096];
    while let Ok(count @ 1..) = stream.read(&mut chunk) {
        leaked_bytes.fetch_add(count, Ordering::SeqCst);
    }
}

/// A single member that advertises the proxy's address to joining hosts.
struct JoinAttackSetup {
    dir: TestDir,
    member: Member,
    peer: SocketAddr,
    proxy: MitmProxy,
}

impl JoinAttackSetup {
    fn new(name: &str) -> Self {
        let dir = TestDir::new(name);
        let [port] = free_ports();
        let mut member = Member::with_ca(&dir, "a").flag(format!(
            "--initial-advertise-peer-urls=https://127.0.0.1:{port}"
        ));

        let peer = member.peer_address();
        let proxy = MitmProxy::listen(port, ProxyMode::Relay(peer));
        member.start();

        // From here on, a join succeeds without retries.
        member.wait_for_ca();
        Self {
            member,
            dir,
            peer,
            proxy,
        }
    }

    fn token(&self, args: &[&str]) -> String {
        let line = self.member.run_ok(&[&["token", "create"], args].concat());
        let token = line.split_whitespace().last().expect("a token");
        token.to_owned()
    }

    /// Returns the flags of a new host with an empty data directory.
    fn host(&self, name: &str) -> Member {
        Member::with_ca(&self.dir, name)
    }

    fn members(&self) -> usize {
        let list = self.member.run_ok(&["member", "list"]);
        list.lines().skip(1).count()
    }
}

fn secret_of(token: &str) -> String {
    token.split('.').nth(2).expect("kv1.ID.SECRET.…").to_owned()
}

const IMPOSTOR: &str = "man in the middle";
const OTHER_CLUSTER: &str = "the address of another cluster";

/// Error output by attack.
#[derive(Default)]
struct Rejections(BTreeMap<&'static str, String>);

impl Rejections {
    /// Asserts that a join failed without revealing the secret, and records its output.
    fn record(&mut self, attack: &'static str, token: &str, joined: &Output) {
        let output = text(joined);
        assert_eq!(joined.status.code(), Some(7), "{attack}: {output}");
        assert!(
            !output.contains(&secret_of(token)),
            "{attack} leaks the secret: {output}"
        );
        assert!(
            !output.contains(token),
            "{attack} leaks the token: {output}"
        );
        self.0.insert(attack, output);
    }

    fn assert_distinct_messages(&self, expected: &[(&str, &str)]) {
        for (attack, part) in expected {
            let output = &self.0[attack];
            assert!(
                output.contains(part),
                "{attack}: {part:?} is not in {output}"
            );
        }

        let mut texts: Vec<&String> = self.0.values().collect();
        texts.sort();
        texts.dedup();

        // A pin mismatch looks the same in both cases, so one message names both possible causes.
        assert_eq!(self.0[IMPOSTOR], self.0[OTHER_CLUSTER]);
        assert_eq!(texts.len() + 1, self.0.len(), "{:#?}", self.0);

        for (attack, output) in &self.0 {
            println!("{attack}: {}", output.trim());
        }
    }
}

fn impostor_mode() -> ProxyMode {
    let known = KnownCa::generate();
    let bundle = known.sign(
        &CertificateSubject::JoinServer,
        Validity::from_now(Timestamp::now(), DAY),
    );
    ProxyMode::Impostor(Arc::new(bundle), Arc::new(known))
}

#[test]
#[ignore = "slow tier: long"]
fn token_admits_exactly_one_host() {
    let setup = JoinAttackSetup::new("attacks");
    let mut rejections = Rejections::default();

    // A man in the middle with another CA receives nothing, and the token stays valid.
    let token = setup.token(&[]);
    setup.proxy.set_mode(impostor_mode());
    let joined = setup.host("b").join(&token);
    rejections.record(IMPOSTOR, &token, &joined);
    assert_eq!(
        setup.proxy.leaked_bytes.load(Ordering::SeqCst),
        0,
        "the impostor received data"
    );

    // The address leads to another cluster's member.
    let foreign_member = Member::with_ca(&setup.dir, "x").started();

    setup
        .proxy
        .set_mode(ProxyMode::Relay(foreign_member.peer_address()));

    let joined = setup.host("b").join(&token);
    rejections.record(OTHER_CLUSTER, &token, &joined);
    drop(foreign_member);

    // The join works through a passive relay, but the captured bytes cannot be replayed.
    setup.proxy.set_mode(ProxyMode::Relay(setup.peer));
    lock(&setup.proxy.captured).clear();
    let joined = setup.host("b").join(&token);
    assert!(joined.status.success(), "{}", text(&joined));
    assert_eq!(setup.members(), 2);

    replay(&setup);

    let joined = setup.host("c").join(&token);
    rejections.record("used", &token, &joined);

    let token = expired(&setup);
    rejections.record("expired", &token, &setup.host("c").join(&token));

    let token = setup.token(&[]);
    let id = token.split('.').nth(1).expect("kv1.ID.…");
    setup.member.run_ok(&["token", "revoke", id]);
    rejections.record("revoked", &token, &setup.host("c").join(&token));

    let list = setup.member.run_ok(&["member", "list", "--json"]);
    let list: serde_json::Value = serde_json::from_str(&list).expect("valid JSON");
    let id = list["members"][0]["id"].as_str().expect("a member ID");
    let token = setup.token(&["--role", "rejoin", "--member", id]);
    rejections.record("another purpose", &token, &setup.host("c").join(&token));

    assert_eq!(setup.members(), 2, "an unexpected member joined");
    rejections.assert_distinct_messages(&[
        (IMPOSTOR, "the connection is being intercepted"),
        (OTHER_CLUSTER, "the address now belongs to another cluster"),
        ("used", "used token"),
        ("expired", "expired token"),
        ("revoked", "unknown token"),
        ("another purpose", "wrong role"),
    ]);
    setup.assert_secret_not_logged(&token);
}

impl JoinAttackSetup {
    /// Checks that the member logs the rejected join, but not the token's secret.
    fn assert_secret_not_logged(&self, token: &str) {
        let server = &self.member;
        // The last attempt may not be logged yet.
        server.wait_log(|line| {
            line.contains("rejected a join request") && line.contains("wrong role")
        });
        let log = server.log();
        assert!(!log.contains(&secret_of(token)), "{log}");
    }
}

/// Returns an expired token.
fn expired(setup: &JoinAttackSetup) -> String {
    // A token that expires before it is committed would not be created.
    let token = setup.token(&["--ttl", "5s"]);
    until(|| {
        let list = setup.member.run_ok(&["token", "list"]);
        list.contains(" expired ").then_some(()).ok_or(list)
    });
    token
}

/// Replays the captured connections byte for byte.
fn replay(setup: &JoinAttackSetup) {
    // A connection is recorded when it closes, which may be after the join has completed.
    let captured = until(|| {
        let captured = lock(&setup.proxy.captured).clone();
        let has_request = captured.iter().any(|bytes| bytes.len() > 200);
        has_request
            .then_some(captured)
            .ok_or("no request was captured")
    });

    let before = setup.members();
    for bytes in captured {
        let mut stream = TcpStream::connect(setup.peer).expect("the member listens");
        let _rejected = stream.write_all(&bytes);
        let _closed = stream.shutdown(Shutdown::Write);
        let mut response = Vec::new();
        let _cut = stream.read_to_end(&mut response);
    }

    assert_eq!(setup.members(), before, "a replay added a member");
}

#[test]
fn concurrent_joins_with_one_token_admit_one() {
    let setup = JoinAttackSetup::new("two-machines");
    for round in 0..3 {
        let token = setup.token(&["--role", "learner"]);
        let start = |name: String| {
            let mut command = setup.host(&name).cli_with_settings(&["join", &token]);
            command.stdout(Stdio::piped()).stderr(Stdio::piped());
            command.spawn().expect("starts")
        };
        let both = ["left", "right"]
            .map(|name| start(format!("{name}-{round}")))
            .map(|child| child.wait_with_output().expect("the process exits"));
        let successes = both.iter().filter(|output| output.status.success()).count();
        let message: Vec<String> = both.iter().map(text).collect();
        assert_eq!(successes, 1, "{message:#?}");
        assert!(
            message.iter().any(|message| message.contains("used token")),
            "{message:#?}"
        );
        assert!(
            message
                .iter()
                .all(|message| !message.contains(&secret_of(&token))),
            "{message:#?}"
        );

        // Free the learner slot for the next round.
        let list = setup.member.run_ok(&["member", "list"]);
        let learner = list
            .lines()
            .find(|line| line.trim_end().ends_with("learner"));
        let id = learner
            .and_then(|line| line.split(' ').next())
            .expect("one learner joined");
        setup.member.run_ok(&["member", "remove", id.trim()]);
    }
}

/// A request with the right token ID and a wrong secret is rejected, and the token stays valid.
#[test]
fn wrong_secret_does_not_consume_token() {
    let setup = JoinAttackSetup::new("guessed-secret");
    let text = setup.token(&[]);
    let token = JoinToken::parse(&text).expect("a valid token");
    let key = KeyPair::generate().expect("a key");
    let csr_der = csr::create(&key).expect("a request");
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .expect("a runtime");
    let send_join = |secret: &[u8]| {
        runtime.block_on(async {
            let config = token.pin.client_config();
            let connector = TlsConnector::from(Arc::new(config.expect("TLS")));
            let name = ServerName::from(std::net::Ipv4Addr::UNSPECIFIED);
            let socket = tokio::net::TcpStream::connect(setup.peer)
                .await
                .expect("the member listens");
            let stream = connector.connect(name, socket).await.expect("a handshake");
            let request = JoinRequest {
                token_id: token.id.clone(),
                csr_der: csr_der.clone().into(),
                secret: secret.to_vec().into(),
                role: TokenRole::Voter.into(),
                name: "b".into(),
                peer_urls: vec!["https://127.0.0.1:1".into()],
                ..JoinRequest::default()
            };
            let response = send_join_request(stream, request).await;
            response.expect("a response").result
        })
    };
    let Some(JoinResult::Rejected(rejected)) = send_join(&[7; 16]) else {
        panic!("the wrong secret was accepted");
    };

    assert_eq!(rejected.reason(), JoinErrorCode::Secret, "{rejected:?}");
    assert!(!rejected.text.contains(&secret_of(&text)), "{rejected:?}");
    println!("with a guessed secret: {}", rejected.text);
    assert!(matches!(
        send_join(&token.secret[..]),
        Some(JoinResult::Accepted(_))
    ));
}

#[test]
#[ignore = "slow tier: long"]
fn detects_token_typos_locally() {
    let setup = JoinAttackSetup::new("slips");
    let token = setup.token(&[]);
    let original = JoinToken::parse(&token).expect("a valid token");
    let letters: Vec<char> = (' '..='~').collect();
    let all: Vec<char> = token.chars().collect();
    let mut typos = 0;
    let mut same = 0;
    let mut reasons = std::collections::BTreeSet::new();

    let mut check = |changed: String| {
        if changed == token {
            return;
        }

        typos += 1;
        match JoinToken::parse(&changed) {
            Ok(read) => {
                assert!(read == original, "{changed} is read as another token");
                assert_eq!(changed.replace(' ', ""), token, "only spaces are ignored");
                same += 1;
            }
            Err(error) => {
                let output = error.to_string();
                assert!(!output.contains(&secret_of(&token)), "{output}");
                reasons.insert(output);
            }
        }
    };

    for position in 0..all.len() {
        for letter in &letters {
            let mut changed = all.clone();
            changed[position] = *letter;
            check(changed.iter().collect());
            let mut longer = all.clone();
            longer.insert(position, *letter);
            check(longer.iter().collect());
        }

        let mut shorter = all.clone();
        shorter.remove(position);
        check(shorter.iter().collect());
        if position > 0 {
            let mut swapped = all.clone();
            swapped.swap(position - 1, position);
            check(swapped.iter().collect());
        }
    }

    println!(
        "typos: {typos} tried, {same} only added a space, the others were rejected with: {reasons:#?}"
    );

    // The binary also rejects typos without connecting.
    let before = setup.proxy.connections.load(Ordering::SeqCst);
    for position in (0..all.len()).step_by(7) {
        let mut changed = all.clone();
        changed[position] = if changed[position] == '7' { '8' } else { '7' };
        let changed: String = changed.into_iter().collect();
        let rejected = setup.host("b").join(&changed);
        let output = text(&rejected);
        assert_eq!(rejected.status.code(), Some(7), "{position}: {output}");
        assert!(
            !output.contains(&secret_of(&changed)),
            "{position}: {output}"
        );
    }

    assert_eq!(setup.proxy.connections.load(Ordering::SeqCst), before);
    let started = Instant::now();
    let joined = setup.host("b").join(&token);
    assert!(
        joined.status.success(),
        "after {:?}: {}",
        started.elapsed(),
        text(&joined)
    );
}
