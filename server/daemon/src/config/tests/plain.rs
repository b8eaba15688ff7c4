//! Tests of plaintext listeners.

use super::{parse, parse_valid, problems};

#[test]
fn rejects_plaintext_by_default() {
    let https = ("listen-client-urls", "https://127.0.0.1:0");
    let none = ("listen-console-url", "none");
    for (key, url, part) in [
        (
            "listen-client-urls",
            "http://127.0.0.1:0",
            "keys and passwords are exposed on the network; use https://, or --client-allow-plaintext=true",
        ),
        (
            "listen-metrics-urls",
            "http://192.0.2.1:2381",
            "http:// is only allowed on loopback",
        ),
        (
            "listen-console-url",
            "http://127.0.0.1:0",
            "use https://, or --console-allow-plaintext=true",
        ),
    ] {
        let mut flags = vec![
            ("client-allow-plaintext", "false"),
            ("console-allow-plaintext", "false"),
            (key, url),
        ];
        flags.extend([https, none].into_iter().filter(|(name, _)| *name != key));

        let lines = problems(parse(&flags, &[]));
        let line = lines
            .iter()
            .find(|line| line.starts_with(key))
            .unwrap_or_else(|| panic!("no line about {key} in {lines:?}"));
        assert!(line.contains(part), "{part:?} is not in {line:?}");
    }
}

#[test]
fn accepts_plaintext_when_allowed() {
    let settings = parse_valid(&[
        ("listen-client-urls", "http://127.0.0.1:0"),
        ("client-allow-plaintext", "true"),
        ("console-allow-plaintext", "true"),
        ("listen-console-url", "http://127.0.0.1:0"),
    ]);
    assert!(settings.listen.clients[0].plain);
    assert!(settings.listen.console.is_some());
}
