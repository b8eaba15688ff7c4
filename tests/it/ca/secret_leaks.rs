//! Uses every secret in every operation, including failing ones, on members with the most verbose log level. Then
//! searches all readable output for the secrets.

use std::fs;
use std::path::Path;
use std::process::{Command, Output};

use kvorum_proto::etcdserverpb as pb;
use kvorum_tests::cli::{output, run_cli, succeeded, text, token_of};
use kvorum_tests::member::Member;
use kvorum_tests::process::{TestDir, write_private};
use kvorum_tests::rpc::Rpc;
use kvorum_tests::until::until;
use serde_json::json;
use tonic::metadata::MetadataMap;

use super::formation::{as_shop, configure, new_host, path};
use crate::auth::with_token;
use crate::support::compare::put;

const PASSWORD: &str = "canary-password-of-mallory";
const WRONG: &str = "canary-password-that-is-wrong";
const JWT_SECRET: &[u8] = b"canary-key-of-all-tokens-0123456789";

/// Secrets that must not appear, each with its name.
#[derive(Default)]
struct LeakCheck(Vec<(String, String)>);

impl LeakCheck {
    fn add(&mut self, name: &str, secret: impl Into<String>) {
        let secret = secret.into();
        assert!(
            secret.len() >= 12,
            "{name} is short enough to match by chance"
        );
        self.0.push((name.to_owned(), secret));
    }

    /// Adds each line of the private keys in a PEM file.
    fn add_keys(&mut self, path: &Path) {
        let pem = fs::read_to_string(path).unwrap_or_default();
        let mut inside = false;
        for line in pem.lines() {
            inside = (inside || line.contains("PRIVATE KEY")) && !line.contains("END ");
            if inside && !line.contains("BEGIN ") && line.len() > 20 {
                self.add(&path.display().to_string(), line);
            }
        }
    }

    fn search(&self, source: &str, bytes: &[u8], hits: &mut Vec<String>) {
        for (name, secret) in &self.0 {
            if memchr::memmem::find(bytes, secret.as_bytes()).is_some() {
                hits.push(format!("{name} is in {source}"));
            }
        }
    }
}

/// Collected output, each with its origin.
#[derive(Default)]
struct Outputs(Vec<(String, Vec<u8>)>);

impl Outputs {
    fn add(&mut self, name: impl Into<String>, bytes: impl Into<Vec<u8>>) {
        self.0.push((name.into(), bytes.into()));
    }

    fn add_output(&mut self, name: &str, output: &Output) {
        self.add(name, text(output));
    }

    /// Adds all files of a data directory except `pki`, which holds keys by design.
    fn add_files(&mut self, dir: &Path) {
        for entry in fs::read_dir(dir).expect("readable") {
            let path = entry.expect("readable").path();
            if path.is_dir() {
                if !path.ends_with("pki") {
                    self.add_files(&path);
                }
            } else if path.is_file() {
                self.add(
                    path.display().to_string(),
                    fs::read(&path).expect("readable"),
                );
            }
        }
    }
}

fn with_debug_log(dir: &TestDir, name: &str) -> Member {
    Member::with_ca(dir, name).flags(["--log-level=debug", "--bcrypt-cost=4"])
}

/// Returns the secret part of an auth token: a JWT's signature, or a simple token without its index.
fn secret_of(token: &str) -> String {
    let parts: Vec<&str> = token.split('.').collect();
    match parts.as_slice() {
        [_, _, signature] => (*signature).to_owned(),
        [random_part, ..] => (*random_part).to_owned(),
        [] => String::new(),
    }
}

async fn log_in(rpc: &Rpc, name: &str, password: &str) -> Result<String, tonic::Status> {
    let request = pb::AuthenticateRequest {
        name: name.to_owned(),
        password: password.to_owned(),
    };
    rpc.call(request).await.map(|response| response.token)
}

/// Exercises valid and invalid passwords and tokens.
async fn use_passwords(rpc: &Rpc, canaries: &mut LeakCheck, outputs: &mut Outputs) {
    let anonymous = MetadataMap::new();
    for (name, password) in [("root", PASSWORD), ("mallory", PASSWORD)] {
        let add = pb::AuthUserAddRequest {
            name: name.to_owned(),
            password: password.to_owned(),
            ..Default::default()
        };
        rpc.with(&anonymous, add).await.expect("a new user");
    }

    let role = |role: &str| pb::AuthUserGrantRoleRequest {
        user: role.to_owned(),
        role: role.to_owned(),
    };
    rpc.with(&anonymous, role("root"))
        .await
        .expect("both exist");
    rpc.with(&anonymous, pb::AuthEnableRequest {})
        .await
        .expect("root exists");
    canaries.add("a password", PASSWORD);
    canaries.add("a wrong password", WRONG);

    let root = log_in(rpc, "root", PASSWORD)
        .await
        .expect("the password is correct");
    canaries.add("a token", secret_of(&root));
    let rejected = log_in(rpc, "mallory", WRONG)
        .await
        .expect_err("the password is wrong");
    outputs.add("a wrong password", rejected.to_string());

    let long = format!("{WRONG}{}", "x".repeat(100));
    let change = pb::AuthUserChangePasswordRequest {
        name: "mallory".to_owned(),
        password: long,
        ..Default::default()
    };
    let rejected = rpc.with(&with_token(&root), change).await;
    outputs.add("a password that is too long", format!("{rejected:?}"));

    for bad in [
        "canary-token-of-nobody",
        "canarycanarycana.77",
        "e30.canary-body-of-a-jwt.e30",
    ] {
        canaries.add("a bad token", bad);
        let rejected = rpc.with(&with_token(bad), put("k", "")).await;
        outputs.add(
            "a bad token",
            format!("{:?}", rejected.expect_err("the token is invalid")),
        );
    }

    let mallory = log_in(rpc, "mallory", PASSWORD)
        .await
        .expect("the password is correct");
    canaries.add("another token", secret_of(&mallory));
    let denied = rpc.with(&with_token(&mallory), put("k", "")).await;
    outputs.add("a denial", format!("{:?}", denied.expect_err("no role")));
    rpc.with(&with_token(&root), pb::AuthDisableRequest {})
        .await
        .expect("root has permission");
}

/// Collects the responses of all HTTP endpoints, including paths that do not exist.
fn use_pages(member: &Member, outputs: &mut Outputs) {
    let files = member.admin_files();
    for path in [
        "/metrics",
        "/health",
        "/readyz?verbose",
        "/livez?verbose",
        "/version",
        "/debug/vars",
        "/debug/pprof/",
        "/debug/requests",
        "/nothing",
    ] {
        let response = files
            .request(member.address(), &format!("GET {path}"), &[], "")
            .unwrap_or_else(|error| panic!("{path}: {error}"));
        outputs.add(path, response.head + &response.text);
    }
}

/// Exercises the CLI with valid, mistyped and reused join tokens, and issues, renews and revokes certificates.
fn use_tools(
    member: &Member,
    dir: &TestDir,
    second: &Member,
    canaries: &mut LeakCheck,
    outputs: &mut Outputs,
) {
    let line = member.run_ok(&["token", "create"]);
    let token = line.split_whitespace().last().expect("a token").to_owned();
    let secret = token.split('.').nth(2).expect("kv1.ID.SECRET.…").to_owned();
    canaries.add("a join token secret", secret.clone());

    let reversed: String = secret.chars().rev().collect();
    let typo = token.replacen(&secret, &reversed, 1);
    canaries.add("a mistyped secret", reversed);
    outputs.add_output("a mistyped token", &Member::with_ca(dir, "c").join(&typo));

    let joined = second.join(&token);
    assert!(joined.status.success(), "{}", text(&joined));
    outputs.add_output("a join", &joined);
    outputs.add_output("a used token", &Member::with_ca(dir, "c").join(&token));

    let out = dir.path().join("client");
    let out_text = out.to_string_lossy().into_owned();
    for args in [
        &["app", "add", "app", "--all-keys", "--out-dir", &out_text][..],
        &["app", "add", "app", "--all-keys", "--out-dir", &out_text],
        &["app", "renew", "app", "--out-dir", &out_text],
        &["cert", "list"],
        &["cert", "revoke", "--user", "app"],
        &["token", "list"],
        &["ca", "status"],
        &["ca", "export"],
        &["token", "revoke", "nonsense"],
        &["member", "list"],
    ] {
        let output = run_cli(&member.data_dir, args);
        outputs.add_output(&args[..2].join(" "), &output);
        canaries.add_keys(&out.join("app.key"));
    }
}

/// Collects the member's keys and command line, and checks that core dumps are disabled.
fn use_process(member: &Member, canaries: &mut LeakCheck, outputs: &mut Outputs) {
    for name in ["node.pem", "console.pem", "admin.key", "admin.pem"] {
        canaries.add_keys(&member.pki(name));
    }

    let key = fs::read_to_string(member.pki("member.key")).expect("valid UTF-8");
    let lines = key.lines().filter(|line| line.len() >= 32);
    lines.for_each(|line| canaries.add("a member's key", line));
    let proc = format!("/proc/{}", member.process().pid());
    outputs.add(
        "the command line",
        fs::read(format!("{proc}/cmdline")).expect("the process is running"),
    );

    let limits = fs::read_to_string(format!("{proc}/limits")).expect("the process is running");
    let core: Vec<&str> = limits
        .lines()
        .find(|line| line.starts_with("Max core file size"))
        .expect("a limit")
        .split_whitespace()
        .collect();
    assert_eq!(core[4..6], ["0", "0"], "core dumps are enabled: {limits}");
}

fn search(canaries: &LeakCheck, outputs: &Outputs, kind: &str) {
    let mut hits = Vec::new();
    let mut bytes = 0;
    for (name, content) in &outputs.0 {
        bytes += content.len();
        canaries.search(name, content, &mut hits);
    }

    println!(
        "canaries ({}): searched for {} secrets in {} outputs, {bytes} bytes: {} hits",
        kind,
        canaries.0.len(),
        outputs.0.len(),
        hits.len()
    );
    assert!(canaries.0.len() > 20, "{}", canaries.0.len());
    assert!(hits.is_empty(), "{hits:#?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow tier: long"]
async fn no_leaks_with_simple_tokens() {
    let dir = TestDir::new("canaries");
    let mut outputs = Outputs::default();
    let mut canaries = LeakCheck::default();

    let mut first = with_debug_log(&dir, "a").started();
    let mut second = with_debug_log(&dir, "b");
    use_tools(&first, &dir, &second, &mut canaries, &mut outputs);

    second.start();
    let admin = first.admin_files().connect(first.address()).await;
    use_passwords(&admin.expect("accepted"), &mut canaries, &mut outputs).await;

    use_pages(&first, &mut outputs);
    for member in [&first, &second] {
        use_process(member, &mut canaries, &mut outputs);
    }

    for member in [&mut first, &mut second] {
        member.stop();

        let log = member.log();
        assert!(
            log.contains(r#""level":"debug""#),
            "debug logging is off: {log}"
        );

        outputs.add("a log", log);
        outputs.add_files(&member.data_dir);
    }

    search(&canaries, &outputs, "simple tokens");
}

/// Signs in to the console with a link and with the password, and mistypes the password as the user name.
fn use_console(member: &Member, canaries: &mut LeakCheck) {
    let link = member.run_ok(&["admin", "login-link"]);
    let code = link.split(['#', '\n']).nth(1).expect("a link");
    canaries.add("a setup link", code);
    canaries.add("a console password", PASSWORD);

    let url = member.console_url();
    let address = url
        .trim_start_matches("https://")
        .parse()
        .expect("an address");
    let (host, origin) = (format!("Host: {address}"), format!("origin: {url}"));
    let headers = [
        &host,
        &origin,
        "x-kvorum: 1",
        "content-type: application/json",
    ];
    for (path, body, status) in [
        ("setup", json!({"code": code, "password": PASSWORD}), 200),
        ("setup", json!({"code": code, "password": PASSWORD}), 410),
        ("login", json!({"user": "root", "password": PASSWORD}), 200),
        (
            "login",
            json!({"user": PASSWORD, "password": PASSWORD}),
            401,
        ),
    ] {
        let request = format!("POST /admin/v1/{path}");
        let response = member
            .admin_files()
            .request(address, &request, &headers, &body.to_string())
            .expect("the console responds");
        assert_eq!(response.status, status, "{response:?}");

        let cookie = response
            .head
            .lines()
            .find(|line| line.to_lowercase().starts_with("set-cookie"));
        let signature = cookie.and_then(|line| line.split(';').next()?.rsplit('.').next());
        assert_eq!(signature.is_some(), status == 200, "{response:?}");
        signature
            .into_iter()
            .for_each(|signature| canaries.add("a session", signature));
    }
}

/// Gives the member the credentials of other services, none of which is reachable. Some settings are invalid.
fn use_services(member: &Member, canaries: &mut LeakCheck) {
    let file = |name: &str, content: &str| {
        let file = path(member, name);
        write_private(&file, content.as_bytes());
        file.display().to_string()
    };
    let token = file("token", "canary-bearer-token");
    let s3_secret = format!(
        "backup-s3-secret-key={}",
        file("s3", "canary-s3-secret-key")
    );
    let recovery_key = path(member, "recovery.key").display().to_string();
    let backups = path(member, "backups").display().to_string();

    for args in [
        &["backup", "setup", &backups, "--recovery-key", &recovery_key][..],
        &[
            "config",
            "set",
            "backup-s3-access-key=kvorum",
            "--from-file",
            &s3_secret,
        ],
        &[
            "notify",
            "add",
            "ops",
            "--webhook",
            "http://127.0.0.1:1/canary-webhook-path",
            "--token-file",
            &token,
        ],
    ] {
        member.run_ok(args);
    }
    for args in [
        &["notify", "test", "ops"][..],
        &[
            "config",
            "set",
            "backup-s3-endpoint=ftp://kvorum:canary-url-password@127.0.0.1:1",
        ],
        &[
            "config",
            "set",
            "backup-target=s3://kvorum:canary-url-password@bucket/prefix",
        ],
        &[
            "config",
            "set",
            "notification-channels=http://127.0.0.1:1/canary-webhook-path",
        ],
    ] {
        let output = member.run_cli(args);
        assert!(!output.status.success(), "{args:?}: {}", text(&output));
    }

    canaries.add("a credential of a service", "canary-bearer-token");
    canaries.add("a credential of a service", "canary-s3-secret-key");
    canaries.add("a password in a URL", "canary-url-password");
    canaries.add("the path of a webhook", "canary-webhook-path");
    for name in ["recovery.key", "secret"] {
        let content = fs::read_to_string(path(member, name)).expect("exists");
        let lines = content
            .lines()
            .filter(|line| line.len() >= 32 && !line.starts_with('#'));
        lines.for_each(|line| canaries.add(name, line));
    }
}

/// A host of an unattended site, which starts twice before anyone opens its console.
#[test]
#[ignore = "slow tier: long"]
fn no_leaks_in_the_log_and_the_bundle_of_a_site() {
    let dir = TestDir::new("canaries-site");
    let mut outputs = Outputs::default();
    let mut canaries = LeakCheck::default();

    let mut host = new_host(&dir, "a").flags([
        "--log-level=debug",
        "--bcrypt-cost=4",
        "--listen-console-url=https://127.0.0.1:0",
        "--health-ping-url=http://127.0.0.1:1/canary-heartbeat-id",
    ]);
    configure(&host, std::slice::from_ref(&host), "/shop/", "");
    canaries.add("the URL of the heartbeat", "canary-heartbeat-id");

    // The welcome message goes to the log too.
    for (flags, last_line) in [
        (&["--welcome"][..], "admin login-link"),
        (&[], "no administrator yet"),
    ] {
        host.spawn_with(flags);
        host.wait_log(|line| line.contains(last_line));
        until(|| as_shop(&host, &["put", "/shop/k", "v"]));
        host.stop();

        let log = host.log();
        assert!(!log.contains("/setup#"), "{log}");
        outputs.add("an earlier log", log);
    }

    host.start();
    use_console(&host, &mut canaries);
    use_services(&host, &mut canaries);
    use_process(&host, &mut canaries, &mut Outputs::default());
    canaries.add_keys(&path(&host, "shop/shop.key"));
    let token = host.run_ok(&["token", "create", "--role", "learner"]);
    canaries.add(
        "a join token",
        token_of(&token).split('.').nth(2).expect("a secret"),
    );

    // Whoever cancels a leaked token has its whole text at hand, or most of it.
    let token = token_of(&token);
    let truncated = host.run_cli(&["token", "revoke", &token[..token.len() / 2]]);
    assert!(!truncated.status.success(), "{}", text(&truncated));
    host.run_ok(&["token", "revoke", token]);

    // Its audit event names the key, which the log may show and the bundle must not.
    let put = json!({"key": {"base64": "L2F1ZGl0ZWQta2V5"}, "value": {"base64": ""}, "expected_revision": 0});
    assert_eq!(host.admin("POST /admin/v1/key", Some(&put)).status, 200);
    host.wait_log(|line| line.contains("/audited-key"));

    let bundle = path(&host, "support.tar.gz");
    output(&mut host.cli_with_settings(&["doctor", "--bundle", &bundle.to_string_lossy()]));
    let bundle =
        succeeded(&output(Command::new("tar").arg("-xzOf").arg(bundle))).expect("a bundle");
    assert!(!bundle.contains("audited-key"), "{bundle}");
    outputs.add("the bundle", bundle);

    host.stop();
    outputs.add("the log", host.log());
    search(&canaries, &outputs, "a site");
}

#[test]
fn jwt_is_rejected_with_the_cluster_ca() {
    let dir = TestDir::new("jwt-with-ca");
    let key = dir.path().join("jwt.key");
    write_private(&key, JWT_SECRET);

    let setting = format!(
        "--auth-token=jwt,priv-key={},sign-method=HS256",
        key.display()
    );
    let (_, log) = Member::with_ca(&dir, "a").flag(setting).start_failing();
    assert!(
        log.contains("jwt is not supported with the cluster CA"),
        "{log}"
    );
    assert!(
        !log.contains(&*String::from_utf8_lossy(JWT_SECRET)),
        "{log}"
    );
}
