//! Tests of the effective settings shown in the console.

use kvorum_admin_api::SettingReport;
use kvorum_settings::listed_host_settings;
use kvorum_test_support::TempDir;

use super::parse;

#[test]
fn reports_value_and_source() {
    let dir = TempDir::new();
    let file = dir.write("kvorum.toml", "\nmax-txn-ops = 7\n");
    let acme = "https://user:canary@ca.example/acme/directory";
    let flags = [
        ("config", &*file),
        ("advertise", "10.0.0.1"),
        ("name", "a"),
        ("quota-backend-bytes", "4294967296"),
        ("listen-console-url", "https://127.0.0.1:0"),
        ("console-acme-names", "console.example"),
        ("console-acme-directory", acme),
        ("welcome", "true"),
    ];
    let config = parse(&flags, &[("KVORUM_HEARTBEAT_INTERVAL", "50ms")]).expect("valid settings");

    let settings = config.effective();
    assert_eq!(settings.len(), listed_host_settings().count());
    let find = |name: &str| -> &SettingReport {
        let found = settings.iter().find(|setting| setting.name == name);
        found.expect("it is in the table")
    };
    let from_file = format!("file {file} line 2");
    for (name, value, source) in [
        ("max-txn-ops", "7", &*from_file),
        (
            "heartbeat-interval",
            "50ms",
            "variable KVORUM_HEARTBEAT_INTERVAL",
        ),
        ("quota-backend-bytes", "4GiB", "flag --quota-backend-bytes"),
        ("election-timeout", "1000ms", "default"),
        (
            "listen-client-urls",
            "https://10.0.0.1:2379,https://127.0.0.1:2379",
            "derived",
        ),
        // `welcome` lowers the default log level.
        ("log-level", "warn", "derived"),
        (
            "console-acme-directory",
            "https://***@ca.example/acme/directory",
            "flag --console-acme-directory",
        ),
    ] {
        let found = find(name);
        assert_eq!(
            (found.value.as_deref(), &*found.source),
            (Some(value), source)
        );
        assert_eq!(found.is_set, !matches!(source, "default" | "derived"));
    }

    assert_eq!(find("cors").value, find("cors").default);
    assert_eq!(find("trusted-ca-file").value, None);
    assert!(find("name").is_per_member && !find("max-txn-ops").is_per_member);
}

#[test]
fn member_does_not_list_a_bootstrap_secret_given_as_its_path() {
    let dir = TempDir::new();
    dir.write(kvorum_storage::data_dir::IDENTITY, "");
    let file = dir.write("secret", "correct horse battery staple and then some");
    let data_dir = dir.path().display().to_string();

    for (given, is_listed) in [(&*file, true), ("correct-horse-battery-staple", false)] {
        let flags = [
            ("data-dir", &*data_dir),
            ("members", "a=127.0.0.1"),
            ("name", "a"),
            ("bootstrap-secret-file", given),
        ];
        let settings = parse(&flags, &[]).expect("a member starts").effective();

        let mut values = settings.iter().map(|setting| setting.value.as_deref());
        assert_eq!(values.any(|value| value == Some(given)), is_listed);
    }
}
