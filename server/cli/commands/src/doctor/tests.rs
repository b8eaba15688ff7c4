//! Passing and failing cases of each check.

use std::fs::{self};
use std::os::unix::fs::{MetadataExt as _, chown, symlink};
use std::path::Path;
use std::time::Duration;

use kvorum_daemon::config;
use kvorum_daemon::error_chain::error_chain;
use kvorum_test_support::TempDir;
use kvorum_tests::skip::{NOT_PERMITTED, skip};
use kvorum_types::Timestamp;

use super::encryption::{self, Encryption};
use super::finding::Outcome;
use super::{expiry, permissions};

/// Creates a directory with a private data directory in it.
fn host_dir() -> TempDir {
    let dir = TempDir::new();
    fs::create_dir(dir.join("data")).expect("create the data directory");
    dir.set_mode("data", 0o700);
    dir
}

/// Creates a CA and a member certificate in the files `NAME-ca.crt`, `NAME.crt` and `NAME.key`.
fn certificates(dir: &TempDir, name: &str) {
    use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};

    let mut ca = rcgen::CertificateParams::new(Vec::new()).expect("params");
    ca.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let ca_key = rcgen::KeyPair::generate().expect("a key");
    let ca_cert = ca.self_signed(&ca_key).expect("an authority");
    let issuer = rcgen::Issuer::new(ca, ca_key);
    let mut leaf = rcgen::CertificateParams::new(["localhost".to_owned()]).expect("params");
    leaf.extended_key_usages = vec![ClientAuth, ServerAuth];

    let key = rcgen::KeyPair::generate().expect("a key");
    let leaf = leaf.signed_by(&key, &issuer).expect("a certificate");
    dir.write(&format!("{name}-ca.crt"), &ca_cert.pem());
    dir.write(&format!("{name}.crt"), &leaf.pem());
    dir.write(&format!("{name}.key"), &key.serialize_pem());
}

/// Returns settings that pass every check.
fn secure(dir: &TempDir) -> Vec<(&'static str, String)> {
    certificates(dir, "own");
    let https = || "https://127.0.0.1:0".to_owned();
    vec![
        ("data-dir", dir.path_of("data")),
        ("listen-client-urls", https()),
        ("listen-peer-urls", https()),
        ("cert-file", dir.path_of("own.crt")),
        ("key-file", dir.path_of("own.key")),
        ("trusted-ca-file", dir.path_of("own-ca.crt")),
        ("peer-cert-file", dir.path_of("own.crt")),
        ("peer-key-file", dir.path_of("own.key")),
        ("peer-trusted-ca-file", dir.path_of("own-ca.crt")),
    ]
}

/// Returns the error message of each failed check of the permissions.
fn failures(dir: &TempDir, flags: &[(&'static str, String)]) -> Vec<String> {
    let settings = config::read(flags.to_vec(), std::iter::empty()).expect("valid settings");
    let findings = permissions::check(&settings, Some(&dir.join("kvorum.toml")));
    assert_eq!(findings.len(), 5);

    findings
        .into_iter()
        .filter_map(|finding| finding.verdict.err())
        .map(|reason| error_chain(&reason))
        // When the tests run as root, the directory is owned by root.
        .filter(|reason| !reason.contains("is owned by root;"))
        .collect()
}

#[test]
fn secure_member_passes() {
    let dir = host_dir();
    let flags = secure(&dir);
    dir.write("kvorum.toml", "");
    assert_eq!(failures(&dir, &flags), [""; 0]);
}

#[test]
fn loose_permissions_fail() {
    let dir = host_dir();
    let flags = secure(&dir);
    dir.write("kvorum.toml", "");
    dir.set_mode("kvorum.toml", 0o644);
    dir.set_mode("data", 0o755);
    dir.set_mode("own.key", 0o640);

    let failed = failures(&dir, &flags);
    assert_eq!(failed.len(), 3, "{failed:?}");
    for (reason, part) in failed.iter().zip(["chmod 600", "chmod 700", "chmod 600"]) {
        assert!(reason.contains(part), "{reason}");
    }
}

#[test]
fn mixed_ownership_fails() {
    let dir = host_dir();
    let flags = secure(&dir);
    dir.write("kvorum.toml", "");
    let file = dir.write("data/state", "");
    let set_owner = |path: &str, uid| chown(Path::new(path), Some(uid), Some(uid)).is_ok();
    if !set_owner(&dir.path_of("data"), 65_534) {
        skip("root", NOT_PERMITTED);
        return;
    }

    let failed = failures(&dir, &flags);
    assert!(failed[0].contains("chown -R"), "{failed:?}");
    assert!(set_owner(&file, 65_534));
    assert_eq!(failures(&dir, &flags), [""; 0]);

    // The member reads root's file through its own group, even if its directory is in root's.
    chown(dir.path_of("data"), None, Some(0)).expect("is root");
    dir.set_mode("kvorum.toml", 0o644);
    let failed = failures(&dir, &flags);
    assert!(failed[0].contains("chmod 640"), "{failed:?}");
    chown(dir.path_of("kvorum.toml"), None, Some(65_534)).expect("is root");
    dir.set_mode("kvorum.toml", 0o640);
    assert_eq!(failures(&dir, &flags), [""; 0]);

    dir.set_mode("kvorum.toml", 0o600);
    assert!(set_owner(&dir.path_of("kvorum.toml"), 1));

    let failed = failures(&dir, &flags);
    assert!(failed[0].contains("chown root:"), "{failed:?}");
}

#[test]
fn lost_and_found_may_belong_to_another_user() {
    let dir = host_dir();
    let data = dir.join("data");
    let other_uid = data.metadata().expect("exists").uid() + 1;
    let foreign_file = || permissions::find_foreign_file(&data, other_uid).expect("readable");

    fs::create_dir(data.join("lost+found")).expect("create dir");
    assert_eq!(foreign_file(), None);

    fs::create_dir(data.join("log")).expect("create dir");
    assert_eq!(foreign_file(), Some(data.join("log")));
}

#[test]
fn expiring_certificate_fails() {
    use kvorum_pki::{RootCa, TrustDomain, certificates_to_pem};
    const DAY: Duration = Duration::from_secs(24 * 3600);

    let dir = host_dir();
    let flags = secure(&dir);
    let settings = config::read(flags, std::iter::empty()).expect("valid settings");
    fs::create_dir(dir.join("data/pki")).expect("create dir");

    let domain = TrustDomain::generate().expect("random");
    let start = Timestamp::now();
    let lifetime = 3653 * DAY;
    let root =
        RootCa::generate(&domain, kvorum_pki::Validity::from_now(start, lifetime)).expect("a root");
    let ca = dir.write(
        "data/pki/ca.pem",
        &certificates_to_pem(std::slice::from_ref(&root.certificate)),
    );

    let failed_at = |now: Timestamp| {
        let lines = expiry::check(&settings, now);
        assert_eq!(lines.len(), 3, "{lines:?}");
        let failed = lines.into_iter().filter_map(|line| {
            let reason = line.verdict.err()?;
            Some((line.subject, error_chain(&reason)))
        });
        failed.collect::<Vec<_>>()
    };
    assert_eq!(failed_at(start), []);

    for (now, expected) in [
        (start + lifetime * 5 / 6 + DAY, "a sixth of its life"),
        (start + lifetime + DAY, "expired "),
        (start - DAY, "not valid before "),
    ] {
        let failed = failed_at(now);
        // Only the root fails; the operator's certificates have much longer lifetimes.
        let [(subject, reason)] = failed.as_slice() else {
            panic!("{failed:?}");
        };
        assert_eq!(*subject, ca);
        assert!(reason.contains(expected), "{reason}");
    }
}

#[test]
fn report_has_header_and_summary() {
    let lines = [
        ("PASS disk".to_owned(), Outcome::Pass),
        ("FAIL ports".to_owned(), Outcome::Fail),
        ("SKIP clock".to_owned(), Outcome::Skip),
    ];
    let report = super::report(&lines);
    let mut output = report.lines();
    let first = output.next().expect("a first line");
    assert!(
        first.starts_with("checked with the settings passed to this command"),
        "{first}"
    );
    assert_eq!(
        output.collect::<Vec<_>>(),
        [
            "PASS disk",
            "FAIL ports",
            "SKIP clock",
            "1 of 2 checks failed, 1 skipped"
        ]
    );
    assert!(super::report(&lines[..1]).ends_with("\nall 1 checks passed\n"));
}

#[test]
fn encryption_follows_stacked_devices() {
    use Encryption::{Encrypted, Unencrypted, Unknown};

    let dir = host_dir();
    let path = |name: &str| dir.join(name);
    let write = |name: &str, text: &str| {
        fs::create_dir_all(path(name).parent().expect("a parent")).expect("create directory");
        dir.write(name, text);
    };
    let device = |name: &str, lower_devices: &[&str]| {
        let links = path(name).join("slaves");
        fs::create_dir_all(&links).expect("create directory");
        for lower in lower_devices {
            symlink(path(lower), links.join(lower.replace('/', "-"))).expect("create link");
        }
    };
    let mapped = |name: &str, uuid: &str, lower_devices: &[&str]| {
        device(name, lower_devices);
        write(&format!("{name}/dm/uuid"), uuid);
    };

    device("sda", &[]);
    write("sda/sda1/partition", "1\n");
    device("loop0", &[]);
    write("loop0/loop/backing_file", "/disk.img\n");
    mapped("luks", "CRYPT-LUKS2-5f1c-kvorum\n", &["sda/sda1"]);
    mapped("integrity", "CRYPT-INTEGRITY-data\n", &["sda/sda1"]);
    mapped("lvm", "LVM-x\n", &["sda/sda1"]);
    mapped("lvm-on-luks", "LVM-x\n", &["luks"]);
    mapped("luks-on-lvm", "CRYPT-LUKS1-5f1c-kvorum\n", &["lvm"]);
    mapped("partly-plain", "LVM-x\n", &["luks", "loop0", "sda"]);
    mapped("partly-unknown", "LVM-x\n", &["luks", "loop0"]);
    device("md0", &["luks", "luks-on-lvm"]);
    write("md0/md0p1/partition", "1\n");

    // The check reaches a partition through a link, whose own parent is not the disk.
    symlink(path("md0/md0p1"), path("259:0")).expect("create link");

    for (name, expected) in [
        ("sda", Unencrypted),
        ("sda/sda1", Unencrypted),
        ("integrity", Unencrypted),
        ("lvm", Unencrypted),
        ("partly-plain", Unencrypted),
        ("luks", Encrypted),
        ("lvm-on-luks", Encrypted),
        ("luks-on-lvm", Encrypted),
        ("259:0", Encrypted),
        ("loop0", Unknown),
        ("partly-unknown", Unknown),
        ("0:42", Unknown),
    ] {
        assert_eq!(encryption::of_device(&path(name)), expected, "{name}");
    }
}

#[test]
fn encryption_check_never_fails() {
    let outcome = |path: &Path| Outcome::of(&encryption::check(path));
    assert_ne!(outcome(&std::env::temp_dir()), Outcome::Fail);
    assert_eq!(outcome(Path::new("/proc")), Outcome::Skip);
    assert_eq!(outcome(Path::new("/nonexistent")), Outcome::Skip);
}
