//! Users whose keys are in the configuration file. The unit tests of `core` cover the orders of edits.

use std::net::{SocketAddr, TcpStream};
use std::process::Command;
use std::sync::Arc;
use std::{fs, io};

use kvorum_pki::{KeyPair, declared_certificate};
use kvorum_tests::access::{Denial, assert_denied, is_served};
use kvorum_tests::cli::{output, succeeded, text};
use kvorum_tests::http::{self, Response};
use kvorum_tests::member::Member;
use kvorum_tests::process::{Process, TestDir, write_private};
use kvorum_tests::tls::{Files, PresentedCertificates, certificates};
use kvorum_tests::until::until;
use rustix::process::Signal;
use rustls::crypto::aws_lc_rs::sign::any_supported_type;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{PrivateKeyDer, ServerName};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, ClientConnection, StreamOwned};
use serde_json::json;

use super::formation::{as_shop, configure, new_host, path, wait_status, wipe};

const CONSOLE: [&str; 3] = [
    "--listen-console-url=http://127.0.0.1:0",
    "--console-allow-plaintext=true",
    "--console-login=required",
];

/// A key from `kvorum admin keygen`, with the section that the command has printed.
struct User {
    dir: std::path::PathBuf,
    name: &'static str,
    section: String,
}

impl User {
    fn generate(host: &Member, name: &'static str, rights: &str) -> Self {
        let dir = host.dir().path().join(name);
        let mut keygen = host.host.kvorum(&["admin", "keygen", name, rights]);
        let section = succeeded(&output(keygen.arg("--out-dir").arg(&dir)));
        Self {
            dir,
            name,
            section: section.expect("the directory is writable"),
        }
    }

    fn files(&self, host: &Member) -> Files {
        Files {
            roots: host.pki("ca.pem"),
            ..Files::in_dir(&self.dir, self.name)
        }
    }

    fn command(&self, host: &Member, args: &[&str]) -> Command {
        let mut command = host.host.kvorum(args);
        command.args(["--endpoints", &host.url()]);
        command.args(self.files(host).flags());
        command
    }

    fn run(&self, host: &Member, args: &[&str]) -> Result<String, String> {
        succeeded(&output(&mut self.command(host, args)))
    }

    fn is_accepted(&self, host: &Member) -> bool {
        self.files(host).is_accepted(host.address(), "/metrics")
    }

    #[track_caller]
    fn wait_accepted(&self, host: &Member, expected: bool) {
        until(|| {
            (self.is_accepted(host) == expected)
                .then_some(())
                .ok_or(self.name)
        });
    }

    /// Returns the code of a new login link.
    fn login_code(&self, host: &Member) -> String {
        let link = self.run(host, &["admin", "login-link"]);
        let link = link.expect("it is for the key's own user");
        let code = link.split(['#', '\n']).nth(1);
        code.expect("a URL with a code").to_owned()
    }

    /// Signs in to the console, and returns the session's header.
    fn sign_in(&self, host: &Member) -> String {
        let response = redeem(host, &self.login_code(host));
        assert_eq!(
            response.body["signed_in"]["user"], self.name,
            "{}",
            response.text
        );
        format!("Cookie: {}", response.cookie().expect("a session"))
    }
}

fn browse(host: &Member, request: &str, header: &str, body: &str) -> Response {
    let url = host.console_url();
    let address: SocketAddr = url
        .trim_start_matches("http://")
        .parse()
        .expect("an address");
    let [name, origin] = [format!("Host: {address}"), format!("Origin: {url}")];
    let headers = [
        &*name,
        &origin,
        "X-Kvorum: 1",
        "Content-Type: application/json",
        header,
    ];

    let stream = TcpStream::connect(address).expect("the console listens");
    http::request(stream, request, &headers, body).expect("the console responds")
}

fn redeem(host: &Member, code: &str) -> Response {
    let body = json!({ "code": code }).to_string();
    browse(host, "POST /admin/v1/setup", "Accept: */*", &body)
}

/// Returns a host that is a cluster by itself, and is not running.
fn single_host(dir: &TestDir) -> Member {
    let host = Member::with_ca(dir, "single").flags(CONSOLE);
    let config = format!("--config={}", path(&host, "kvorum.toml").display());
    host.flag(config)
}

fn sections(users: &[&User]) -> String {
    users.iter().map(|user| &*user.section).collect()
}

pub(super) fn write_file(host: &Member, content: &str) {
    let new = path(host, "kvorum.toml.new");
    write_private(&new, content.as_bytes());
    fs::rename(new, path(host, "kvorum.toml")).expect("the directory is writable");
}

fn reload(host: &Member) {
    host.process().signal(Signal::HUP);
}

/// Presents the certificate of `files`, and signs the handshake with the key of `signer`.
fn request_with_key(host: &Member, files: &Files, signer: &Files) -> io::Result<Response> {
    let key = PrivateKeyDer::from_pem_file(&signer.key).expect("a key");
    let key = any_supported_type(&key).expect("a P-256 key");
    let certified = CertifiedKey::new(certificates(&files.cert), key);

    let mut config = ClientConfig::clone(&files.load_config(&PresentedCertificates::default()));
    config.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(certified));
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    let name = ServerName::from(host.address().ip());
    let tls = ClientConnection::new(Arc::new(config), name).expect("a valid configuration");

    let socket = TcpStream::connect(host.address()).expect("the member listens");
    http::request(StreamOwned::new(tls, socket), "GET /version", &[], "")?.ok()
}

#[test]
#[ignore = "slow tier: long"]
fn one_key_works_at_two_sites_until_its_section_is_deleted() {
    let dir = TestDir::new("declared-users");
    let mut hosts = ["a", "b", "c"].map(|name| new_host(&dir, name).flags(CONSOLE));
    let mut other_site = single_host(&dir);
    let carol = User::generate(&other_site, "carol", "--access=administrator");
    let deploy = User::generate(&other_site, "deploy", "--prefix=/config/");
    let monitor = User::generate(&other_site, "prometheus", "--access=observer");

    let without_carol = sections(&[&deploy, &monitor]);
    let all = format!("{}{without_carol}", carol.section);
    for host in &hosts {
        configure(host, &hosts, "/shop/", &all);
    }
    write_file(&other_site, &all);
    hosts.iter_mut().for_each(Member::spawn);
    other_site.start();
    wait_status(&hosts[0], &["3 of 3 voters online"]);

    for site in [&hosts[1], &other_site] {
        until(|| carol.run(site, &["config", "set", "log-level=info"]));
        until(|| deploy.run(site, &["put", "/config/price", "7"]));
        assert_denied(Denial::Permission, || {
            deploy.run(site, &["put", "/other", ""])
        });
        assert!(monitor.is_accepted(site));
    }

    // Only the key counts.
    let (own, other) = (carol.files(&hosts[1]), deploy.files(&hosts[1]));
    request_with_key(&hosts[1], &own, &own).expect("it has the key");
    assert_denied(Denial::Signature, || {
        request_with_key(&hosts[1], &own, &other)
    });
    let key = KeyPair::from_pem(&fs::read(&other.key).expect("exists")).expect("is valid");
    let renamed = declared_certificate(&key, "carol").expect("signs");
    fs::write(&other.cert, renamed).expect("writes");
    let denied = deploy
        .run(&hosts[1], &["cert", "list"])
        .expect_err("it is no administrator");
    assert!(denied.contains("\"deploy\""), "{denied}");

    let session = carol.sign_in(&hosts[1]);
    let unused_code = carol.login_code(&hosts[1]);
    let use_session = |host| browse(host, "GET /admin/v1/overview", &session, "").ok();
    use_session(&hosts[1]).expect("the session is valid");
    let watch = carol.command(&hosts[1], &["watch", "/config/price", "--rev=1"]);
    let mut watch = Process::spawn(watch, "watch");
    watch.wait_log(|line| line.contains("/config/price"));

    // Only another member's file changes.
    configure(&hosts[0], &hosts, "/shop/", &without_carol);
    reload(&hosts[0]);
    assert!(!watch.wait_exit().success());
    for host in &hosts {
        carol.wait_accepted(host, false);
    }
    assert_denied(Denial::Session, || use_session(&hosts[1]));
    assert!(carol.is_accepted(&other_site) && deploy.is_accepted(&hosts[1]));
    wait_status(
        &hosts[1],
        &["[users.carol] is not in effect, and is missing on a."],
    );

    // The spare has reported its file once its application has a certificate.
    wipe(&mut hosts[2]);
    fs::remove_dir_all(path(&hosts[2], "shop")).expect("exists");
    hosts[2].spawn();
    until(|| as_shop(&hosts[2], &["get", "/shop/"]));
    assert!(hosts.iter().all(|host| !carol.is_accepted(host)));
    assert!(monitor.is_accepted(&hosts[2]));

    // The member recognizes the edit across a restart. Sessions and links stay ended.
    hosts[0].stop();
    configure(&hosts[0], &hosts, "/shop/", &all);
    hosts[0].spawn();
    carol.wait_accepted(&hosts[1], true);
    assert_eq!(
        browse(&hosts[1], "GET /admin/v1/overview", &session, "").status,
        401
    );
    assert_eq!(
        redeem(&hosts[1], &unused_code).body["code"],
        "invalid_setup_link"
    );
}

#[test]
fn observer_reads_the_state_and_no_key() {
    let dir = TestDir::new("observer");
    let mut host = single_host(&dir);
    let olga = User::generate(&host, "olga", "--access=observer");
    write_file(&host, &olga.section);
    host.start();
    olga.wait_accepted(&host, true);
    host.run_ok(&["put", "/hidden/name", "value"]);
    host.run_ok(&["keys", "delete-prefix", "/hidden/", "--yes"]);

    host.run_ok(&["user", "add", "ordinary", "--no-password"]);
    host.run_ok(&["user", "grant-role", "ordinary", "kvorum:observer"]);
    let ordinary = host.issue(&dir.path().join("ordinary"), "ordinary", &[]);
    let session = olga.sign_in(&host);

    let statuses = |route: &str| {
        let request = format!("GET /admin/v1/{route}");
        let on_client_port = |files: &Files| {
            let response = files.request(host.address(), &request, &[], "");
            response.expect("the key is accepted").status
        };
        let in_console = browse(&host, &request, &session, "").status;
        [
            on_client_port(&olga.files(&host)),
            on_client_port(&ordinary),
            in_console,
        ]
    };
    for route in ["status", "members", "backups/overview"] {
        assert_eq!(statuses(route), [200; 3], "{route}");
    }
    for route in ["keys", "users", "ca", "config", "logs"] {
        assert_eq!(statuses(route), [403; 3], "{route}");
    }

    let events = olga.run(&host, &["events", "--json"]).expect("it may");
    assert!(
        events.contains("prefix deleted") && !events.contains("hidden"),
        "{events}"
    );
    for line in [
        "get /hidden/name",
        "put /a b",
        "lease grant 60",
        "compaction 1",
        "config set log-level=debug",
        "admin login-link --user root",
        "admin reset",
    ] {
        let args: Vec<_> = line.split(' ').collect();
        assert_denied(Denial::Permission, || olga.run(&host, &args));
    }
}

#[test]
fn only_the_file_and_a_revocation_change_a_declared_user() {
    let dir = TestDir::new("declared-user-rules");
    let mut host = single_host(&dir);
    let carol = User::generate(&host, "carol", "--access=administrator");
    let bob = User::generate(&host, "bob", "--access=administrator");
    let again = User::generate(&host, "carol", "--access=administrator");
    assert_eq!(again.section, carol.section, "the key is kept");

    write_file(&host, &carol.section);
    host.start();
    carol.wait_accepted(&host, true);
    for line in [
        "user delete carol",
        "user revoke-role carol root",
        "role grant-permission declared:carol read /a",
        "admin add carol --remote",
    ] {
        let args: Vec<_> = line.split(' ').collect();
        let error = succeeded(&host.run_cli(&args)).expect_err(line);
        assert!(error.contains("[users] section"), "{line}: {error}");
    }

    write_file(
        &host,
        "[users.bob]\naccess = 'observer'\npublic-key = 'sha256:00'\n",
    );
    reload(&host);
    host.wait_log(|line| line.contains("line 3): invalid public-key"));
    assert!(carol.is_accepted(&host));

    // Both sections arrive in one report, so bob's is applied once carol is an observer.
    host.run_ok(&["user", "add", "bob", "--no-password"]);
    let demoted = carol.section.replace("administrator", "observer");
    write_file(&host, &format!("{demoted}{}", bob.section));
    reload(&host);
    until(|| {
        let is_administrator =
            is_served(Denial::Permission, || carol.run(&host, &["cert", "list"]));
        (!is_administrator)
            .then_some(())
            .ok_or("is an administrator")
    });
    assert!(!bob.is_accepted(&host));
    host.run_ok(&["user", "delete", "bob"]);
    bob.wait_accepted(&host, true);

    carol.login_code(&host);
    bob.run(&host, &["cert", "revoke", "--user", "carol"])
        .expect("it is listed");
    host.run_ok(&["cert", "unrevoke", "--user", "carol"]);
    assert!(!carol.is_accepted(&host));
    assert!(!text(&host.run_cli(&["user", "list"])).contains("carol"));
    let access = host.run_ok(&["access"]);
    assert!(!access.contains("carol"), "{access}");
}

#[test]
#[ignore = "slow tier: long"]
fn sections_wait_for_feature_level_4() {
    let dir = TestDir::new("declared-user-level");
    let mut host = single_host(&dir).flag("--max-feature-level=3");
    let carol = User::generate(&host, "carol", "--access=administrator");
    write_file(&host, &carol.section);
    host.start();

    wait_status(&host, &["User not set up", "feature level 4"]);
    assert!(!carol.is_accepted(&host));
}
