//! Public console certificates through ACME, tested against the pebble CA. Skipped if pebble is not installed.

use std::net::TcpStream;
use std::process::{Child, Command, Stdio};

use kvorum_tests::cli::text;
use kvorum_tests::member::Member;
use kvorum_tests::process::{TestDir, free_ports};
use kvorum_tests::skip::program_or_skip;
use kvorum_tests::until::until;
use rustls::pki_types::CertificateDer;
use serde_json::json;

use super::certificate_files::{address, member_with_files};
use super::https::{Files, Https, certificates, presented_certificate};
use super::{PASSWORD, create_link, setup_code};

const NAME: &str = "console.kvorum.test";

/// The pebble CA and its DNS server. Both are killed on drop.
struct Pebble {
    children: Vec<Child>,
    directory_url: String,
    files: Files,
}

impl Drop for Pebble {
    fn drop(&mut self) {
        for child in &mut self.children {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

fn spawn_quietly(command: &mut Command) -> Child {
    command
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .expect("the tool is installed")
}

fn wait_for_port(port: u16) {
    until(|| TcpStream::connect(("127.0.0.1", port)));
}

impl Pebble {
    /// Starts a CA that validates challenges on this console port.
    fn start(dir: &TestDir, console_port: u16) -> Option<Self> {
        if program_or_skip("pebble").is_none() || program_or_skip("pebble-challtestsrv").is_none() {
            return None;
        }

        let [listen, manage, http, dns, dns_manage] = free_ports();
        let files = Files::new(dir, "pebble", &["localhost", "127.0.0.1"]);
        let config = json!({ "pebble": {
            "listenAddress": format!("127.0.0.1:{listen}"),
            "managementListenAddress": format!("127.0.0.1:{manage}"),
            "certificate": files.cert, "privateKey": files.key,
            "httpPort": http, "tlsPort": console_port,
            "ocspResponderURL": "", "externalAccountBindingRequired": false,
        }});

        let file = dir.path().join("pebble.json");
        std::fs::write(&file, config.to_string()).expect("the test directory is writable");
        let dns = format!("127.0.0.1:{dns}");
        let names = spawn_quietly(Command::new("pebble-challtestsrv").args([
            "-defaultIPv4",
            "127.0.0.1",
            "-defaultIPv6",
            "",
            "-http01",
            "",
            "-https01",
            "",
            "-tlsalpn01",
            "",
            "-dns01",
            &dns,
            "-management",
            &format!("127.0.0.1:{dns_manage}"),
        ]));

        let ca = spawn_quietly(
            Command::new("pebble")
                .arg("-config")
                .arg(&file)
                .args(["-dnsserver", &dns])
                .env("PEBBLE_VA_NOSLEEP", "1")
                .env("PEBBLE_WFE_NONCEREJECT", "0"),
        );
        let pebble = Self {
            children: vec![names, ca],
            directory_url: format!("https://127.0.0.1:{listen}/dir"),
            files,
        };
        wait_for_port(dns_manage);
        wait_for_port(listen);
        Some(pebble)
    }
}

fn public_member(
    dir: &TestDir,
    local: &Files,
    port: u16,
    directory_url: &str,
    ca: &Files,
) -> Member {
    member_with_files(dir, local)
        .flag(format!("--console-acme-names={NAME}"))
        .flag(format!("--console-acme-directory={directory_url}"))
        .flag(format!("--console-acme-ca-file={}", ca.ca.display()))
        .flag("--console-acme-email=ops@kvorum.test")
        .flag(format!("--listen-console-url=https://127.0.0.1:{port}"))
}

fn wait_for_public(address: &str, local: &CertificateDer<'_>) -> CertificateDer<'static> {
    until(|| match presented_certificate(address, NAME) {
        Ok(leaf) if leaf != *local => Ok(leaf),
        _ => Err("no public certificate"),
    })
}

#[test]
#[ignore = "slow tier: long"]
fn serves_public_certificate_for_its_name_only() {
    let dir = TestDir::new("console-acme");
    let [port] = free_ports();
    let Some(pebble) = Pebble::start(&dir, port) else {
        return;
    };

    let local = Files::new(&dir, "own", &["localhost", "127.0.0.1"]);
    let mut server =
        public_member(&dir, &local, port, &pebble.directory_url, &pebble.files).started();
    let local_leaf = certificates(&local.cert).remove(0);
    let console = address(&server);
    let public = wait_for_public(&console, &local_leaf);

    // The public certificate is served only for its own name.
    assert_eq!(
        presented_certificate(&console, "localhost").expect("the server responds"),
        local_leaf
    );
    assert_eq!(
        presented_certificate(&console, NAME).expect("the server responds"),
        public
    );

    let line = server.wait_log(|line| line.contains("obtained public console certificate"));
    assert!(!line.contains("PRIVATE KEY"), "{line}");

    let https = Https::new(&console, &local.ca, None);
    let setup = json!({"code": setup_code(&server), "password": PASSWORD});
    let response = https
        .send(
            "POST",
            "/admin/v1/setup",
            "localhost",
            "",
            &setup.to_string(),
        )
        .expect("the server responds");
    let cookie = response.cookie().expect("a session").to_owned();

    // HSTS is sent only for the public name.
    assert!(
        !response.head.contains("Strict-Transport-Security"),
        "{}",
        response.head
    );

    let status = https
        .send("GET", "/admin/v1/ca", "localhost", &cookie, "")
        .expect("the server responds")
        .body;
    assert_eq!(status["public"]["names"], json!([NAME]), "{status}");
    assert_eq!(status["public"]["failures"], 0, "{status}");
    assert!(status["public"]["not_after_unix_s"].is_i64(), "{status}");

    let response_text = response_for_public_name(&console);
    assert!(
        response_text.contains("strict-transport-security: max-age="),
        "{response_text}"
    );

    // After a restart without the CA, the stored certificate is served.
    server.kill();
    drop(pebble);
    server.start();
    assert_eq!(
        presented_certificate(&address(&server), NAME).expect("the server responds"),
        public
    );

    let report = server
        .cli_with_settings(&["doctor"])
        .output()
        .expect("the command runs");
    let report = String::from_utf8_lossy(&report.stdout);
    let public = report.lines().filter(|l| l.contains("/acme/certificate-"));
    let verdicts: Vec<_> = public.map(|line| line.split(' ').next()).collect();
    assert_eq!(verdicts, [Some("PASS")], "{report}");
}

/// Requests a page under the public name and returns the raw response in lowercase.
fn response_for_public_name(console: &str) -> String {
    use std::io::{Read as _, Write as _};

    let port = console.rsplit(':').next().expect("a port");
    let mut stream = super::https::insecure_client(console)
        .connect(NAME)
        .expect("the server responds");
    let request = format!(
        "GET /admin/v1/session HTTP/1.1\r\nhost: {NAME}:{port}\r\nconnection: close\r\n\r\n"
    );
    stream
        .write_all(request.as_bytes())
        .expect("the connection is open");

    let mut response = Vec::new();
    let _ = stream.read_to_end(&mut response);
    String::from_utf8_lossy(&response).to_ascii_lowercase()
}

#[test]
fn starts_with_unreachable_acme_ca() {
    let dir = TestDir::new("console-no-acme");
    let [port, closed_port] = free_ports();
    let local = Files::new(&dir, "own", &["localhost"]);
    let directory_url = format!("https://127.0.0.1:{closed_port}/dir");
    let server = public_member(&dir, &local, port, &directory_url, &local).started();
    let local_leaf = certificates(&local.cert).remove(0);
    assert_eq!(
        presented_certificate(&address(&server), NAME).expect("the server responds"),
        local_leaf
    );

    let line = server.wait_log(|line| line.contains("failed to order public console certificate"));
    assert!(line.contains(&format!("127.0.0.1:{closed_port}")), "{line}");
    server.wait_log(|line| line.contains("no valid public console certificate"));
    until(|| {
        let status = text(&server.run_cli(&["status"]));
        let is_reported = status.contains("Public certificate not renewed");
        is_reported.then_some(()).ok_or(status)
    });

    let link = create_link(&server, &json!({})).text;
    assert!(link.contains(&format!("\"https://{NAME}/setup#")), "{link}");

    // No HSTS without a public certificate.
    let head = response_for_public_name(&address(&server));
    assert!(head.starts_with("http/1.1 200"), "{head}");
    assert!(!head.contains("strict-transport-security"), "{head}");
}
