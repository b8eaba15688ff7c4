//! Tests of the cluster CA's settings.

use std::time::Duration;

use kvorum_test_support::TempDir;

use super::{Pair, parse, parse_valid, problems};

const HTTPS: (&str, &str) = ("listen-client-urls", "https://127.0.0.1:0");

#[test]
fn listeners_without_files_use_cluster_ca() {
    let plain = parse_valid(&[("listen-client-urls", "http://127.0.0.1:0")]);
    assert!(!plain.trust.clients && !plain.trust.peers);
    let own = parse_valid(&[HTTPS, ("listen-peer-urls", "https://127.0.0.1:0")]);
    assert!(own.trust.clients && own.trust.peers && own.trust.client_cert_auth);
    assert_eq!(
        own.trust.lifetimes.node,
        Duration::from_secs(30 * 24 * 3600)
    );

    let dir = TempDir::new();
    let pair = Pair::valid(&dir);
    let files = [
        HTTPS,
        ("cert-file", &pair.cert),
        ("key-file", &pair.key),
        ("member-cert-ttl", "90s"),
    ];
    let files = parse_valid(&files);
    assert!(!files.trust.clients && !files.trust.client_cert_auth);
    assert_eq!(files.trust.lifetimes.node, Duration::from_secs(90));
}

#[test]
fn client_cert_auth_must_match_files() {
    let dir = TempDir::new();
    let pair = Pair::valid(&dir);
    let pair_flags = [HTTPS, ("cert-file", &pair.cert), ("key-file", &pair.key)];
    let first_error = |more: &[(&'static str, &str)]| {
        let flags: Vec<_> = pair_flags.iter().chain(more).copied().collect();
        problems(parse(&flags, &[]))[0].clone()
    };
    let missing = first_error(&[("client-cert-auth", "true")]);
    assert!(missing.contains("requires trusted-ca-file"), "{missing}");

    let both = first_error(&[
        ("client-cert-auth", "false"),
        ("trusted-ca-file", &pair.cert),
    ]);
    assert!(both.contains("remove one of the two"), "{both}");

    let optional = parse_valid(&[HTTPS, ("client-cert-auth", "false")]);
    assert!(!optional.trust.client_cert_auth);
}

#[test]
fn rejects_cluster_ca_with_static_bootstrap() {
    let cluster = ("initial-cluster", "a=https://x:1,b=https://y:1");
    let flags = [
        HTTPS,
        ("listen-peer-urls", "https://127.0.0.1:0"),
        ("name", "a"),
        cluster,
    ];
    let lines = problems(parse(&flags, &[]));
    assert!(lines[0].starts_with("initial-cluster"), "{lines:?}");
    assert!(lines[0].contains("`kvorum join`"), "{lines:?}");
}

#[test]
fn static_bootstrap_error_names_console() {
    let flags = [
        ("listen-client-urls", "http://127.0.0.1:0"),
        ("listen-peer-urls", "http://127.0.0.1:0"),
        ("peer-allow-plaintext", "true"),
        ("name", "a"),
        ("initial-cluster", "a=http://x:1,b=http://y:1"),
        ("initial-advertise-peer-urls", "http://x:1"),
    ];
    let lines = problems(parse(&flags, &[]));
    assert!(lines[0].starts_with("listen-console-url"), "{lines:?}");

    let none = [&flags[..], &[("listen-console-url", "none")]].concat();
    assert!(!parse_valid(&none).trust.is_enabled());
}

#[test]
fn console_without_login_requires_loopback() {
    let wildcard = ("listen-console-url", "https://0.0.0.0:2382");
    let lines = problems(parse(&[HTTPS, wildcard, ("console-login", "off")], &[]));
    assert!(lines[0].starts_with("listen-console-url"), "{lines:?}");
    let remedy = "add --console-login required";
    assert!(lines[0].contains(remedy), "{lines:?}");
    parse_valid(&[HTTPS, wildcard]);
}

#[test]
fn advertise_derives_all_urls() {
    let settings = parse_valid(&[("advertise", "10.0.0.1")]);
    let clients: Vec<_> = settings
        .listen
        .clients
        .iter()
        .map(|client| (client.address.to_string(), client.tls, client.plain))
        .collect();

    let secure = |address: &str| (address.to_owned(), true, false);
    assert_eq!(clients, [secure("10.0.0.1:2379"), secure("127.0.0.1:2379")]);
    assert_eq!(settings.advertise_client_urls, ["https://10.0.0.1:2379"]);
    assert_eq!(settings.peers.advertise, ["https://10.0.0.1:2380"]);

    let named = parse_valid(&[
        ("advertise", "node1.example"),
        ("listen-client-urls", "https://127.0.0.1:1"),
    ]);
    assert_eq!(named.listen.clients.len(), 1);
    assert_eq!(named.listen.peers[0].to_string(), "https://[::]:2380");
}

#[test]
fn applications_share_a_directory_only_with_one_group() {
    let dir = TempDir::new();
    let is_valid = |second: &str| {
        let text = format!(
            "[applications.a]\nall-keys = true\ncertificate-dir = '/srv/a'\ngroup = 'unknown'\n\
             [applications.b]\nall-keys = true\n{second}"
        );
        super::parse(&[("config", &dir.write("kvorum.toml", &text))], &[]).is_ok()
    };

    assert!(is_valid("certificate-dir = '/srv/b'"));
    assert!(is_valid("certificate-dir = '/srv/a'\ngroup = 'unknown'"));
    assert!(!is_valid("certificate-dir = '/srv/a/'"));
    assert!(!is_valid("certificate-dir = '/srv/a'\ngroup = 'other'"));
    assert!(!is_valid("group = 'other'"));
}
