//! The console's HTTP API on running members, with about one module per page.
//!
//! Start with this file: it has the HTTP client and the tests of login, the setup link and password reset.

mod acme;
mod backups;
mod certificate;
mod certificate_files;
mod cluster;
mod generated_client;
mod history;
mod https;
mod incidents;
mod keys;
mod leases;
mod maintenance;
mod prefixes;
mod random_calls;
mod rates;
mod reverse_proxy;
mod schemathesis;
mod settings;
mod traffic;
mod users;
mod watches;

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use kvorum_tests::cli::run_cli;
use kvorum_tests::http::Response;
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use kvorum_tests::until::until;
use serde_json::{Value, json};

const PASSWORD: &str = "vier gelbe Kaehne";
const SETUP_LINK_LOG: &str = "the console has no administrator yet";

/// A minimal HTTP client with a session cookie.
struct Browser {
    host: String,
    cookie: String,
}

impl Browser {
    fn new(server: &Member) -> Self {
        let url = server.console_url();
        let host = url.strip_prefix("http://").expect("a plaintext URL");
        Self {
            host: host.to_owned(),
            cookie: String::new(),
        }
    }

    fn send(&mut self, method: &str, path: &str, body: &str) -> Response {
        let response = self.exchange(method, path, body.as_bytes());
        let response = Response::read(&String::from_utf8(response).expect("the response is UTF-8"));
        if let Some(cookie) = response.cookie() {
            self.cookie = cookie.to_owned();
        }
        response
    }

    /// Sends a request and returns the raw response.
    fn exchange(&self, method: &str, path: &str, body: &[u8]) -> Vec<u8> {
        let mut socket = TcpStream::connect(&self.host).expect("the console listens");
        let host = &self.host;
        let cookie = &self.cookie;
        let length = body.len();
        let request = format!(
            "{method} {path} HTTP/1.1\r\nhost: {host}\r\norigin: http://{host}\r\nx-kvorum: 1\r\n\
             content-type: application/json\r\ncookie: {cookie}\r\nconnection: close\r\n\
             content-length: {length}\r\n\r\n"
        );
        socket
            .write_all(request.as_bytes())
            .expect("the connection is open");
        socket.write_all(body).expect("the connection is open");

        let mut response = Vec::new();
        socket
            .read_to_end(&mut response)
            .expect("the server responds");
        response
    }

    fn post(&mut self, path: &str, body: &Value) -> Response {
        self.send("POST", path, &body.to_string())
    }

    fn get(&mut self, path: &str) -> Response {
        self.send("GET", path, "")
    }

    /// Returns the lines of the audit log's export, newest event first.
    fn audit_log(&mut self) -> Vec<String> {
        let csv = self.get("/admin/v1/audit/export").text;
        let events = csv.lines().skip_while(|line| !line.starts_with("number,"));
        events.skip(1).map(str::to_owned).collect()
    }
}

fn member_with_login(dir: &TestDir) -> Member {
    Member::plain(dir).flag("--console-login=required")
}

/// Returns the code of a new link that sets the password of root.
fn setup_code(server: &Member) -> String {
    until(|| {
        let response = create_link(server, &json!({}));
        response.body["url"]
            .as_str()
            .map(code_of)
            .ok_or(response.text)
    })
}

fn code_of(link: &str) -> String {
    link.split_once("/setup#").expect("a link").1.to_owned()
}

/// Creates a setup link through the admin socket.
fn create_link(member: &Member, request: &Value) -> Response {
    member.admin("POST /admin/v1/setup/links", Some(request))
}

/// Returns `true` if any file below `dir` contains `needle`.
fn is_stored(dir: &Path, needle: &str) -> bool {
    let entries = std::fs::read_dir(dir).expect("can be listed");
    entries
        .map(|entry| entry.expect("an entry").path())
        .any(|path| {
            if path.is_dir() {
                return is_stored(&path, needle);
            }
            let bytes = std::fs::read(&path).unwrap_or_default();
            memchr::memmem::find(&bytes, needle.as_bytes()).is_some()
        })
}

#[test]
fn setup_login_crash_and_reset() {
    let dir = TestDir::new("console-login");
    let mut server = member_with_login(&dir).started();
    let code = setup_code(&server);
    let mut browser = Browser::new(&server);
    assert_eq!(browser.get("/admin/v1/overview").status, 401);

    let setup = json!({"code": code, "password": PASSWORD});
    assert_eq!(browser.post("/admin/v1/setup", &setup).status, 200);
    assert_eq!(browser.get("/admin/v1/overview").status, 200);

    let again = browser.post("/admin/v1/setup", &setup);
    assert_eq!(
        (again.status, again.body["code"].as_str()),
        (410, Some("invalid_setup_link"))
    );

    // The session is a cookie whose key the members store, so it survives a crash.
    server.kill();
    server.start();
    let mut after = Browser::new(&server);
    after.cookie.clone_from(&browser.cookie);
    assert_eq!(after.get("/admin/v1/overview").status, 200);
    assert!(
        !server.log().contains(SETUP_LINK_LOG),
        "there is an administrator"
    );

    let session = after.cookie.split_once('=').expect("a valid pair").1;
    for secret in [PASSWORD, code.as_str(), session] {
        assert!(
            !is_stored(&server.data_dir, secret),
            "a secret is stored on disk"
        );
    }

    // A reset through the local admin socket ends all sessions and creates a new setup link.
    let socket = server.data_dir.join("admin.sock");
    let mode = std::fs::metadata(socket)
        .expect("the path exists")
        .permissions()
        .mode();
    assert_eq!(mode & 0o777, 0o600);

    let earlier = create_link(&server, &json!({}));
    let reset = create_link(&server, &json!({"end_sessions": true}));
    let link = reset.body["url"].as_str().expect("a link");
    assert_eq!(after.get("/admin/v1/overview").status, 401);
    let leaked = json!({"user": "root", "password": PASSWORD});
    assert_eq!(after.post("/admin/v1/login", &leaked).status, 401);

    let earlier = code_of(earlier.body["url"].as_str().expect("a link"));
    let setup = json!({"code": earlier, "password": "zehn graue Anker"});
    let rejected = after.post("/admin/v1/setup", &setup);
    assert!(rejected.text.contains("login-link"), "{}", rejected.text);

    let setup = json!({"code": code_of(link), "password": "neun blaue Segel"});
    assert_eq!(after.post("/admin/v1/setup", &setup).status, 200);
    let login = json!({"user": "root", "password": PASSWORD});
    assert_eq!(
        Browser::new(&server).post("/admin/v1/login", &login).status,
        401
    );

    let audit = after.audit_log().join("\n");
    assert!(audit.contains("all sessions ended"), "{audit}");
}

/// Uses etcd's API to add a user with read-write access to `app/`.
fn add_bob(server: &Member) {
    let mut gateway = Browser {
        host: server.address().to_string(),
        cookie: String::new(),
    };
    let mut call = |path: &str, body: Value| {
        let response = gateway.post(path, &body);
        assert_eq!(response.status, 200, "{path}: {}", response.body);
    };
    call(
        "/v3/auth/user/add",
        json!({"name": "bob", "password": PASSWORD}),
    );
    call("/v3/auth/role/add", json!({"name": "app"}));

    let permission = json!({"permType": "READWRITE", "key": "YXBwLw==", "range_end": "YXBwMA=="});
    call(
        "/v3/auth/role/grant",
        json!({"name": "app", "perm": permission}),
    );
    call("/v3/auth/user/grant", json!({"user": "bob", "role": "app"}));
}

#[test]
fn enforces_roles_while_auth_is_disabled() {
    let dir = TestDir::new("console-users");
    let server = member_with_login(&dir).started();
    let mut root = Browser::new(&server);
    let setup = json!({"code": setup_code(&server), "password": PASSWORD});
    assert_eq!(root.post("/admin/v1/setup", &setup).status, 200);

    add_bob(&server);
    let mut bob = Browser::new(&server);
    let login = json!({"user": "bob", "password": PASSWORD});
    assert_eq!(bob.post("/admin/v1/login", &login).status, 200);

    let put = |key64: &str| json!({"key": {"base64": key64}, "value": {"base64": ""}, "expected_revision": 0});
    let allowed = put("YXBwL2E=");
    let other = put("b3RoZXI=");
    assert_eq!(bob.post("/admin/v1/key", &allowed).status, 200);
    assert_eq!(bob.post("/admin/v1/key", &other).status, 403);
    assert_eq!(bob.get("/admin/v1/keys?prefix=app/").status, 200);
    assert_eq!(bob.get("/admin/v1/keys").status, 403);
    assert_eq!(bob.get("/admin/v1/overview").status, 200);
    assert_eq!(bob.get("/admin/v1/audit/export").status, 403);
    assert_eq!(root.post("/admin/v1/key", &other).status, 200);

    // A login link resets the user's password and ends their sessions.
    let request = json!({"user": "bob"});
    let response = create_link(&server, &request);
    let code = code_of(response.body["url"].as_str().expect("a link"));
    let setup = json!({"code": code, "password": "neun blaue Segel"});
    let mut again = Browser::new(&server);
    let session = again.post("/admin/v1/setup", &setup);
    assert_eq!(
        (session.status, &session.body["signed_in"]["user"]),
        (200, &json!("bob"))
    );
    assert_eq!(
        bob.get("/admin/v1/overview").status,
        401,
        "the old session is still valid"
    );

    for request in [json!({"user": "nobody"}), json!({"do": "more"})] {
        let response = create_link(&server, &request);
        assert!((400..500).contains(&response.status), "{response:?}");
    }
}

/// The command must also work with a data directory whose path is longer than a Unix socket address may be.
#[test]
fn admin_commands_print_login_link() {
    let dir = TestDir::new("console-command");
    let mut server =
        member_with_login(&dir).in_dir(dir.path().join("long".repeat(30)).join("member"));
    std::fs::create_dir(dir.path().join("long".repeat(30))).expect("the directory is created");

    server.start();

    let url = server.console_url();
    for args in [&["admin", "login-link"][..], &["admin", "reset"]] {
        let output = server.run_cli(args);
        let message = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.success(), "{output:?}");
        assert!(message.starts_with(&format!("{url}/setup#")), "{message}");
        assert!(message.contains("\nsingle use, expires "), "{message}");
    }

    let no_member = run_cli(&dir.path().join("empty"), &["admin", "login-link"]);
    let message = String::from_utf8_lossy(&no_member.stderr);
    assert_eq!(no_member.status.code(), Some(7), "{message}");
    assert!(message.contains("no member is running on"), "{message}");
    assert!(!message.contains("os error"), "{message}");
}
