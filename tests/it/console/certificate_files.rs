//! Console with an `https://` URL and a certificate from files.

use kvorum_tests::process::{Server, ServerOptions, TestDir};
use serde_json::json;

use super::https::{Files, Https};
use super::{PASSWORD, invitation};

/// A member whose console shows these files.
pub(super) fn options(dir: &TestDir, files: &Files) -> ServerOptions {
    let mut options = ServerOptions::new(dir)
        .flag("--console-login=required")
        .flag(format!("--cert-file={}", files.cert.display()))
        .flag(format!("--key-file={}", files.key.display()));
    options.console_url = "https://127.0.0.1:0".to_owned();
    options
}

/// Returns the address of a member's console.
pub(super) fn address(server: &Server) -> String {
    let url = server.ready["console_url"].as_str().expect("has a console");
    url.strip_prefix("https://").expect("by TLS").to_owned()
}

#[test]
fn a_browser_signs_in_by_tls_and_only_under_the_names_of_the_certificate() {
    let dir = TestDir::new("console-tls");
    let files = Files::new(
        &dir,
        "own",
        &["localhost", "node1.example", "*.wild.example"],
    );
    let server = options(&dir, &files).start();
    let https = Https::new(&address(&server), &files.ca, None);
    let setup = json!({"code": invitation(&server), "password": PASSWORD});
    let setup = setup.to_string();
    let made = https.send(("POST", "/admin/v1/setup"), "node1.example", "", &setup);
    let made = made.expect("answers");
    assert_eq!(made.status, 200, "{}", made.body);

    let cookie = made.cookie().expect("a session").to_owned();
    assert!(cookie.starts_with("__Host-kvorum="), "{cookie}");
    let set = made
        .head
        .lines()
        .find(|line| line.starts_with("Set-Cookie: "));
    let set = set.expect("a session");
    assert!(
        set.ends_with("; Path=/; Secure; HttpOnly; SameSite=Strict"),
        "{set}"
    );

    for (host, status) in [
        ("node1.example", 200),
        ("localhost", 200),
        ("any.wild.example", 200),
    ] {
        let read = https.send(("GET", "/admin/v1/overview"), host, &cookie, "");
        let read = read.expect("answers");
        assert_eq!(read.status, status, "{host}: {}", read.body);
        // Nobody outside knows this authority: a browser that was told to insist on it would keep people out.
        assert!(
            !read.head.contains("Strict-Transport-Security"),
            "{}",
            read.head
        );
    }

    // Rebinding: the connection is fine, the name is another.
    let port = https.address.rsplit(':').next().expect("a port");
    for host in ["evil.example", "deep.any.wild.example", "10.0.0.1", "[::2]"] {
        let mut stream = https.connect("localhost").expect("is open");
        let request = format!(
            "GET /admin/v1/overview HTTP/1.1\r\nhost: {host}:{port}\r\ncookie: {cookie}\r\nconnection: close\r\n\r\n"
        );
        std::io::Write::write_all(&mut stream, request.as_bytes()).expect("is open");
        let mut answer = Vec::new();
        let _ = std::io::Read::read_to_end(&mut stream, &mut answer);
        let answer = String::from_utf8_lossy(&answer);
        assert!(answer.starts_with("HTTP/1.1 421 "), "{host}: {answer}");
    }
}

#[test]
fn plain_text_gets_no_answer_from_a_console_that_speaks_tls() {
    let dir = TestDir::new("console-plain");
    let files = Files::new(&dir, "own", &["localhost"]);
    let server = options(&dir, &files).start();
    let mut socket = std::net::TcpStream::connect(address(&server)).expect("listens");
    let request = b"GET / HTTP/1.1\r\nhost: localhost\r\n\r\n";
    std::io::Write::write_all(&mut socket, request).expect("is open");

    let mut answer = Vec::new();
    let _ = std::io::Read::read_to_end(&mut socket, &mut answer);
    assert!(
        !answer.starts_with(b"HTTP"),
        "{}",
        String::from_utf8_lossy(&answer)
    );
}

#[test]
fn renewed_files_are_used_at_once() {
    let dir = TestDir::new("console-reload");
    let [files, renewed] = ["own", "renewed"].map(|name| Files::new(&dir, name, &["localhost"]));
    let server = options(&dir, &files).start();
    let trusts_renewed = Https::new(&address(&server), &renewed.ca, None);
    assert!(trusts_renewed.connect("localhost").is_err());

    for (new, used) in [(&renewed.cert, &files.cert), (&renewed.key, &files.key)] {
        std::fs::rename(new, used).expect("are in one directory");
    }
    server.wait_log(|line| line.contains("loaded certificate files"));
    trusts_renewed
        .connect("localhost")
        .expect("shows the new certificate");
}
