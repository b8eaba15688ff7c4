//! Files created by the first start, and their use right after it.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use kvorum_tests::cli::{text, token_of};
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use kvorum_tests::tls::Files;

#[test]
fn generated_certificates_work_with_etcdctl() {
    let dir = TestDir::new("first-start");
    let member = Member::with_ca(&dir, "a").started();
    let admin = member.admin_files();

    let put = member.etcdctl(&admin, &["put", "hello", "world"]);
    assert!(put.status.success(), "{}", text(&put));
    let received = member.etcdctl(&admin, &["get", "hello"]);
    assert_eq!(text(&received), "hello\nworld\n");

    // Wait until no file can disappear during the listing.
    member.wait_for_ca();
    let modes: BTreeMap<String, u32> = fs::read_dir(member.data_dir.join("pki"))
        .expect("the path exists")
        .map(|entry| entry.expect("readable"))
        .map(|entry| {
            let mode = entry.metadata().expect("readable").permissions().mode();
            (
                entry.file_name().to_string_lossy().into_owned(),
                mode & 0o777,
            )
        })
        .collect();

    for name in [
        "domain",
        "ca.pem",
        "member.key",
        "node.pem",
        "console.pem",
        "admin.pem",
    ] {
        assert!(modes.contains_key(name), "{name} is not in {modes:?}");
    }

    assert!(modes.values().all(|mode| *mode == 0o600), "{modes:?}");
    let pki_dir = fs::metadata(member.data_dir.join("pki")).expect("the path exists");
    assert_eq!(pki_dir.permissions().mode() & 0o777, 0o700);
}

#[test]
fn issues_and_renews_client_certificate() {
    let dir = TestDir::new("client-cert");
    let member = Member::with_ca(&dir, "a").started();
    let out = dir.path().join("out");
    let out_dir = out.to_string_lossy().into_owned();
    let output = member.run_ok(&["app", "add", "app", "--all-keys", "--out-dir", &out_dir]);

    for part in [
        format!("--endpoints={}", member.url()),
        format!("--etcd-certfile={}", out.join("app.crt").display()),
        format!("--etcd-servers={}", member.url()),
    ] {
        assert!(output.contains(&part), "{part:?} is not in {output}");
    }

    let mode = |name: &str| {
        let metadata = fs::metadata(out.join(name)).expect("the path exists");
        metadata.permissions().mode() & 0o777
    };
    assert_eq!(
        [mode("app.key"), mode("app.crt"), mode("ca.crt")],
        [0o600, 0o644, 0o644]
    );

    let cert = out.join("app.crt");
    let key = out.join("app.key");
    let put = member.etcdctl(&Files::in_dir(&out, "app"), &["put", "k", "v"]);
    assert!(put.status.success(), "{}", text(&put));

    let again = member.run_cli(&["app", "add", "app", "--out-dir", &out_dir]);
    assert!(text(&again).contains("nothing changed"), "{}", text(&again));

    // Renewal keeps the key unless `--new-key` is given, so a concurrent reader always sees a matching pair.
    let read = |path| fs::read(path).expect("the path exists");
    for (args, is_kept) in [(&[][..], true), (&["--new-key"], false)] {
        let old_key = read(&key);
        let old_cert = read(&cert);
        let renew = ["app", "renew", "app", "--out-dir", &out_dir];
        member.run_ok(&[&renew, args].concat());
        assert_eq!(read(&key) == old_key, is_kept);
        assert_ne!(read(&cert), old_cert);
    }

    let list = crate::support::single_spaced(&member.run_ok(&["cert", "list"]));
    assert!(list.contains(" client app valid "), "{list}");

    // A client certificate does not grant admin access.
    let member_flags = ["token", "create", "--endpoints", &member.url()];
    let ca = member.pki("ca.pem");
    let files = [("--cacert", &ca), ("--cert", &cert), ("--key", &key)];
    let mut args: Vec<String> = member_flags.map(str::to_owned).into();
    for (flag, path) in files {
        args.extend([flag.to_owned(), path.to_string_lossy().into_owned()]);
    }

    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    let rejected = member.run_cli(&args);
    assert!(!rejected.status.success(), "{}", text(&rejected));
    assert!(
        text(&rejected).contains("only administrators may do this"),
        "{}",
        text(&rejected)
    );
}

#[test]
fn ca_status_and_export() {
    let dir = TestDir::new("ca");
    let member = Member::with_ca(&dir, "a").started();
    let status = member.run_ok(&["ca", "status"]);
    assert!(status.contains("trust domain "), "{status}");
    assert!(status.contains("no rotation in progress"), "{status}");
    let exported = member.run_ok(&["ca", "export"]);
    let on_disk = fs::read_to_string(member.pki("ca.pem")).expect("the path exists");
    assert_eq!(exported.trim(), on_disk.trim());
}

#[test]
fn token_create_requires_advertised_address() {
    let dir = TestDir::new("unreachable");
    let mut member = Member::with_ca(&dir, "a");
    member.unset_flag("--listen-peer-urls");
    member.start();

    let rejected = member.run_cli(&["token", "create"]);
    assert_eq!(rejected.status.code(), Some(7));

    assert!(
        text(&rejected).contains("start this member with --advertise"),
        "{}",
        text(&rejected)
    );
}

#[test]
fn creates_lists_and_revokes_tokens() {
    let dir = TestDir::new("tokens");
    let member = Member::with_ca(&dir, "a").started();
    let line = member.run_ok(&["token", "create", "--name", "b", "--ttl", "10m"]);
    assert_eq!(line.lines().count(), 1, "{line}");

    let token = token_of(&line);
    let id = token.split('.').nth(1).expect("kv1.ID.…");
    let list = crate::support::single_spaced(&member.run_ok(&["token", "list"]));
    assert!(list.contains(&format!("{id} member b open ")), "{list}");

    member.run_ok(&["token", "revoke", id]);
    let other = Member::with_ca(&dir, "b");
    let rejected = other.join(token);
    assert_eq!(rejected.status.code(), Some(7));
    assert!(
        text(&rejected).contains("unknown token"),
        "{}",
        text(&rejected)
    );

    let typo = token.replacen(id, &id.chars().rev().collect::<String>(), 1);
    let typo = other.join(&typo);
    assert_eq!(typo.status.code(), Some(7));
    assert!(!text(&typo).contains("unknown token"), "{}", text(&typo));
    assert_ne!(text(&typo), text(&rejected));
}
