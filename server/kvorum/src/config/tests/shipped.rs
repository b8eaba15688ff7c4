//! Tests of the configuration file in the packages.

use super::{Config, Scratch, good};

#[test]
fn the_shipped_file_names_every_key_at_its_default() {
    let shipped = include_str!("../../../../../packaging/kvorum.toml");
    let keys: Vec<&str> = shipped
        .lines()
        .filter_map(|line| line.strip_prefix('#')?.split_once(" = "))
        .filter(|(name, _)| !name.starts_with(' '))
        .map(|(name, _)| name)
        .collect();

    let known: Vec<&str> = crate::config::KEYS.iter().map(|key| key.name).collect();
    assert_eq!(keys, known);

    // Except for file names, addresses and values that depend on the machine, the file contains the defaults.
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

    let scratch = Scratch::new("shipped");
    let shipped = good(&[("config", &scratch.write("kvorum.toml", &text))]);
    let values = |mut config: Config| {
        config.given.clear(); // They have different sources.
        format!("{config:?}")
    };
    assert_eq!(values(good(&[])), values(shipped));
}
