//! Tests of the peer transport's settings.

use kvorum_test_support::TempDir;

use super::{Pair, assert_rejected, parse, parse_valid, problems};

/// Setting, invalid value, and text expected in its error.
const BAD_VALUES: &[(&str, &str, &str)] = &[
    ("listen-peer-urls", "", "omit it to disable the listener"),
    (
        "listen-peer-urls",
        "http://127.0.0.1:2380",
        "can read and modify all data; use https:// with --peer-cert-file",
    ),
    (
        "listen-peer-urls",
        "node1:2380",
        "missing scheme; use http://node1:2380",
    ),
    (
        "initial-advertise-peer-urls",
        "https://a:0",
        "port 0 cannot be advertised",
    ),
    (
        "initial-advertise-peer-urls",
        "https://a:1/x",
        "unexpected \"/x\" after the port",
    ),
    ("peer-allow-plaintext", "yes", "use true or false"),
    (
        "peer-client-cert-auth",
        "false",
        "members always verify each other's certificates",
    ),
    ("peer-cert-allowed-cn", "a", "cannot be enforced"),
    ("peer-cert-allowed-hostname", "a", "cannot be enforced"),
];

#[test]
fn rejects_invalid_values() {
    for (key, value, part) in BAD_VALUES {
        assert_rejected(key, value, part);
    }
}

#[test]
fn validates_peer_listeners() {
    let plain = [
        ("listen-peer-urls", "http://127.0.0.1:2380"),
        ("peer-allow-plaintext", "true"),
    ];
    let settings = parse_valid(&plain);
    assert!(settings.peers.allow_plaintext && settings.peers.tls.is_none());
    assert_eq!(
        settings.listen.peers[0].to_string(),
        "http://127.0.0.1:2380"
    );

    let none = parse_valid(&[]);
    assert!(none.listen.peers.is_empty() && none.peers.advertise.is_empty());
    let alone = [("initial-cluster", "a=https://x:1,b=https://y:1")];
    let lines = problems(parse(&alone, &[]));
    assert!(
        lines[0].contains("initial-cluster lists other members"),
        "{lines:?}"
    );

    let lines = problems(parse(
        &[
            ("listen-peer-urls", "http://0.0.0.0:2380"),
            ("peer-allow-plaintext", "true"),
        ],
        &[],
    ));
    assert!(
        lines[0].contains("add --initial-advertise-peer-urls"),
        "{lines:?}"
    );
}

#[test]
fn peer_tls_requires_all_files_and_both_usages() {
    use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};

    let dir = TempDir::new();
    let member = Pair::of(&dir, "member", |params| {
        params.extended_key_usages = vec![ClientAuth, ServerAuth];
    });
    let server = Pair::of(&dir, "server", |params| {
        params.extended_key_usages = vec![ServerAuth];
    });
    let other = Pair::of(&dir, "other", |_| {});
    let https = ("listen-peer-urls", "https://127.0.0.1:0");

    let files = |pair: &Pair| {
        [
            ("peer-cert-file", pair.cert.clone()),
            ("peer-key-file", pair.key.clone()),
            ("peer-trusted-ca-file", pair.cert.clone()),
        ]
    };
    let lines = |files: &[(&'static str, String)]| {
        let mut flags = vec![https];
        flags.extend(files.iter().map(|(name, path)| (*name, path.as_str())));
        problems(parse(&flags, &[]))[0].clone()
    };

    let all = files(&member);
    let flags: Vec<_> = [https]
        .into_iter()
        .chain(all.iter().map(|(name, path)| (*name, path.as_str())))
        .collect();
    assert!(parse_valid(&flags).peers.tls.is_some());
    assert!(parse_valid(&[https]).trust.peers && !parse_valid(&flags).trust.peers);

    let two = lines(&all[..2]);
    assert!(two.starts_with("peer-trusted-ca-file: missing"), "{two}");
    let usage = lines(&files(&server));
    assert!(usage.contains("lacks clientAuth"), "{usage}");

    let mut mixed = files(&member);
    mixed[1].1.clone_from(&other.key);
    let mixed = lines(&mixed);
    assert!(
        mixed.starts_with("peer-key-file") && mixed.contains("does not match"),
        "{mixed}"
    );

    let text = dir.write("text", "hello\n");
    let mut no_ca = files(&member);
    no_ca[2].1 = text;
    let no_ca = lines(&no_ca);
    assert!(
        no_ca.starts_with("peer-trusted-ca-file") && no_ca.contains("contains no certificate"),
        "{no_ca}"
    );
}
