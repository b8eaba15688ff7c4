//! Tests of the translation of etcd's configuration.

use std::ffi::OsString;
use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;

use kvorum_settings::{self as catalog, host_settings};
use kvorum_test_support::TempDir;

use super::values::switch;
use super::*;
use crate::config::tests::Pair;

fn read_with(args: &str, variables: &[(&str, &str)]) -> anyhow::Result<HostSettings> {
    let args = args.split_whitespace().map(OsString::from).collect();
    let EtcdCommand::Start(flags) = parse(args)? else {
        anyhow::bail!("expected a start command");
    };
    let variables = variables
        .iter()
        .map(|(name, value)| (name.into(), value.into()));
    read(&flags, variables).map_err(|problems| anyhow::anyhow!(crate::config::describe(&problems)))
}

fn value(config: &HostSettings, name: &str) -> Option<String> {
    let settings = config.effective();
    settings.into_iter().find(|s| s.name == name)?.value
}

/// Flags that kubeadm generates, except for the certificate flags.
const KUBEADM: &str = "--advertise-client-urls=http://10.0.0.1:2379 --data-dir=/var/lib/etcd \
    --feature-gates=InitialCorruptCheck=true --initial-advertise-peer-urls=http://10.0.0.1:2380 \
    --initial-cluster=cp1=http://10.0.0.1:2380 --listen-client-urls=http://127.0.0.1:2379,http://10.0.0.1:2379 \
    --listen-metrics-urls=http://127.0.0.1:2381 --listen-peer-urls=http://10.0.0.1:2380 --name=cp1 \
    --snapshot-count=10000 --watch-progress-notify-interval=5s";

#[test]
fn flags_env_and_file_are_equivalent() {
    let by_flags = read_with(KUBEADM, &[]).expect("accepted");
    assert_eq!(by_flags.warnings, Vec::<String>::new());
    assert_eq!(
        value(&by_flags, "watch-progress-notify-interval").as_deref(),
        Some("5s")
    );

    let flags = KUBEADM
        .split_whitespace()
        .filter_map(|flag| flag[2..].split_once('='));
    let variables: Vec<_> = flags
        .clone()
        .map(|(name, value)| {
            (
                format!("ETCD_{}", name.to_uppercase().replace('-', "_")),
                value,
            )
        })
        .collect();
    let variables: Vec<_> = variables
        .iter()
        .map(|(name, value)| (name.as_str(), *value))
        .collect();

    let by_variables = read_with("", &variables).expect("accepted");
    let lines = flags.map(|(name, value)| match name {
        "watch-progress-notify-interval" => format!("{name}: 5000000000\n"),
        _ => format!("{name}: {value}\n"),
    });
    let file = std::env::temp_dir().join(format!("kvorum-etcd-{}.yaml", std::process::id()));
    std::fs::write(&file, lines.collect::<String>()).expect("written");

    let by_file = read_with(
        "--name ignored",
        &[("ETCD_CONFIG_FILE", &file.to_string_lossy())],
    );
    let _ = std::fs::remove_file(&file);
    let values = |config: &HostSettings| {
        host_settings()
            .map(|key| value(config, key.name))
            .collect::<Vec<_>>()
    };
    assert_eq!(values(&by_flags), values(&by_variables));
    assert_eq!(values(&by_flags), values(&by_file.expect("accepted")));
}

#[test]
fn uses_etcd_defaults() {
    let config = read_with(
        "",
        &[("KVORUM_LISTEN_CONSOLE_URL", "https://127.0.0.1:2382")],
    )
    .expect("accepted");

    for (name, expected) in [
        ("name", "default"),
        ("data-dir", "default.etcd/member/kvorum"),
        ("listen-client-urls", "http://localhost:2379"),
        ("listen-peer-urls", "http://localhost:2380"),
        ("listen-console-url", "https://127.0.0.1:2382"),
        ("election-timeout", "1000ms"),
    ] {
        assert_eq!(value(&config, name).as_deref(), Some(expected), "{name}");
    }
}

/// As in the `docker run` commands in etcd's release notes and in Compose files.
#[test]
fn accepts_wildcard_advertise_urls() {
    let args = "--name s1 --listen-client-urls http://0.0.0.0:2379 --advertise-client-urls http://0.0.0.0:2379 \
        --listen-peer-urls http://0.0.0.0:2380 --initial-advertise-peer-urls http://0.0.0.0:2380 \
        --initial-cluster s1=http://0.0.0.0:2380";
    let config = read_with(args, &[]).expect("accepted");
    let advertised = value(&config, "advertise-client-urls");
    assert_eq!(advertised.as_deref(), Some("http://localhost:2379"));
    assert_eq!(config.warnings.len(), 3, "{:?}", config.warnings);
}

#[test]
fn converts_values() {
    for (args, name, expected) in [
        ("-heartbeat-interval 50", "heartbeat-interval", "50ms"),
        (
            "--grpc-keepalive-interval=1h30m0s",
            "grpc-keepalive-interval",
            "90m",
        ),
        (
            "--experimental-watch-progress-notify-interval=100ms",
            "watch-progress-notify-interval",
            "100ms",
        ),
        ("--quota-backend-bytes=-1", "quota-backend-bytes", "1024TiB"),
        ("--log-level=panic", "log-level", "error"),
        ("--name=a --name=b", "name", "b"),
        ("--max-txn-ops=0x1_00", "max-txn-ops", "256"),
        (
            "--grpc-keepalive-timeout=1m0.5s",
            "grpc-keepalive-timeout",
            "60500ms",
        ),
        (
            "--auto-compaction-retention=0.5h",
            "auto-compaction-retention",
            "30m",
        ),
        ("--log-format console", "log-format", "text"),
        (
            "--listen-client-urls=http://127.0.0.1:1 --advertise-client-urls=http://127.0.0.1:1 \
             --listen-client-http-urls=http://127.0.0.1:2",
            "listen-client-urls",
            "http://127.0.0.1:1,http://127.0.0.1:2",
        ),
        (
            "--strict-reconfig-check=f",
            "strict-reconfig-check",
            "false",
        ),
    ] {
        let config = read_with(args, &[]).expect(args);
        assert_eq!(value(&config, name).as_deref(), Some(expected), "{args}");
    }
}

#[test]
fn rejects_or_warns_about_unsupported_flags() {
    for (args, part) in [
        ("--nmae=a", "unknown flag --nmae"),
        ("serve", "\"serve\" is not a valid flag"),
        ("gateway start", "is not supported"),
        ("--name", "--name requires a value"),
        (
            "--heartbeat-interval=1s",
            "heartbeat-interval: \"1s\" (flag --heartbeat-interval): must be an integer",
        ),
        (
            "--feature-gates=Speed=true",
            "unknown feature gate \"Speed\"",
        ),
        (
            "--max-learners=1 --experimental-max-learners=1",
            "at the same time",
        ),
        ("--cipher-suites=TLS_NONE", "unexpected TLS cipher suite"),
        ("--discovery-srv=example.com", "initial-cluster"),
        ("--config-file=/none.yaml", "file /none.yaml: No such file"),
    ] {
        let error = read_with(args, &[]).expect_err(args).to_string();
        assert!(error.contains(part), "{args}: {error}");
    }

    let config = read_with(
        "--wal-dir=/fast --max-wals 9 --force-new-cluster=false --enable-pprof=false --pre-vote",
        &[("ETCD_SPEED", "1"), ("ETCD_INITIAL_CLUSTER", "")],
    );
    let warnings = config.expect("accepted").warnings;
    assert_eq!(warnings.len(), 2, "{warnings:?}");
    assert!(
        warnings[1].contains("mount the faster disk"),
        "{warnings:?}"
    );
    assert!(warnings[0].contains("ETCD_SPEED"), "{warnings:?}");
}

#[test]
fn certificate_users_require_client_cert_auth() {
    let dir = TempDir::new();
    let Pair { cert, key } = Pair::valid(&dir);
    let files = format!(
        "--listen-client-urls=https://127.0.0.1:1 --cert-file={cert} --key-file={key} --trusted-ca-file={cert}"
    );

    for (more, expected) in [
        ("", false),
        (" --client-cert-auth=false", false),
        (" --client-cert-auth", true),
    ] {
        let config = read_with(&format!("{files}{more}"), &[]).expect("accepted");
        assert_eq!(config.certificate_users, expected, "{more}");
    }
}

#[test]
fn world_readable_key_only_warns() {
    let keys = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../database/member/src/auth_tokens/jwt"
    );
    let key = std::env::temp_dir().join(format!("kvorum-etcd-{}.key", std::process::id()));
    std::fs::copy(format!("{keys}/rsa_test_key.pem"), &key).expect("copied");
    std::fs::set_permissions(&key, Permissions::from_mode(0o644)).expect("chmod");

    let token = format!(
        "jwt,pub-key={keys}/rsa_test_public.pem,priv-key={},sign-method=RS256",
        key.display()
    );
    let config = read_with(&format!("--auth-token={token}"), &[]);
    let native = crate::config::read(vec![(catalog::AUTH_TOKEN, token)], std::iter::empty());
    let _ = std::fs::remove_file(&key);
    let warnings = config.expect("accepted").warnings;
    assert!(
        warnings.len() == 1 && warnings[0].contains("chmod 600"),
        "{warnings:?}"
    );

    let error = crate::config::describe(&native.expect_err("rejected outside etcd mode"));
    assert!(error.contains("chmod 600"), "{error}");
}

#[test]
fn yaml_booleans_only_in_file() {
    for (word, expected) in [("Yes", true), ("off", false)] {
        let file = ConfigSource::File("etcd.yaml".into(), 1);
        assert_eq!(switch(word, &file), Some(expected), "{word}");
        assert_eq!(
            switch(word, &ConfigSource::Flag("pre-vote")),
            None,
            "{word}"
        );
    }
}

#[test]
fn nested_keys_map_to_prefixed_flags() {
    let text = "client-transport-security:\n  cert-file: a\n  allowed-hostname: b\n\
                peer-transport-security: {auto-tls: true, allowed-cn: c}\nlog-outputs: [stderr, x]\n";
    let values = file::read(text).expect("well formed");
    let lines: Vec<_> = values
        .iter()
        .map(|v| format!("{}={} {}", v.name, v.value, v.line))
        .collect();
    assert_eq!(
        lines,
        [
            "cert-file=a 2",
            "client-cert-allowed-hostname=b 3",
            "peer-auto-tls=true 4",
            "peer-cert-allowed-cn=c 4",
            "log-outputs=stderr,x 5"
        ]
    );
    assert_eq!(file::read("# nothing\n"), Ok(Vec::new()));

    for broken in ["- a", "name: {a: [", "a: b: c"] {
        assert!(file::read(broken).is_err(), "{broken}");
    }
}

/// Reads a configuration file beside these flags.
fn read_file(text: &str, args: &str) -> anyhow::Result<HostSettings> {
    let dir = TempDir::new();
    let file = dir.write("etcd.yaml", text);
    read_with(&format!("--config-file={file} {args}"), &[])
}

/// The expected values are those of etcd's YAML library.
#[test]
fn merges_keys_as_etcd_does() {
    let anchors = "x-a: &a {name: a, max-txn-ops: 200}\nx-b: &b {name: b, cors: 'http://b'}\n\
                   x-c: &c {<<: *b, name: c}\nx-origin: {cors: &origin 'http://d'}\nx-used: [*origin]\n";
    for (text, name, operations) in [
        ("<<: [*a, *c]", "a", "200"),
        ("<<: [*c, *a]", "c", "200"),
        ("<<: *c\nname: own", "own", "128"),
        ("name: own\n<<: *c", "c", "128"),
    ] {
        let config = read_file(&format!("{anchors}{text}"), "").expect(text);
        let values = ["name", "max-txn-ops", "cors"].map(|name| value(&config, name));
        let expected = [name, operations, "http://b"].map(|text| Some(text.to_owned()));
        assert_eq!(values, expected, "{text}");
    }

    let dir = TempDir::new();
    let Pair { cert, key } = Pair::valid(&dir);
    let text = format!(
        "x-tls: &tls\n  client-cert-auth: true\n  trusted-ca-file: {cert}\nlisten-client-urls: https://127.0.0.1:1\n\
         client-transport-security:\n  <<: *tls\n  cert-file: {cert}\n  key-file: {key}\n"
    );
    let config = read_file(&text, "").expect("accepted");
    assert!(config.certificate_users);
    assert_eq!(value(&config, "trusted-ca-file"), Some(cert));
}

#[test]
fn ignored_restriction_stops_the_start() {
    const IGNORED: &str = "more open than configured";
    let assert_rejected = |result: anyhow::Result<HostSettings>, case: &str, part: &str| {
        let error = result.expect_err(case).to_string();
        assert!(error.contains(part), "{case}: {error}");
    };

    for (text, part) in [
        ("client-cert-auht: true", IGNORED),
        ("client_cert_auth: true", IGNORED),
        ("allowed-cn: [a]", IGNORED),
        ("client-transport-security: {verify: true}", IGNORED),
        ("client-transport-securty: {verify: true}", IGNORED),
        ("peer-transport-security: {ca-file: a}", IGNORED),
        (
            "peer-transport-security: {peer-client-cert-auth: true}",
            IGNORED,
        ),
        (
            "etcd: {peer-transport-security: {allowed-cn: [a]}}",
            IGNORED,
        ),
        ("x-unused: &a {client-cert-auth: true}", IGNORED),
        ("ClientTLSInfo: {CRLFile: a}", IGNORED),
        ("name: a\n---\ntls-min-version: TLS1.3", IGNORED),
        ("cors: 'http://a'\n<<: {cors: '*'}", "the first key"),
        ("<<: a", "takes a mapping"),
        ("peer-transport-security: {allowed-cn: ['a, b']}", "comma"),
    ] {
        assert_rejected(read_file(text, ""), text, part);
    }

    for args in ["--client-cert-auth", "--tls-min-version=TLS1.3"] {
        assert_rejected(read_file("name: a", args), args, IGNORED);
    }
    for args in [
        "--client-cert-auth",
        "--trusted-ca-file=a",
        "--peer-client-cert-auth",
        "--peer-auto-tls --listen-peer-urls=https://127.0.0.1:1 --peer-cert-allowed-cn=a",
    ] {
        assert_rejected(read_with(args, &[]), args, IGNORED);
    }
    for name in ["ETCD_CA_FILE", "ETCD_CLIENT_CERTS_AUTH"] {
        assert_rejected(read_with("", &[(name, "true")]), name, IGNORED);
    }
}

#[test]
fn other_ignored_settings_only_warn() {
    let text = "proxy: 'off'\ntls-min-version: TLS1.3\n\
                client-transport-security: {ca-file: , verify: false, skip-client-san-verification: true}";
    let args = "--tls-min-version=TLS1.3 --client-cert-auth=false --cors=* --name=a";
    read_file(text, args).expect("accepted");

    let variables = ["ETCD_PORT", "ETCD_CERT", "ETCD_CA_CERT_FILE"].map(|name| (name, "a"));
    let config = read_with("--cert-file=a --key-file=b", &variables).expect("accepted");
    assert_eq!(config.warnings.len(), 4, "{:?}", config.warnings);
}

#[test]
fn ignored_demand_for_certificates_only_warns_beside_a_trusted_ca() {
    let dir = TempDir::new();
    let Pair { cert, key } = Pair::valid(&dir);
    let files = format!("cert-file: {cert}, key-file: {key}");
    let trusted = format!("trusted-ca-file: {cert}");
    let file = |clients: &str, peers: &str| {
        format!(
            "listen-client-urls: https://127.0.0.1:1\nlisten-peer-urls: https://127.0.0.1:2\n\
             client-transport-security: {{ca-file: a, {files}, {clients}}}\n\
             peer-transport-security: {{peer-client-cert-auth: true, log-level: info, {files}, {peers}}}"
        )
    };

    let args = "--client-cert-auth --peer-client-cert-auth";
    read_file(&file(&trusted, &trusted), args).expect("both sides are verified");
    for (text, lost) in [
        (file("", &trusted), "client-transport-security.ca-file"),
        (file(&trusted, ""), "security.peer-client-cert-auth"),
    ] {
        let error = read_file(&text, "").expect_err(lost).to_string();
        assert!(error.contains(lost), "{error}");
    }

    let args =
        format!("--listen-client-urls=https://127.0.0.1:1 --cert-file={cert} --key-file={key}");
    let variables = [("ETCD_CA_FILE", &*cert), ("ETCD_TRUSTED_CA_FILE", &*cert)];
    read_with(&args, &variables).expect("clients are verified");
}

/// Renders the manual's list of etcd flags.
fn manual_text() -> String {
    let mut same = Vec::new();
    let mut others: Vec<(String, Vec<String>)> = Vec::new();
    for flag in FLAGS {
        let meaning = match flag.effect {
            Effect::Is(_) => {
                same.push(format!("`{}`", flag.name));
                continue;
            }
            Effect::Own(meaning) => meaning.to_owned(),
            Effect::NotNeeded(reason) => format!("not needed: {reason}"),
            Effect::Ignored(reason) => format!("**no effect**: {reason}"),
            Effect::Rejected(reason) => format!("**unsupported**: {reason}"),
        };

        let name = format!("`{}`", flag.name);
        match others.iter_mut().find(|(known, _)| *known == meaning) {
            Some((_, names)) => names.push(name),
            None => others.push((meaning, vec![name])),
        }
    }

    let rows = others
        .iter()
        .map(|(meaning, names)| format!("| {} | {meaning} |\n", names.join(", ")));
    format!(
        "{}.\n\n| etcd flag | In kvorum |\n|---|---|\n{}",
        same.join(", "),
        rows.collect::<String>()
    )
}

#[test]
fn manual_lists_all_flags() {
    let page = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../assets/manual/replace-etcd.md"
    );
    let page = std::fs::read_to_string(page).expect("the page exists");
    let expected = manual_text();

    assert!(
        page.replace('\n', " ")
            .contains(&expected.replace('\n', " ")),
        "the page lacks:\n{expected}"
    );
}

#[test]
fn wildcard_peer_listener_advertises_its_entry_in_the_initial_cluster() {
    let args = "--name s1 --listen-peer-urls http://0.0.0.0:2380 --initial-cluster s1=http://s1:2380,s10=http://s10:2380";
    let config = read_with(args, &[]).expect("accepted");
    assert_eq!(config.peers.advertise, ["http://s1:2380"]);
}

#[test]
fn variable_that_resembles_a_restriction_only_warns_if_that_is_in_effect() {
    let dir = TempDir::new();
    let Pair { cert, key } = Pair::valid(&dir);
    let tls =
        format!("--listen-client-urls=https://127.0.0.1:1 --cert-file={cert} --key-file={key}");
    let path = [("ETCD_CLIENT_CERT_PATH", "/etc/ssl/client.pem")];

    let error = read_with(&tls, &path).expect_err("it may be the only restriction");
    assert!(error.to_string().contains("more open"), "{error}");
    for more in ["", " --client-cert-auth"] {
        read_with(&format!("{tls} --trusted-ca-file={cert}{more}"), &path).expect(more);
    }

    let version = [("ETCD_TLS_MIN_VERSIONS", "TLS1.3")];
    read_with(&tls, &version).expect_err("it is misspelled");
    read_with(&format!("{tls} --tls-min-version=TLS1.3"), &version).expect("it is set");
}
