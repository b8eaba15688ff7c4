//! `kvorum config check` on a host that has nothing but the file.

use std::fs;

use kvorum_tests::cli::{Host, output, text};
use kvorum_tests::process::TestDir;

const SITE: &str = r#"members = ["kv1.invalid", "kv2.invalid", "kv3.invalid"]
bootstrap-secret-file = "/nonexistent/secret"
cluster-name = "store-17"
quota-backend-bytes = "4GiB"
log-level = "warn"

[applications.shop]
prefix = "/shop/"
certificate-dir = "/nonexistent/shop"
group = "no-such-group"
read-only = true

[notifications.ops]
type = "ntfy"
url-file = "/nonexistent/url"
token-file = "/nonexistent/token"
"#;

const OWN_CERTIFICATES: &str = r#"advertise = "auto"
initial-cluster = "a=https://a.invalid:2380,b=https://b.invalid:2380"
cert-file = "/nonexistent/server.crt"
key-file = "/nonexistent/server.key"
peer-cert-file = "/nonexistent/peer.crt"
peer-key-file = "/nonexistent/peer.key"
peer-trusted-ca-file = "/nonexistent/ca.crt"
auth-token = "jwt,sign-method=RS256,pub-key=/nonexistent/a,priv-key=/nonexistent/b"
"#;

/// Returns the exit code and the output.
fn check(content: &str) -> (Option<i32>, String) {
    let dir = TestDir::new("config-check");
    fs::write(dir.path().join("kvorum.toml"), content).expect("written");

    let mut command = Host::LOCAL.kvorum(&["config", "check", "kvorum.toml"]);
    let result = output(
        command
            .current_dir(dir.path())
            .env("KVORUM_LOG_LEVEL", "loud"),
    );
    (result.status.code(), text(&result))
}

#[test]
fn valid_file_needs_no_secret_user_or_cluster() {
    for content in [
        SITE,
        OWN_CERTIFICATES,
        include_str!("../../../packaging/kvorum.toml"),
    ] {
        assert_eq!(
            check(content),
            (Some(0), "kvorum.toml is valid.\n".to_owned())
        );
    }
}

#[test]
fn reports_each_mistake_once() {
    let mistakes = [
        ("kv3.invalid", "kv3.invalid:port", "invalid port"),
        (
            "cluster-name = ",
            "cluster-name =\u{a0}",
            "line 3: invisible character U+00A0",
        ),
        ("4GiB", "lots", "line 4"),
        ("log-level", "log-levl", "did you mean log-level?"),
        ("group", "gruop", "line 10"),
        ("true", "\"yes\"", "line 11"),
        ("\"ntfy\"", "\"pigeon\"", "line 14"),
    ];
    let content = mistakes
        .iter()
        .fold(SITE.to_owned(), |content, (right, wrong, _)| {
            content.replacen(right, wrong, 1)
        });

    let (code, report) = check(&content);
    assert!(
        code == Some(2) && report.ends_with("has 7 errors.\n"),
        "{report}"
    );
    for (.., expected) in mistakes {
        assert!(report.contains(expected), "{expected}: {report}");
    }

    // One setting's name is part of another's.
    let (_, report) = check("name = kv1\ncluster-name = ''\n");
    assert!(report.ends_with("has 2 errors.\n"), "{report}");

    let (code, report) = check(&SITE.replace("nonexistent/shop", "\u{200b}"));
    assert!(
        code == Some(0) && report.contains("line 9: a string has the invisible"),
        "{report}"
    );
}
