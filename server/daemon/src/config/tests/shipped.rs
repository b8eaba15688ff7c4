//! Tests of the packaged configuration file.

use kvorum_settings::host_settings;
use kvorum_test_support::TempDir;

use super::{HostSettings, parse_valid};

#[test]
fn packaged_config_lists_all_defaults() {
    let shipped = include_str!("../../../../../packaging/kvorum.toml");
    let keys: Vec<&str> = shipped
        .lines()
        .filter_map(|line| line.strip_prefix('#')?.split_once(" = "))
        .filter(|(name, _)| !name.starts_with(' '))
        .map(|(name, _)| name)
        .collect();

    let known: Vec<&str> = kvorum_settings::listed_host_settings()
        .map(|key| key.name)
        .collect();
    assert_eq!(keys, known);

    // Settings without a fixed default show an example. The others here conflict with, or change, other settings.
    let mut skipped = vec![
        "-allow-plaintext",
        "acme",
        "client-cert-auth",
        "data-dir",
        "election-timeout",
        "listen-peer-urls",
    ];
    let examples: Vec<String> = host_settings()
        .filter(|option| option.default.is_none())
        .map(|option| format!("#{} =", option.name))
        .collect();
    skipped.extend(examples.iter().map(String::as_str));

    let text: String = shipped
        .lines()
        .filter(|line| !skipped.iter().any(|word| line.contains(word)))
        .map(|line| {
            line.strip_prefix('#')
                .filter(|key| !key.starts_with(' '))
                .unwrap_or_default()
        })
        .fold(String::new(), |text, line| text + line + "\n");

    let dir = TempDir::new();
    let shipped = parse_valid(&[("config", &dir.write("kvorum.toml", &text))]);
    let values = |mut config: HostSettings| {
        config.given.clear(); // They have different sources.
        format!("{config:?}")
    };
    assert_eq!(values(parse_valid(&[])), values(shipped));
}
