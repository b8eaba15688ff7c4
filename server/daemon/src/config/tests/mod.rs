//! Tests of configuration parsing and its error messages.

use std::ffi::OsString;
use std::path::Path;
use std::time::Duration;

use kvorum_test_support::TempDir;

use super::{ConfigError, HostSettings, read};

mod console;
mod effective;
mod generated;
mod peers;
mod plain;
mod shipped;
mod trust;

fn parse(
    flags: &[(&'static str, &str)],
    environment: &[(&str, &str)],
) -> Result<HostSettings, Vec<ConfigError>> {
    let mut flags: Vec<_> = flags
        .iter()
        .map(|(name, value)| (*name, (*value).to_owned()))
        .collect();

    // Most of these tests do not concern TLS.
    for (name, value) in [
        ("data-dir", "here"),
        ("client-allow-plaintext", "true"),
        ("console-allow-plaintext", "true"),
    ] {
        if !flags.iter().any(|(given, _)| *given == name) {
            flags.push((name, value.to_owned()));
        }
    }

    let environment = environment
        .iter()
        .map(|(name, value)| (OsString::from(name), OsString::from(value)));
    read(flags, environment)
}

fn parse_valid(flags: &[(&'static str, &str)]) -> HostSettings {
    parse(flags, &[]).expect("valid settings")
}

fn problems(result: Result<HostSettings, Vec<ConfigError>>) -> Vec<String> {
    result
        .expect_err("invalid settings")
        .iter()
        .map(ToString::to_string)
        .collect()
}

/// Asserts that the flag produces exactly one error, which contains `part`.
fn assert_rejected(key: &'static str, value: &str, part: &str) {
    let lines = problems(parse(&[(key, value)], &[]));
    assert_eq!(lines.len(), 1, "{lines:?}");
    assert!(lines[0].starts_with(key), "{lines:?}");
    assert!(lines[0].contains(&format!("flag --{key}")), "{lines:?}");
    assert!(lines[0].contains(part), "{part:?} is not in {lines:?}");
}

#[test]
fn defaults_match_documentation() {
    let settings = parse_valid(&[]);
    assert_eq!(settings.cluster.token, "etcd-cluster");
    assert_eq!(
        settings.listen.clients[0].address.to_string(),
        "127.0.0.1:2379"
    );
    assert!(!settings.listen.clients[0].plain && settings.listen.clients[0].tls);
    assert_eq!(
        settings.listen.metrics[0].to_string(),
        "http://127.0.0.1:2381"
    );
    assert_eq!(
        settings.listen.console.expect("is on").to_string(),
        "https://127.0.0.1:2382"
    );
    assert_eq!(settings.limits.quota_backend_bytes, 2 << 30);
    assert_eq!(settings.limits.max_request_bytes, 1_572_864);
    assert_eq!(settings.limits.max_txn_ops, 128);
    assert_eq!(settings.limits.max_concurrent_streams, u32::MAX);
    assert_eq!(settings.limits.max_client_requests, 1024);
    assert_eq!(settings.limits.max_client_streams, 65_536);
    assert_eq!(
        settings.timing.heartbeat_interval,
        Duration::from_millis(100)
    );
    assert_eq!(settings.timing.election_timeout, Duration::from_secs(1));
    assert_eq!(
        settings.timing.watch_progress_notify_interval,
        Duration::from_secs(600)
    );

    let timing = settings.timing;
    assert_eq!(timing.grpc_keepalive_interval, Duration::from_secs(7200));
    assert_eq!(timing.grpc_keepalive_timeout, Duration::from_secs(20));
    assert!(settings.advertise_client_urls.is_empty());
    assert!(settings.tls.is_none());
    assert!((1..=128).contains(&settings.io_threads));
}

const URLS: &str = "listen-client-urls";

/// Setting, invalid value, and text expected in its error.
const BAD_VALUES: &[(&str, &str, &str)] = &[
    ("data-dir", "", "must not be empty"),
    ("name", "", "must not be empty"),
    (
        "name",
        "a\nb",
        r#""a\nb" (flag --name): contains a control character"#,
    ),
    ("initial-cluster-token", "", "must not be empty"),
    ("initial-cluster", "http://x:1", "invalid member"),
    ("initial-cluster", "=http://x:1", "missing member name"),
    (
        "initial-cluster-state",
        "old",
        "must be one of new, existing",
    ),
    (
        "initial-cluster-state",
        "existing",
        "add --initial-cluster with all members",
    ),
    ("strict-reconfig-check", "yes", "use true or false"),
    ("max-learners", "0", "must be an integer from 1 to 64"),
    (
        URLS,
        "127.0.0.1:2379",
        "missing scheme; use http://127.0.0.1:2379",
    ),
    (
        URLS,
        "ftp://127.0.0.1:1",
        "unknown scheme \"ftp\"; use http or https",
    ),
    (
        URLS,
        "http://127.0.0.1",
        "missing port; use http://127.0.0.1:2379",
    ),
    (URLS, "http://[::1]", "missing port; use http://[::1]:2379"),
    (
        URLS,
        "http://127.0.0.1:65536",
        "port \"65536\" is not a number from 0 to 65535",
    ),
    (
        URLS,
        "http://127.0.0.1:-1",
        "port \"-1\" is not a number from 0 to 65535",
    ),
    (
        URLS,
        "http://127.0.0.1:http",
        "port \"http\" is not a number",
    ),
    (
        URLS,
        "http://127.0.0.1:1/v3",
        "unexpected \"/v3\" after the port; use http://127.0.0.1:1",
    ),
    (
        URLS,
        "http://127.0.0.1:1?a",
        "unexpected \"?a\" after the port",
    ),
    (
        URLS,
        "http://me@127.0.0.1:1",
        "must not contain a user or password",
    ),
    (URLS, "http://:2379", "missing host"),
    (
        URLS,
        "http://::1:2379",
        "an IPv6 address must be in brackets: [::1]:2379",
    ),
    (
        URLS,
        "http://example.com:1",
        "\"example.com\" is a host name",
    ),
    (URLS, "http://a b:1", "invalid character in host name"),
    (URLS, "http://0.0.0.0:1", "add --advertise-client-urls"),
    (URLS, "", "at least one URL"),
    ("advertise", "https://a", "an address or name"),
    ("advertise", "0.0.0.0", "cannot be advertised"),
    ("client-cert-auth", "maybe", "use true or false"),
    ("member-cert-ttl", "30", "a unit is missing: write 30d"),
    ("member-cert-ttl", "1s", "must be from 30s to 3650d"),
    ("console-cert-ttl", "398d", "must be from 30s to 397d"),
    (
        "advertise-client-urls",
        "http://a:0",
        "port 0 cannot be advertised",
    ),
    (
        "advertise-client-urls",
        "http://0.0.0.0:1",
        "a wildcard address cannot be advertised",
    ),
    ("listen-metrics-urls", "", "use `none` to disable it"),
    ("quota-backend-bytes", "-1", "must not be negative"),
    ("quota-backend-bytes", "1GB", "unknown unit \"GB\": use KiB"),
    ("quota-backend-bytes", "1.5GiB", "must be an integer"),
    ("quota-backend-bytes", "1,500MiB", "must be an integer"),
    ("quota-backend-bytes", "2 GiB", "must have no spaces"),
    ("member-cert-ttl", "1.5d", "write hours instead"),
    ("member-cert-ttl", "1d12h", "write hours instead"),
    ("member-cert-ttl", "30 d", "must have no spaces"),
    ("quota-backend-bytes", "5", "must be from 16KiB to 1024TiB"),
    (
        "quota-backend-bytes",
        "99999999999999999999",
        "out of range",
    ),
    ("quota-backend-bytes", "99999999999TiB", "out of range"),
    ("max-request-bytes", "65MiB", "must be from 1KiB to 64MiB"),
    ("max-txn-ops", "0", "must be an integer from 1 to 100000"),
    ("max-txn-ops", "many", "must be an integer from 1 to 100000"),
    (
        "max-concurrent-streams",
        "4294967296",
        "from 1 to 4294967295",
    ),
    ("max-client-requests", "0", "from 1 to 1000000"),
    ("max-client-streams", "0", "from 1 to 4294967295"),
    ("io-threads", "0", "must be an integer from 1 to 128"),
    (
        "heartbeat-interval",
        "100",
        "a unit is missing: write 100ms or 100s",
    ),
    ("heartbeat-interval", "0ms", "must be from 1ms to 10s"),
    ("heartbeat-interval", "ms", "must be a duration"),
    (
        "election-timeout",
        "499ms",
        "at least five times heartbeat-interval (100ms)",
    ),
    ("election-timeout", "2m", "must be from 10ms to 50s"),
    (
        "watch-progress-notify-interval",
        "5d",
        "unknown unit \"d\": use ms, s, m or h",
    ),
    (
        "log-level",
        "verbose",
        "must be one of debug, info, warn, error",
    ),
    ("log-format", "xml", "must be one of json, text"),
];

#[test]
fn advertises_the_port_that_it_listens_on() {
    let settings = parse_valid(&[
        ("advertise", "127.0.0.9"),
        ("listen-client-urls", "https://127.0.0.9:3379"),
    ]);
    assert_eq!(settings.advertise_client_urls, ["https://127.0.0.9:3379"]);
}

#[test]
fn rejects_invalid_values() {
    for (key, value, part) in BAD_VALUES {
        assert_rejected(key, value, part);
    }
}

#[test]
fn truncates_long_value_in_error() {
    let lines = problems(parse(&[("log-level", &"x".repeat(1000))], &[]));
    assert!(lines[0].len() < 200, "{lines:?}");
    assert!(lines[0].contains('…'), "{lines:?}");
}

#[test]
fn reports_all_errors() {
    let lines = problems(parse(&[("max-txn-ops", "0"), ("log-level", "loud")], &[]));
    assert_eq!(lines.len(), 2, "{lines:?}");
}

#[test]
fn rejects_port_collisions() {
    for (client, console) in [
        ("http://127.0.0.1:7000", "http://127.0.0.1:7000"),
        ("http://0.0.0.0:7000", "http://127.0.0.1:7000"),
        ("http://127.0.0.1:7000,http://127.0.0.1:7000", "none"),
    ] {
        let lines = problems(parse(
            &[
                ("listen-client-urls", client),
                ("listen-console-url", console),
                ("advertise-client-urls", "http://node:7000"),
            ],
            &[],
        ));
        assert_eq!(lines.len(), 1, "{lines:?}");
        assert!(lines[0].contains("use the same port"), "{lines:?}");
        assert!(lines[0].contains("listen-client-urls"), "{lines:?}");

        assert!(
            !lines[0].contains("listen-client-urls and listen-client-urls"),
            "{lines:?}"
        );
    }
}

#[test]
fn port_zero_never_collides() {
    let settings = parse_valid(&[
        ("listen-client-urls", "http://127.0.0.1:0"),
        ("listen-metrics-urls", "http://127.0.0.1:0"),
        ("listen-console-url", "none"),
    ]);
    assert_eq!(settings.listen.clients.len(), 1);
    assert!(settings.listen.console.is_none());
}

#[test]
fn conflict_names_both_sources() {
    let lines = problems(parse(&[("name", "a")], &[("KVORUM_NAME", "b")]));
    assert_eq!(
        lines,
        ["name: flag --name sets \"a\" but variable KVORUM_NAME sets \"b\"; specify it only once"]
    );
    assert_eq!(
        parse(&[("name", "a")], &[("KVORUM_NAME", "a")])
            .expect("they agree")
            .name,
        "a"
    );

    assert_eq!(
        parse(&[("name", "a")], &[("KVORUM_NAME", "")])
            .expect("empty is unset")
            .name,
        "a"
    );
}

#[test]
fn reads_environment_variables() {
    let settings =
        parse(&[], &[("KVORUM_MAX_TXN_OPS", "7"), ("HOME", "x")]).expect("valid settings");
    assert_eq!(settings.limits.max_txn_ops, 7);
}

#[test]
fn rejects_only_variables_that_resemble_an_unset_setting() {
    let lines = problems(parse(&[], &[("KVORUM_LOGLEVEL", "x")]));
    assert_eq!(
        lines,
        ["unknown variable KVORUM_LOGLEVEL; did you mean KVORUM_LOG_LEVEL?"]
    );

    let kubernetes = [
        ("KVORUM_SERVICE_HOST", "10.0.0.1"),
        ("KVORUM_PORT", "tcp://10.0.0.1:2379"),
        ("KVORUM_PORT_2379_TCP_ADDR", "10.0.0.1"),
        ("KVORUM_CONSOLE_SERVICE_HOST", "10.0.0.2"),
        ("KVORUM_CONSOLE_SERVICE_PORT", "2382"),
        ("KVORUM_CONSOLE_SERVICE_PORT_WEB_UI", "2382"),
        ("KVORUM_CONSOLE_PORT", "tcp://10.0.0.2:2382"),
        ("KVORUM_0_LB_PORT_53_UDP", "udp://10.0.0.3:53"),
        ("KVORUM_0_LB_PORT_53_UDP_PORT", "53"),
        ("KVORUM_0_LB_PORT_53_UDP_PROTO", "udp"),
    ];
    parse(&[], &kubernetes).expect("valid settings");

    for typed in ["KVORUM_NMAE", "KVORUM_CONFG", "KVORUM_CLIENT_CERTS_AUTH"] {
        let lines = problems(parse(&[], &[(typed, "a")]));
        assert!(lines[0].starts_with("unknown variable"), "{lines:?}");
    }

    for other in ["VERSION", "IMAGE", "HOME", "UID", "BACKUP_DIR", "NAMES"] {
        let variable = format!("KVORUM_{other}");
        let settings = parse(&[("name", "a")], &[(&variable, "1")]).expect(other);
        let warning = format!("unknown variables have no effect: {variable}");
        assert!(
            settings.warnings.contains(&warning),
            "{:?}",
            settings.warnings
        );
    }
}

#[test]
fn reads_file_and_reports_line_numbers() {
    let dir = TempDir::new();
    let file = dir.write(
        "good.toml",
        "# comment\nname = \"filed\"\nmax-txn-ops = 9\n\
         listen-client-urls = [\"http://127.0.0.1:0\", \"http://[::1]:0\"]\n",
    );
    let settings = parse_valid(&[("config", &file)]);
    assert_eq!(settings.name, "filed");
    assert_eq!(settings.limits.max_txn_ops, 9);
    assert_eq!(settings.listen.clients.len(), 2);

    let conflict = problems(parse(&[("config", &file), ("name", "flagged")], &[]));
    let want = format!("flag --name sets \"flagged\" but file {file} line 2 sets \"filed\"");
    assert!(conflict[0].contains(&want), "{conflict:?}");

    for (name, text, part) in [
        ("key.toml", "\nnmae = \"x\"\n", "unknown key \"nmae\" (file"),
        (
            "key.toml",
            "\nnmae = \"x\"\n",
            "line 2); did you mean name?",
        ),
        ("kind.toml", "name = 1.5\n", "not a float"),
        ("table.toml", "[name]\nx = 1\n", "not a table"),
        ("syntax.toml", "name = \"a\"\nmax-txn-ops = = 3\n", "line 2"),
        (
            "value.toml",
            "heartbeat-interval = 100\n",
            "a unit is missing",
        ),
        (
            "twice.toml",
            "name = \"a\"\nname = \"b\"\n",
            "duplicate key",
        ),
    ] {
        let file = dir.write(name, text);
        let lines = problems(parse(&[("config", &file)], &[]));
        assert_eq!(lines.len(), 1, "{lines:?}");
        assert!(lines[0].contains(part), "{part:?} is not in {lines:?}");
    }

    let lines = problems(parse(&[("config", "no/such/file")], &[]));
    assert!(
        lines[0].contains("\"no/such/file\" (flag --config): No such file"),
        "{lines:?}"
    );
}

#[test]
fn schemes_share_one_listener() {
    let dir = TempDir::new();
    let pair = Pair::valid(&dir);
    let settings = parse_valid(&[
        (
            "listen-client-urls",
            "http://127.0.0.1:0,https://127.0.0.1:0,https://[::1]:0",
        ),
        ("cert-file", &pair.cert),
        ("key-file", &pair.key),
    ]);
    let clients: Vec<_> = settings
        .listen
        .clients
        .iter()
        .map(|c| (c.plain, c.tls))
        .collect();
    assert_eq!(clients, [(true, true), (false, true)]);
    assert!(settings.tls.is_some());
}

/// Paths of a certificate and its key.
pub(super) struct Pair {
    pub(super) cert: String,
    pub(super) key: String,
}

impl Pair {
    pub(super) fn valid(dir: &TempDir) -> Self {
        Self::of(dir, "good", |_| {})
    }

    fn of(dir: &TempDir, name: &str, edit: impl FnOnce(&mut rcgen::CertificateParams)) -> Self {
        let mut params = rcgen::CertificateParams::new(["localhost".to_owned()]).expect("params");
        edit(&mut params);
        let key = rcgen::KeyPair::generate().expect("a key");
        let cert = params.self_signed(&key).expect("a certificate");
        Self {
            cert: dir.write(&format!("{name}.crt"), &cert.pem()),
            key: dir.write(&format!("{name}.key"), &key.serialize_pem()),
        }
    }
}

fn assert_tls_rejected(cert: &str, key: &str, part: &str) {
    let lines = problems(parse(
        &[
            ("listen-client-urls", "https://127.0.0.1:0"),
            ("cert-file", cert),
            ("key-file", key),
        ],
        &[],
    ));
    assert_eq!(lines.len(), 1, "{lines:?}");
    assert!(lines[0].contains(part), "{part:?} is not in {lines:?}");
}

#[test]
fn validates_certificate_files() {
    let dir = TempDir::new();
    let valid = Pair::valid(&dir);
    let other = Pair::of(&dir, "other", |_| {});
    let expired = Pair::of(&dir, "expired", |params| {
        params.not_after = rcgen::date_time_ymd(2020, 1, 1);
    });
    let early = Pair::of(&dir, "early", |params| {
        params.not_before = rcgen::date_time_ymd(4000, 1, 1);
    });
    let nameless = Pair::of(&dir, "nameless", |params| params.subject_alt_names.clear());

    let client = Pair::of(&dir, "client", |params| {
        params.extended_key_usages = vec![rcgen::ExtendedKeyUsagePurpose::ClientAuth];
    });
    let encrypted = dir.write(
        "encrypted.key",
        "-----BEGIN ENCRYPTED PRIVATE KEY-----\nMII=\n-----END ENCRYPTED PRIVATE KEY-----\n",
    );
    let text = dir.write("text", "hello\n");
    let missing = dir.join("missing").to_string_lossy().into_owned();

    assert_tls_rejected(&missing, &valid.key, "cert-file: ");
    assert_tls_rejected(&missing, &valid.key, "(flag --cert-file): No such file");
    assert_tls_rejected(&valid.cert, &missing, "(flag --key-file): No such file");
    assert_tls_rejected(&text, &valid.key, "contains no certificate");
    assert_tls_rejected(&valid.cert, &text, "contains no private key");
    assert_tls_rejected(&valid.cert, &other.key, "does not match the certificate");
    assert_tls_rejected(&nameless.cert, &nameless.key, "no subject alternative name");
    assert_tls_rejected(&client.cert, &client.key, "lacks serverAuth");
    assert_tls_rejected(&valid.cert, &encrypted, "is encrypted");

    // As in etcd, a certificate outside of its validity period does not prevent the start.
    for pair in [&expired, &early] {
        let https = ("listen-client-urls", "https://127.0.0.1:0");
        let files = [https, ("cert-file", &pair.cert), ("key-file", &pair.key)];
        assert!(parse(&files, &[]).is_ok(), "{}", pair.cert);
    }

    // Group read access is allowed; any other access by group or others is not.
    for mode in [0o644, 0o604, 0o660, 0o602] {
        dir.set_mode("good.key", mode);
        let expected =
            format!("(mode {mode:04o}), who could impersonate this member; run chmod 600 ");
        assert_tls_rejected(&valid.cert, &valid.key, &expected);
    }

    dir.set_mode("good.key", 0o640);
    assert_tls_rejected(&nameless.cert, &valid.key, "does not match the certificate");
}

#[test]
fn tls_requires_cert_and_key() {
    let https = ("listen-client-urls", "https://127.0.0.1:0");
    for (flags, part) in [
        (vec![https, ("cert-file", "x")], "key-file: missing"),
        (vec![https, ("key-file", "x")], "cert-file: missing"),
        (
            vec![("trusted-ca-file", "x")],
            "missing; required with trusted-ca-file",
        ),
    ] {
        let lines = problems(parse(&flags, &[]));
        assert!(lines[0].contains(part), "{part:?} is not in {lines:?}");
    }
}

#[test]
fn default_data_dir_must_be_writable() {
    let result = read(Vec::new(), std::iter::empty());
    let writable = rustix::fs::access("/var/lib", rustix::fs::Access::WRITE_OK).is_ok();
    match result {
        Ok(settings) => assert_eq!(settings.data_dir, Path::new("/var/lib/kvorum")),
        Err(lines) => {
            assert!(!writable, "{lines:?}");
            assert!(lines[0].to_string().contains("--data-dir"), "{lines:?}");
        }
    }
}
