//! Administrators who sign in with a client certificate, and the effect of its revocation.

use std::io::{ErrorKind, Read as _, Write as _};
use std::process::Command;
use std::time::Instant;

use kvorum_tests::access::{Denial, assert_denied};
use kvorum_tests::member::Member;
use kvorum_tests::process::{TestDir, kvorum_bin};
use kvorum_tests::until::{WAIT_TIMEOUT, until};
use serde_json::{Value, json};

use super::certificate_files::address;
use super::https::{Https, Stream, certificates, presented_certificate};
use super::{PASSWORD, setup_code};

fn start(dir: &TestDir) -> Member {
    let flags = [
        "--console-login=required",
        "--listen-console-url=https://127.0.0.1:0",
    ];
    Member::with_ca(dir, "one").flags(flags).started()
}

/// Returns a browser, with the admin certificate if `certified`.
fn browser(member: &Member, certified: bool) -> Https {
    let cert = member.pki("admin.crt");
    let key = member.pki("admin.key");
    let identity = certified.then_some((&*cert, &*key));
    Https::new(&address(member), &member.pki("ca.pem"), identity)
}

/// Opens a session's event stream, on a connection that closes when the stream ends.
fn follow(https: &Https, session: &str) -> Stream {
    let mut stream = https
        .connect("localhost")
        .expect("the certificate is accepted");
    let port = https.address.rsplit(':').next().expect("a port");
    let request = format!(
        "GET /admin/v1/overview/stream HTTP/1.1\r\nhost: localhost:{port}\r\ncookie: {session}\r\nconnection: close\r\n\r\n"
    );
    stream
        .write_all(request.as_bytes())
        .expect("the connection is open");

    let mut buffer = [0; 4096];
    let count = stream.read(&mut buffer).expect("the stream starts");
    assert!(buffer[..count].starts_with(b"HTTP/1.1 200"));
    stream
}

/// Waits for the server to close a stream that sends a sample every second.
fn drain(stream: &mut Stream) {
    let started = Instant::now();
    let limit = Some(WAIT_TIMEOUT);
    stream.sock.set_read_timeout(limit).expect("a socket");
    let mut buffer = [0; 4096];
    while started.elapsed() < WAIT_TIMEOUT {
        match stream.read(&mut buffer).map_err(|error| error.kind()) {
            Ok(0) | Err(ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset) => return,
            Ok(_) => {}
            Err(kind) => panic!("the stream was not closed: {kind}"),
        }
    }
    panic!("the stream is still open");
}

fn post(https: &Https, path: &str, cookie: &str, body: &Value) -> super::Response {
    let response = https.send("POST", path, "localhost", cookie, &body.to_string());
    response.expect("the server responds")
}

fn session(response: &super::Response) -> String {
    assert_eq!(response.status, 200, "{}", response.body);
    let cookie = response.cookie().expect("a session");
    cookie.to_owned()
}

/// Returns the console's CA status once it lists the admin certificate.
fn authority(https: &Https, cookie: &str) -> Value {
    until(|| {
        let body = https
            .send("GET", "/admin/v1/ca", "localhost", cookie, "")
            .expect("the server responds")
            .body;
        let rows = body["cluster_ca"]["certificates"]
            .as_array()
            .cloned()
            .unwrap_or_default();
        let kinds = ["member", "admin"];
        let has_both = kinds
            .iter()
            .all(|kind| rows.iter().any(|row| row["kind"] == **kind));
        has_both.then(|| body["cluster_ca"].clone()).ok_or(body)
    })
}

#[test]
fn admin_certificate_logs_in_until_revoked() {
    let dir = TestDir::new("console-certificate");
    let member = start(&dir);
    let plain = browser(&member, false);
    let certified = browser(&member, true);
    let setup = json!({"code": setup_code(&member), "password": PASSWORD});
    let cookie = session(&post(&plain, "/admin/v1/setup", "", &setup));

    // Certificate login requires the admin certificate.
    let rejected = post(&plain, "/admin/v1/login/certificate", "", &json!({}));
    assert_eq!(rejected.status, 401, "{}", rejected.body);

    let body = certified
        .send("GET", "/admin/v1/session", "localhost", "", "")
        .expect("the server responds")
        .body;
    assert_eq!(body["signed_out"]["certificate"], "root", "{body}");

    let root = session(&post(
        &certified,
        "/admin/v1/login/certificate",
        "",
        &json!({}),
    ));
    let reads = |https: &Https| {
        let read = https.send("GET", "/admin/v1/overview", "localhost", &root, "");
        read.map(|read| read.status)
    };
    assert_eq!(reads(&certified).expect("the server responds"), 200);

    // The session is invalid on a connection without the certificate.
    assert_eq!(reads(&plain).expect("the server responds"), 401);

    let mut stream = follow(&certified, &root);

    let ca = authority(&plain, &cookie);
    let rows = ca["certificates"].as_array().expect("rows");
    let admin = rows.iter().find(|row| row["kind"] == "admin");
    let serial = admin.expect("listed")["serial"].clone();
    let started = Instant::now();
    let body = json!({"serial": serial});
    assert_eq!(
        post(&plain, "/admin/v1/ca/revoke", &cookie, &body).status,
        200
    );

    drain(&mut stream);
    println!("the open stream ended after {:?}", started.elapsed());

    // The certificate is rejected on new and resumed connections. Password sessions are unaffected.
    assert_denied(Denial::Certificate, || reads(&certified));
    println!(
        "new connections were rejected after {:?}",
        started.elapsed()
    );
    let read = plain.send("GET", "/admin/v1/overview", "localhost", &cookie, "");
    assert_eq!(read.expect("the server responds").status, 200);

    let revocations = &authority(&plain, &cookie)["revocations"];
    assert_eq!(revocations[0]["target"]["serial"], serial, "{revocations}");
    assert_eq!(revocations[0]["revoked_by"], "root", "{revocations}");

    let events = plain
        .send("GET", "/admin/v1/events", "localhost", &cookie, "")
        .expect("the server responds")
        .body
        .to_string();
    for body in ["certificate revoked", "user signed in", "root"] {
        assert!(events.contains(body), "{body:?} is not in {events}");
    }

    // Unrevoking restores access.
    assert_eq!(
        post(&plain, "/admin/v1/ca/unrevoke", &cookie, &body).status,
        200
    );
    until(|| reads(&certified));
}

fn wait_for_new_root(member: &Member, cookie: &str, ca: &Value) {
    until(|| {
        // Skip verification, because the root changes while polling.
        let browser = super::https::insecure_client(&address(member));
        let now = authority(&browser, cookie);
        if now["rotation"].is_null() && now["roots"] != ca["roots"] {
            return Ok(());
        }

        Err(now)
    });
}

#[test]
fn creates_tokens_and_rotates_root() {
    let dir = TestDir::new("console-authority");
    let member = start(&dir);
    let plain = browser(&member, false);
    let setup = json!({"code": setup_code(&member), "password": PASSWORD});
    let cookie = session(&post(&plain, "/admin/v1/setup", "", &setup));
    let created = post(
        &plain,
        "/admin/v1/ca/tokens",
        &cookie,
        &json!({"role": "voter", "name": "two"}),
    );
    let token = created.body["token"].as_str().expect("a token").to_owned();
    assert!(token.starts_with("kv1."), "{}", created.body);

    let ca = authority(&plain, &cookie);
    assert_eq!(ca["tokens"][0]["id"], created.body["id"]);
    assert!(
        !ca.to_string().contains(&token),
        "the list contains the token"
    );

    let revoke = json!({"id": created.body["id"]});
    let path = "/admin/v1/ca/tokens/revoke";
    assert_eq!(post(&plain, path, &cookie, &revoke).status, 200);

    let again = post(&plain, path, &cookie, &revoke);
    assert_eq!(again.status, 422);
    assert!(
        again.body["message"].to_string().contains("unknown token"),
        "{}",
        again.body
    );

    let before =
        presented_certificate(&address(&member), "localhost").expect("the server responds");
    assert_eq!(before, certificates(&member.pki("console.pem")).remove(0));
    let wrong = post(
        &plain,
        "/admin/v1/ca/rotate",
        &cookie,
        &json!({"confirm": "yes"}),
    );
    assert_eq!(wrong.status, 422, "{}", wrong.body);

    let confirm = json!({"confirm": ca["domain"]});
    assert_eq!(
        post(&plain, "/admin/v1/ca/rotate", &cookie, &confirm).status,
        200
    );

    wait_for_new_root(&member, &cookie, &ca);
    let after = presented_certificate(&address(&member), "localhost").expect("the server responds");
    assert_ne!(
        after, before,
        "the console has a certificate of the new root"
    );

    // A browser that trusts the new root can connect.
    let read = browser(&member, false).send("GET", "/admin/v1/session", "localhost", &cookie, "");
    assert_eq!(read.expect("the server responds").status, 200);
}

/// Tokens from the console work like those from `kvorum token create`.
#[test]
fn console_tokens_enroll_clients() {
    let dir = TestDir::new("console-users");
    let member = start(&dir);
    let plain = browser(&member, false);
    let setup = json!({"code": setup_code(&member), "password": PASSWORD});
    let cookie = session(&post(&plain, "/admin/v1/setup", "", &setup));
    let path = "/admin/v1/ca/tokens";
    for (role, user, kind) in [("client", "app", "client"), ("admin", "eve", "admin")] {
        let nameless = post(&plain, path, &cookie, &json!({"role": role, "name": ""}));
        assert_eq!(nameless.status, 422, "{}", nameless.body);
        let body = nameless.body["message"].to_string();
        assert!(body.contains("must not be empty"), "{body}");

        let created = post(&plain, path, &cookie, &json!({"role": role, "name": user}));
        let token = created.body["token"].as_str().expect("a token");
        let out = dir.path().join(user);
        let joined = Command::new(kvorum_bin())
            .args(["app", "add", user, "--token", token, "--out-dir"])
            .arg(&out)
            .output()
            .expect("the binary starts");
        assert!(joined.status.success(), "{joined:?}");

        let chain = certificates(&out.join(format!("{user}.crt")));
        assert!(!chain.is_empty());
        let ca = authority(&plain, &cookie);
        let listed = ca["certificates"].as_array().expect("a list");
        let row = listed
            .iter()
            .find(|row| row["subject"] == user)
            .unwrap_or_else(|| panic!("{user} is not listed: {ca}"));
        assert_eq!(row["kind"], kind, "{row}");
    }

    let sign_in = |user: &str| {
        let file = |extension| dir.path().join(user).join(format!("{user}.{extension}"));
        let files = (&*file("crt"), &*file("key"));
        let browser = Https::new(&address(&member), &member.pki("ca.pem"), Some(files));
        post(&browser, "/admin/v1/login/certificate", "", &json!({})).status
    };

    // An administrator's certificate comes with its user. An application's does not open the console.
    assert_eq!(sign_in("eve"), 200);
    assert_eq!(sign_in("app"), 401);
}
