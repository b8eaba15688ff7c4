//! Tests of the console's settings.

use kvorum_test_support::TempDir;

use super::{Pair, assert_rejected, parse, parse_valid, problems};

/// Setting, invalid value, and text expected in its error.
const BAD_VALUES: &[(&str, &str, &str)] = &[
    (
        "listen-console-url",
        "http://0.0.0.0:2382",
        "http:// is only allowed on loopback; use https://0.0.0.0:2382",
    ),
    (
        "listen-console-url",
        "http://127.0.0.1:1,http://127.0.0.1:3",
        "only one URL",
    ),
    ("console-login", "on", "must be one of required, off"),
    (
        "console-acme-email",
        "a@example.com",
        "requires console-acme-names",
    ),
    (
        "console-acme-directory",
        "https://ca.example/dir",
        "requires console-acme-names",
    ),
    (
        "console-acme-ca-file",
        "/ca.crt",
        "requires console-acme-names",
    ),
];

#[test]
fn rejects_invalid_values() {
    for (key, value, part) in BAD_VALUES {
        assert_rejected(key, value, part);
    }
}

#[test]
fn acme_requires_tls() {
    let flags = [
        ("listen-console-url", "http://127.0.0.1:1"),
        ("console-allow-plaintext", "true"),
        ("console-acme-names", "a.example.com"),
    ];
    let lines = problems(parse(&flags, &[]));
    assert!(lines[0].contains("requires TLS"), "{lines:?}");
}

/// Returns the flags for an HTTPS console, followed by `more`.
fn https_flags(
    dir: &TempDir,
    url: &str,
    more: &[(&'static str, &str)],
) -> Vec<(&'static str, String)> {
    let pair = Pair::valid(dir);
    let base = [
        ("listen-console-url", url),
        ("cert-file", &pair.cert),
        ("key-file", &pair.key),
    ];
    let all = base.iter().chain(more);
    all.map(|(key, value)| (*key, (*value).to_owned()))
        .collect()
}

fn borrowed<'a>(flags: &'a [(&'static str, String)]) -> Vec<(&'static str, &'a str)> {
    flags.iter().map(|(key, value)| (*key, &**value)).collect()
}

#[test]
fn remote_console_requires_login() {
    let dir = TempDir::new();
    let wildcard = "https://0.0.0.0:2382";
    let login = [("console-login", "required")];
    let flags = https_flags(&dir, wildcard, &login);
    assert!(parse_valid(&borrowed(&flags)).listen.console.is_some());

    let flags = https_flags(&dir, wildcard, &[("console-login", "off")]);
    let lines = problems(parse(&borrowed(&flags), &[]));
    assert!(
        lines[0].contains("add --console-login required"),
        "{lines:?}"
    );
}

#[test]
fn validates_acme_settings() {
    let dir = TempDir::new();
    let url = "https://127.0.0.1:2382";
    let names = [
        ("console-acme-names", "a.example.com, b.example.com"),
        ("console-acme-email", "ops@example.com"),
    ];
    let flags = https_flags(&dir, url, &names);
    let acme = parse_valid(&borrowed(&flags))
        .console_acme
        .expect("ACME enabled");
    assert_eq!(acme.names, ["a.example.com", "b.example.com"]);
    assert_eq!(acme.contacts, ["mailto:ops@example.com"]);
    assert_eq!(
        acme.directory_url,
        kvorum_pki::acme::LETS_ENCRYPT_PRODUCTION_DIRECTORY
    );
    assert!(acme.cache_dir.ends_with("acme") && acme.directory_ca_pem.is_none());

    let no_pem = dir.write("no.pem", "nothing");
    for (key, value, part) in [
        ("console-acme-names", "localhost", "is not a DNS name"),
        ("console-acme-names", "10.0.0.1", "is not a DNS name"),
        ("console-acme-names", ",", "1 to 100 names"),
        (
            "console-acme-directory",
            "http://ca.example",
            "must be an https:// URL",
        ),
        ("console-acme-email", "invalid", "invalid email address"),
        (
            "console-acme-ca-file",
            &*no_pem,
            "no certificate in PEM form",
        ),
        ("console-acme-ca-file", "/no/such/file", "No such file"),
    ] {
        let more = match key {
            "console-acme-names" => vec![(key, value)],
            _ => vec![("console-acme-names", "a.example.com"), (key, value)],
        };
        let flags = https_flags(&dir, url, &more);
        let lines = problems(parse(&borrowed(&flags), &[]));
        assert_eq!(lines.len(), 1, "{lines:?}");
        assert!(lines[0].contains(part), "{part:?} is not in {lines:?}");
    }
}
