//! Backups in the buckets and shares that people have: locked, throttled, interrupted, and shared with other files.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use kvorum_tests::cli::{Host, output, succeeded, text};
use kvorum_tests::member::Member;
use kvorum_tests::process::{TestDir, write_private};
use kvorum_tests::s3_server::{S3Server, error};
use kvorum_tests::until::until;

const BUCKET: &str = "s3://b/backups";

fn key_flag(dir: &TestDir) -> String {
    format!("--recovery-key={}", dir.path().join("key").display())
}

fn start_member(dir: &TestDir, server: &S3Server) -> Member {
    let variables = server.environment();
    let variables = variables.map(|(name, value)| format!("{name}={value}"));
    let wrapper = std::iter::once("env".to_owned()).chain(variables);

    let member = Member::with_ca(dir, "a").under(wrapper).started();
    member.wait_for_ca();
    member
}

fn set_up(member: &Member, target: &str) -> String {
    let printed = member.run_ok(&["backup", "setup", target, &key_flag(member.dir())]);
    member.run_ok(&["backup", "now"]);
    printed
}

fn drill(dir: &TestDir, target: &str) -> Command {
    let mut command = Host::LOCAL.kvorum(&["restore", "--dry-run", "--from", target]);
    command.arg(key_flag(dir));
    command.arg("--data-dir").arg(dir.path().join("restored"));
    command
}

#[test]
fn setup_tests_the_bucket_and_backups_pass_object_lock() {
    let (dir, server) = (TestDir::new("object-lock"), S3Server::start());
    let member = start_member(&dir, &server);

    // Ceph sends no message.
    server.intercept(|request| (request.method == "PUT").then(|| error(403, "QuotaExceeded", "")));
    let setup = member.run_cli(&["backup", "setup", BUCKET, &key_flag(&dir)]);
    let printed = succeeded(&setup).expect_err("nothing can be written");
    assert!(printed.contains("QuotaExceeded (HTTP 403)"), "{printed}");
    assert!(!dir.path().join("key").exists(), "nothing has changed");

    server.intercept(|request| {
        let has_checksum = request.headers.contains_key("content-md5")
            && request.headers["authorization"].contains("content-md5");
        if request.query.contains_key("delete") {
            return Some(error(403, "AccessDenied", ""));
        }
        (request.method == "PUT" && !has_checksum).then(|| error(400, "InvalidRequest", ""))
    });
    assert!(set_up(&member, BUCKET).contains("AbortIncompleteMultipartUpload"));

    server.intercept(|_| None);
    let tested = member.run_ok(&["backup", "test"]);
    assert!(tested.contains("NoncurrentVersionExpiration"), "{tested}");
}

#[test]
fn next_snapshot_aborts_an_interrupted_upload() {
    let (dir, server) = (TestDir::new("interrupted-upload"), S3Server::start());
    let mut member = start_member(&dir, &server);
    set_up(&member, BUCKET);

    // What interrupts an upload also keeps the member from aborting it.
    server.intercept(|request| {
        let is_started = request.query.contains_key("uploadId");
        is_started.then(|| error(403, "AccessDenied", ""))
    });
    member.run_ok(&["put", "greeting", "hello"]);
    succeeded(&member.run_cli(&["backup", "now"])).expect_err("the upload fails");
    member.kill();
    assert!(!server.bucket().uploads.is_empty());

    server.intercept(|_| None);
    member.start();
    until(|| succeeded(&member.run_cli(&["backup", "now"])));
    assert!(server.bucket().uploads.is_empty());
}

#[test]
fn corrupt_snapshot_in_a_bucket_is_skipped_and_no_longer_offered() {
    let (dir, server) = (TestDir::new("corrupt-object"), S3Server::start());
    let mut member = start_member(&dir, &server);
    set_up(&member, BUCKET);
    member.run_ok(&["put", "greeting", "hello"]);
    member.run_ok(&["backup", "now"]);
    member.stop();

    let mut bucket = server.bucket();
    let mut objects = bucket.objects.iter_mut();
    let newest = objects.rfind(|(key, _)| key.ends_with(".db.gz.age"));
    let (key, content) = newest.expect("a snapshot");
    let name = key.rsplit('/').next().expect("has a name").to_owned();
    *content.last_mut().expect("is not empty") ^= 1;
    drop(bucket);

    let dry_run = || {
        let mut command = drill(&dir, BUCKET);
        succeeded(&output(command.arg("--json").envs(server.environment()))).expect("restores")
    };
    let report = dry_run();
    assert!(
        report.contains(&format!("{name}: the file is corrupt")),
        "{report}"
    );
    assert!(report.contains(r#""keys": 1"#), "{report}");

    member.start();
    member.wait_log(|line| line.contains("backup file is corrupt") && line.contains(&name));
    until(|| match dry_run() {
        report if report.contains(&name) => Err(report),
        _ => Ok(()),
    });
    let listed = member.run_ok(&["backup", "list", "--json"]);
    assert!(!listed.contains(&name), "{listed}");
}

#[test]
fn restore_outlasts_throttling_and_odd_keys_on_few_connections() {
    let (dir, server) = (TestDir::new("throttled"), S3Server::start());
    let mut member = start_member(&dir, &server);
    set_up(&member, BUCKET);
    member.run_ok(&["put", "greeting", "hello"]);
    member.stop();

    let mut bucket = server.bucket();
    let file = bucket.objects.keys().next().expect("a backup").clone();
    let (site, _) = file.rsplit_once('/').expect("is in a folder");
    for folder in ["backups", site] {
        for name in ["Icon&#13;", "/empty", "notes.txt"] {
            let key = format!("{folder}/{name}");
            bucket.objects.insert(key, Vec::new());
        }
    }
    (bucket.connections, bucket.requests) = (0, 0);
    drop(bucket);

    let mut throttled_since = None;
    server.intercept(move |request| {
        let is_snapshot = request.key.contains("snapshot-");
        let since = is_snapshot.then(|| *throttled_since.get_or_insert_with(Instant::now))?;
        (since.elapsed() < Duration::from_secs(3)).then(|| error(503, "SlowDown", "Reduce it."))
    });
    let result = output(drill(&dir, BUCKET).envs(server.environment()));

    let printed = text(&result);
    assert!(result.status.success(), "{printed}");
    assert!(printed.contains("revision 2"), "{printed}");
    assert!(
        printed.contains("SlowDown: Reduce it. (HTTP 503); retrying for up to"),
        "{printed}"
    );
    assert!(!printed.contains("authenticate"), "{printed}");
    let bucket = server.bucket();
    assert!(2 * bucket.connections < bucket.requests);
}

#[test]
fn restore_ignores_foreign_files_but_reports_unreadable_and_forged_ones() {
    let dir = TestDir::new("foreign-files");
    let share = dir.path().join("share");
    let target = share.to_str().expect("UTF-8");
    let allowed = format!("--backup-allowed-paths={target}");
    let mut member = Member::with_ca(&dir, "a").flag(allowed).started();
    member.wait_for_ca();
    set_up(&member, target);
    member.stop();

    let list = |dir: &Path| {
        let entries = fs::read_dir(dir).expect("exists").flatten();
        let mut names = Vec::from_iter(entries.flat_map(|entry| entry.file_name().into_string()));
        names.sort();
        names
    };
    let site = share.join(&list(&share)[0]);
    let entry = list(&site).remove(0);
    let restore = || {
        let result = output(&mut drill(&dir, target));
        assert!(result.status.success(), "{}", text(&result));
        text(&result)
    };

    for folder in [&share, &site] {
        for name in [&b"Icon\r"[..], b"Pr\xfcfung.txt", b"1700000000000-a.jpg"] {
            fs::write(folder.join(OsStr::from_bytes(name)), "").expect("writes");
        }
        symlink("loop", folder.join("loop")).expect("writes");
        fs::create_dir(folder.join("site-plans")).expect("writes");
    }
    let printed = restore();
    assert!(!printed.contains("warning"), "{printed}");

    // Unlike a file without permissions, a loop is unreadable for root too.
    symlink("site-1", share.join("site-1")).expect("writes");
    let forged = entry.replacen('0', "1", 1);
    fs::write(site.join(&forged), "").expect("writes");
    let printed = restore();
    for part in ["warning: failed to read", "site-1:", forged.as_str()] {
        assert!(printed.contains(part), "{part}: {printed}");
    }
}

#[test]
fn unrelated_access_key_does_not_replace_the_configured_endpoint() {
    let (dir, server) = (TestDir::new("unrelated-key"), S3Server::start());
    // The dead proxy keeps a request for Amazon on this host.
    let wrapper = [
        "env",
        "AWS_ACCESS_KEY_ID=unrelated",
        "AWS_SECRET_ACCESS_KEY=unrelated",
        "HTTPS_PROXY=http://127.0.0.1:1",
    ];
    let member = Member::with_ca(&dir, "a")
        .under(wrapper.map(str::to_owned))
        .started();
    member.wait_for_ca();

    let [(_, endpoint), ..] = server.environment();
    let secret = dir.path().join("secret");
    write_private(&secret, b"secret");
    member.run_ok(&[
        "config",
        "set",
        &format!("backup-s3-endpoint={endpoint}"),
        "backup-s3-access-key=configured",
        &format!("--from-file=backup-s3-secret-key={}", secret.display()),
    ]);
    server.intercept(|request| {
        let is_configured = request.headers["authorization"].contains("=configured/");
        (!is_configured).then(|| error(403, "InvalidAccessKeyId", ""))
    });

    set_up(&member, BUCKET);
    server.intercept(|_| None);
    succeeded(&output(drill(&dir, BUCKET).envs(server.environment())))
        .expect("the bucket has the backup");
}
