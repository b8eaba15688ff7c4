//! No error quotes a secret. Each test plants a marker in secrets of one kind, and then breaks them, or gives them in
//! the wrong place. `ca::secret_leaks` does the same for secrets that are valid.

use std::process::Command;

use kvorum_tests::backup::BackupKeys;
use kvorum_tests::cli::{Host, output, text, token_of};
use kvorum_tests::member::Member;
use kvorum_tests::process::{TestDir, free_port, kvorum_bin, link_as_etcd, write_private};
use rcgen::generate_simple_self_signed;

const MARKER: &str = "PLANTEDMARKER";

/// Collects the output that has a secret, so that one run shows all of it.
struct Search {
    dir: TestDir,
    marker: String,
    leaks: Vec<String>,
}

impl Search {
    fn new(marker: &str) -> Self {
        Self {
            dir: TestDir::new("broken-secrets"),
            marker: marker.to_owned(),
            leaks: Vec::new(),
        }
    }

    fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        let path = self.dir.path().join(name);
        let _ = std::fs::remove_file(&path);
        write_private(&path, content.as_ref());
    }

    fn search(&mut self, source: &str, text: &str) {
        let decimal = format!("{:?}", self.marker.as_bytes());
        // UTF-16 that is read as UTF-8 has a zero after each character.
        let plain = text.replace(['\0'], "").replace("\\0", "").to_lowercase();
        if plain.contains(&self.marker.to_lowercase())
            || text.contains(decimal.trim_matches(['[', ']']))
        {
            self.leaks.push(format!("{source}:\n{text}"));
        }
    }

    /// Runs a command that must fail, with a message that contains `cause`.
    fn fails(&mut self, command: &mut Command, cause: &str) {
        let result = output(command.current_dir(self.dir.path()));
        let text = text(&result);
        assert!(
            !result.status.success() && text.contains(cause),
            "{command:?} did not fail with {cause:?}: {text}"
        );
        self.search(&format!("{command:?}"), &text);
    }

    /// Searches what a running member has recorded, and fails the test if a secret was found anywhere.
    fn finish(mut self, member: Option<&Member>) {
        if let Some(member) = member {
            for command in [
                "events --json",
                "status --json",
                "config list",
                "notify list",
            ] {
                self.search(command, &member.run_text(command));
            }
            self.search("the log", &member.log());
        }
        assert!(self.leaks.is_empty(), "{}", self.leaks.join("\n\n"));
    }
}

trait MemberExt {
    /// Returns a command with the words of `line`, in which `SECRET` stands for `secret`.
    fn with_secret(&self, line: &str, secret: &str) -> Command;

    fn run_text(&self, line: &str) -> String {
        text(&output(&mut self.with_secret(line, "")))
    }
}

impl MemberExt for Member {
    fn with_secret(&self, line: &str, secret: &str) -> Command {
        let words: Vec<_> = line
            .split(' ')
            .map(|word| word.replace("SECRET", secret))
            .collect();
        self.cli(&words.iter().map(String::as_str).collect::<Vec<_>>())
    }
}

fn utf16(text: &str) -> Vec<u8> {
    let units = "\u{feff}".encode_utf16().chain(text.encode_utf16());
    units.flat_map(u16::to_le_bytes).collect()
}

/// Returns a member in etcd's mode that serves clients with TLS.
fn etcd_with_tls(dir: &TestDir, binary: &std::path::Path) -> Member {
    let member = Member::etcd(binary, dir);
    let url = format!("--listen-client-urls=https://{}", member.address());
    member.flags([&*url, "--cert-file=good.crt", "--key-file=good.key"])
}

#[test]
fn private_key_is_not_quoted() {
    let pair = generate_simple_self_signed(["localhost".to_owned()]).expect("generates");
    let (certificate, key) = (pair.cert.pem(), pair.signing_key.serialize_pem());
    // These digits encode the private number.
    let mut search = Search::new(&key.lines().nth(1).expect("has a body")[49..]);
    search.write("good.crt", &certificate);
    search.write("good.key", &key);

    let dir = TestDir::new("broken-key");
    let etcd = link_as_etcd(&dir);
    let member = Member::with_ca(&dir, "a").started();
    let url = member.url();
    let client = |command: &[&str], file: &str, key: &str| {
        let mut client = Host::LOCAL.kvorum(command);
        client.args(["--endpoints", &url, "--cacert=good.crt"]);
        client.args([format!("--cert={file}"), format!("--key={key}")]);
        client
    };

    for broken in [
        key.replace('\n', " ").into_bytes(),
        key.replace('\n', "\\n").into_bytes(),
        key.replacen('\n', "", 1).into_bytes(),
        format!("\u{feff}{}", key.replace('\n', " ")).into_bytes(),
        utf16(&key.replace('\n', " ")),
    ] {
        search.write("broken", &broken);
        search.fails(
            &mut client(&["keys", "list"], "good.crt", "broken"),
            "broken",
        );
        search.fails(&mut client(&["get", "a"], "broken", "good.key"), "broken");

        for flag in [
            "key-file",
            "cert-file",
            "trusted-ca-file",
            "client-crl-file",
        ] {
            let member = etcd_with_tls(&dir, &etcd)
                .flag("--trusted-ca-file=good.crt")
                .flag(format!("--{flag}=broken"));
            search.fails(&mut member.server_command(), flag);
        }
    }

    // The key instead of its path.
    search.fails(&mut client(&["status"], "good.crt", &key), "--key");
    search.fails(&mut client(&["get", "a"], "good.crt", &key), "--key");
    search.fails(&mut Host::LOCAL.kvorum(&["status", "--key", &key]), "BEGIN");
    let server = etcd_with_tls(&dir, &etcd).flag(format!("--key-file={key}"));
    search.fails(&mut server.server_command(), "key-file");
    search.fails(
        etcd_with_tls(&dir, &etcd).server_command().arg(&key),
        "BEGIN",
    );

    search.write("both.pem", certificate + &key);
    let mut set = member.with_secret("config set --from-file backup-s3-ca=both.pem", "");
    search.fails(&mut set, "private key");
    search.finish(Some(&member));
}

#[test]
fn backup_keys_and_s3_credentials_are_not_quoted() {
    let dir = TestDir::new("broken-backup-secrets");
    let member = Member::with_ca(&dir, "a")
        .flag("--log-level=debug")
        .started();
    let mut search = Search::new(MARKER);

    let closed = format!("127.0.0.1:{}", free_port());
    let recovery_key = format!("AGE-SECRET-KEY-1{MARKER}");
    let backup_key = format!("kvorum-backup-key:age1a:{MARKER}");
    let endpoint = format!("http://ada:{MARKER}@{closed}");
    let bucket = format!("s3://id:{MARKER}/{MARKER}@bucket");
    search.write("recovery.key", &recovery_key);
    search.write("wide.key", utf16(&recovery_key));
    search.write("lines", format!("{MARKER}\n{MARKER}"));

    for (line, secret, cause) in [
        (
            "backup setup --recovery-key recovery.key",
            "",
            "invalid key",
        ),
        ("backup setup --recovery-key wide.key", "", "invalid key"),
        (
            "backup setup --recovery-key SECRET",
            &recovery_key,
            "not the key",
        ),
        (
            "restore --from . --recovery-key SECRET",
            &recovery_key,
            "recovery key",
        ),
        (
            "config set --from-file backup-key=recovery.key",
            "",
            "backup-key",
        ),
        (
            "config set --from-file backup-key=SECRET",
            &backup_key,
            "backup-key",
        ),
        (
            "config set --from-file backup-s3-secret-key=SECRET",
            MARKER,
            "failed to read",
        ),
        (
            "config set --from-file backup-s3-secret-key=lines",
            "",
            "one line",
        ),
        (
            "config set backup-s3-access-key=id SECRET",
            MARKER,
            "missing value",
        ),
        (
            "config set backup-s3-endpoint=SECRET",
            &endpoint,
            "credentials",
        ),
        ("config set backup-target=SECRET", &bucket, "backup-target"),
    ] {
        search.fails(&mut member.with_secret(line, secret), cause);
    }

    let keys = BackupKeys::new(&dir);
    for (target, cause) in [(&*bucket, "credentials"), ("s3://bucket", &closed)] {
        let mut restore = Host::LOCAL.kvorum(&["restore", "--dry-run", "--from", target]);
        restore
            .args(["--data-dir=new", &keys.recovery_flag()])
            .env("AWS_ENDPOINT", &endpoint)
            .env("AWS_ACCESS_KEY_ID", "id")
            .env("AWS_SECRET_ACCESS_KEY", MARKER)
            .env("AWS_SESSION_TOKEN", MARKER);
        search.fails(&mut restore, cause);
    }
    search.finish(Some(&member));
}

#[test]
fn passwords_and_urls_in_arguments_are_not_quoted() {
    let dir = TestDir::new("broken-arguments");
    let member = Member::with_ca(&dir, "a")
        .flag("--log-level=debug")
        .started();
    let mut search = Search::new(MARKER);

    let closed = format!("127.0.0.1:{}", free_port());
    let webhook = format!("http://{closed}/hooks/{MARKER}");
    let with_password = format!("http://ada:{MARKER}@{closed}");
    search.write("lines", format!("{MARKER}\n{MARKER}"));

    let email =
        "notify add a --email a@a.example --from a@a.example --smtp-host 127.0.0.1 --smtp-user a";
    for (line, secret, cause) in [
        ("status --user ada SECRET", MARKER, "unexpected argument"),
        (
            "app add a --all-keys --password SECRET",
            MARKER,
            "unexpected argument",
        ),
        (
            "app add a --all-keys --password=SECRET",
            MARKER,
            "unexpected value",
        ),
        ("ctl --debug --user=ada:SECRET get", MARKER, "ETCDCTL_USER"),
        ("notify add a SECRET", &webhook, "unexpected argument"),
        ("notify add a --webhook xSECRET", &webhook, "invalid URL"),
        (
            "notify add a --webhook SECRET",
            &with_password,
            "invalid URL",
        ),
        (
            "notify add a --webhook SECRET --token-file lines",
            &webhook,
            "token",
        ),
        (
            &format!("{email} --smtp-password-file SECRET"),
            MARKER,
            "failed to read",
        ),
        ("keys list --endpoints SECRET", &with_password, &closed),
        (
            "ctl endpoint health --endpoints SECRET",
            &with_password,
            &closed,
        ),
    ] {
        search.fails(&mut member.with_secret(line, secret), cause);
    }
    search.finish(Some(&member));
}

#[test]
fn join_token_is_not_quoted() {
    let dir = TestDir::new("broken-token");
    let member = Member::with_ca(&dir, "a").started();
    member.wait_for_ca();
    let line = member.run_ok(&["token", "create"]);
    let token = token_of(&line);
    let mut search = Search::new(token.split('.').nth(2).expect("has a secret"));

    for (line, cause) in [
        ("join SECRET0", "typo"),
        ("join join SECRET", "unexpected argument"),
        ("token revoke SECRET0", "token"),
        ("member remove SECRET", "kv1."),
        ("token create --role SECRET", "invalid value"),
    ] {
        search.fails(&mut member.with_secret(line, token), cause);
    }
    search.finish(Some(&member));
}

#[test]
fn configuration_is_not_quoted() {
    let dir = TestDir::new("broken-configuration");
    let mut search = Search::new("0123456789abcdef");
    let secret = "fedcba98765432100123456789abcdef";
    let server = || Member::plain(&dir).server_command();

    search.write("secret", secret);
    for (text, cause) in [
        (
            "members = 'a'\nbootstrap-secret-file = 'SECRET'",
            "not the secret",
        ),
        (
            "members = 'a=127.0.0.1'\nbootstrap-secret-file = 'secret'",
            "hexadecimal",
        ),
        ("bootstrap-secret = 'SECRET'", "unknown key"),
        ("bootstrap-secret-file = SECRET", "line 1"),
        (
            "backup-key-file = 'kvorum-backup-key:age1a:SECRET'",
            "not the secret",
        ),
        ("backup-target = 's3://id:SECRET@bucket'", "credentials"),
        ("health-ping-url = 'ping.example/SECRET'", "health-ping-url"),
        (
            "tracing-endpoint = 'https://ada:SECRET@a.example'",
            "tracing-endpoint",
        ),
        (
            "[notifications.a]\ntype = 'https://a.example/SECRET'",
            "unknown variant",
        ),
        (
            "[notifications.a]\ntype = 'slack'\nurl = \"https://a.example/SECRET",
            "line 3",
        ),
    ] {
        search.write("kvorum.toml", text.replace("SECRET", secret));
        search.fails(server().arg("--config=kvorum.toml"), cause);
    }

    // An environment file that has lost its line breaks.
    let lines = format!("info AWS_SECRET_ACCESS_KEY=/{secret}");
    search.fails(server().env("KVORUM_LOG_LEVEL", lines), "log-level");
    let mut twice = server();
    twice.env("KVORUM_HEALTH_PING_URL", format!("a/{secret}"));
    search.fails(twice.arg("--health-ping-url=b"), "only once");

    search.write("client.toml", format!("password = {secret}"));
    let mut status = Host::LOCAL.kvorum(&["status"]);
    search.fails(status.env("KVORUM_CLIENT_CONFIG", "client.toml"), "TOML");

    for (text, cause) in [
        ("discovery-token: a/SECRET", "discovery-token"),
        ("discovery-password: \"SECRET", "etcd.yaml"),
        ("{\"discovery-password\": \"SECRET\" \"a\"}", "etcd.yaml"),
        (
            "{client-transport-security: {password:a/SECRET: a}}",
            "unknown setting",
        ),
    ] {
        search.write("etcd.yaml", text.replace("SECRET", secret));
        let mut etcd = Host::LOCAL.command(kvorum_bin());
        search.fails(etcd.args(["etcd", "--config-file=etcd.yaml"]), cause);
    }
    search.finish(None);
}

/// A member without a cluster key stores the URL of a webhook as it is.
#[test]
fn failed_deliveries_and_disabled_channels_are_not_quoted() {
    let dir = TestDir::new("broken-delivery");
    let mut search = Search::new(MARKER);
    let closed = format!("127.0.0.1:{}", free_port());
    let proxy = format!("HTTP_PROXY=http://ada:{MARKER}@{closed}");
    let mut member = Member::plain(&dir)
        .under([
            "env",
            "-u",
            "NO_PROXY",
            "-u",
            "no_proxy",
            "-u",
            "http_proxy",
            &proxy,
        ])
        .flag(format!("--health-ping-url=http://{closed}/{MARKER}"))
        .started();

    let webhook = format!("http://{closed}/hooks/{MARKER}");
    member.run_ok(&["notify", "add", "a", "--webhook", &webhook]);
    search.fails(&mut member.with_secret("notify test a", ""), &closed);
    let events = member.run_ok(&["events", "--json"]);
    assert!(events.contains("notification-channels"), "{events}");
    search.search("events", &events);
    member.run_ok(&["notify", "remove", "a"]);
    search.search("the first log", &member.log());

    let channel = format!("[notifications.a]\ntype = 'slack'\nurl-file = '{webhook}'");
    search.write("kvorum.toml", channel);
    member.set_flags([format!(
        "--config={}/kvorum.toml",
        search.dir.path().display()
    )]);
    member.restart();
    member.wait_log(|line| line.contains("notifications.a is disabled"));
    search.finish(Some(&member));
}
