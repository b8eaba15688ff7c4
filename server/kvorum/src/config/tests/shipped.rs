//! Tests of the packaged configuration file.

use super::{Config, TempDir, parse_valid};

#[test]
fn packaged_config_lists_all_defaults() {
    let shipped = include_str!("../../../../../packaging/kvorum.toml");
    let keys: Vec<&str> = shipped
        .lines()
        .filter_map(|line| line.strip_prefix('#')?.split_once(" = "))
        .filter(|(name, _)| !name.starts_with(' '))
        .map(|(name, _)| name)
        .collect();

    let known: Vec<&str> = crate::config::OPTIONS.iter().map(|key| key.name).collect();
    assert_eq!(keys, known);

    // Except for file names, addresses and values that depend on the host, the file contains the defaults.
    let text: String = shipped
        .lines()
        .filter(|line| {
            ![
                "-file =",
                "-allowed-",
                "advertise",
                "#name =",
                "-allow-plain",
                "listen-peer-urls",
                "io-threads",
                "data-dir",
                "client-cert-auth",
                "large-request-memory",
                "initial-cluster =",
                "acme",
                "backup-to",
                "backup-member",
                "backup-public-keys",
                "traces-to",
                "cipher-suites",
            ]
            .iter()
            .any(|word| line.contains(word))
        })
        .map(|line| {
            line.strip_prefix('#')
                .filter(|key| !key.starts_with(' '))
                .unwrap_or_default()
        })
        .fold(String::new(), |text, line| text + line + "\n");

    let dir = TempDir::new("shipped");
    let shipped = parse_valid(&[("config", &dir.write("kvorum.toml", &text))]);
    let values = |mut config: Config| {
        config.given.clear(); // They have different sources.
        format!("{config:?}")
    };
    assert_eq!(values(parse_valid(&[])), values(shipped));
}
