//! Console with an `https://` URL and a certificate from files.

use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use serde_json::json;

use super::https::{Files, Https};
use super::{PASSWORD, setup_code};

/// Configures a member whose console uses these certificate files.
pub(super) fn member_with_files(dir: &TestDir, files: &Files) -> Member {
    Member::plain(dir)
        .flag("--console-login=required")
        .flag(format!("--cert-file={}", files.cert.display()))
        .flag(format!("--key-file={}", files.key.display()))
        .flag("--listen-console-url=https://127.0.0.1:0")
}

/// Returns the address of a member's console.
pub(super) fn address(server: &Member) -> String {
    let url = server.console_url();
    url.strip_prefix("https://")
        .expect("an HTTPS URL")
        .to_owned()
}

#[test]
fn accepts_only_hosts_in_certificate() {
    let dir = TestDir::new("console-tls");
    let files = Files::new(
        &dir,
        "own",
        &["localhost", "node1.example", "*.wild.example"],
    );
    let server = member_with_files(&dir, &files).started();
    let https = Https::new(&address(&server), &files.ca, None);
    let setup = json!({"code": setup_code(&server), "password": PASSWORD}).to_string();
    let response = https
        .send("POST", "/admin/v1/setup", "node1.example", "", &setup)
        .expect("the server responds");
    assert_eq!(response.status, 200, "{}", response.body);

    let cookie = response.cookie().expect("a session").to_owned();
    assert!(cookie.starts_with("__Host-kvorum-"), "{cookie}");
    let set = response
        .head
        .lines()
        .find(|line| line.starts_with("Set-Cookie: "))
        .expect("a session");
    assert!(
        set.ends_with("; Path=/; Secure; HttpOnly; SameSite=Strict"),
        "{set}"
    );

    for (host, status) in [
        ("node1.example", 200),
        ("localhost", 200),
        ("any.wild.example", 200),
    ] {
        let read = https
            .send("GET", "/admin/v1/overview", host, &cookie, "")
            .expect("the server responds");
        assert_eq!(read.status, status, "{host}: {}", read.body);
        // No HSTS for a private CA: it would lock out browsers that do not trust the CA.
        assert!(
            !read.head.contains("Strict-Transport-Security"),
            "{}",
            read.head
        );
    }

    // DNS rebinding: the TLS handshake succeeds, but the Host header has another name.
    let port = https.address.rsplit(':').next().expect("a port");
    for host in ["evil.example", "deep.any.wild.example", "10.0.0.1", "[::2]"] {
        let mut stream = https.connect("localhost").expect("the connection is open");
        let request = format!(
            "GET /admin/v1/overview HTTP/1.1\r\nhost: {host}:{port}\r\ncookie: {cookie}\r\nconnection: close\r\n\r\n"
        );
        std::io::Write::write_all(&mut stream, request.as_bytes()).expect("the connection is open");
        let mut reply = Vec::new();
        let _ = std::io::Read::read_to_end(&mut stream, &mut reply);
        let reply = String::from_utf8_lossy(&reply);
        assert!(reply.starts_with("HTTP/1.1 421 "), "{host}: {reply}");
    }
}

#[test]
fn tls_console_redirects_plaintext() {
    let dir = TestDir::new("console-plain");
    let files = Files::new(&dir, "own", &["localhost"]);
    let server = member_with_files(&dir, &files).started();
    let host = address(&server);
    let mut browser = super::Browser {
        host: host.clone(),
        cookie: String::new(),
    };

    for path in ["/keys?prefix=app/", "/admin/v1/session"] {
        let response = browser.get(path);
        assert_eq!((response.status, response.text.as_str()), (307, ""));
        let location = format!("Location: https://{host}{path}");
        assert!(
            response.head.lines().any(|line| line == location),
            "{}",
            response.head
        );
    }
    assert_eq!(browser.post("/admin/v1/login", &json!({})).status, 400);
}

#[test]
fn reloads_renewed_certificate() {
    let dir = TestDir::new("console-reload");
    let [files, renewed] = ["own", "renewed"].map(|name| Files::new(&dir, name, &["localhost"]));
    let server = member_with_files(&dir, &files).started();
    let trusts_renewed = Https::new(&address(&server), &renewed.ca, None);
    assert!(trusts_renewed.connect("localhost").is_err());

    for (new, used) in [(&renewed.cert, &files.cert), (&renewed.key, &files.key)] {
        std::fs::rename(new, used).expect("the files are in one directory");
    }
    server.wait_log(|line| line.contains("loaded certificate files"));
    trusts_renewed
        .connect("localhost")
        .expect("the new certificate is served");
}
