//! Files of a build from before the first release: data directory and backups are rejected, and snapshots restore.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use kvorum_proto::etcdserverpb as pb;
use kvorum_tests::backup::BackupKeys;
use kvorum_tests::cli::{run_cli, text};
use kvorum_tests::member::Member;
use kvorum_tests::process::{Process, TestDir, free_port, kvorum_bin};

use crate::support::compare::{put, range};
use crate::support::files::{tree, unpack_fixture};

/// Runs a command in `dir`, and checks that it names the way across and changes nothing there.
fn assert_rejected(dir: &TestDir, args: &str) {
    let before = tree(dir.path());
    let mut command = Command::new(kvorum_bin());
    command.args(args.split(' ')).current_dir(dir.path());

    let mut process = Process::spawn(command, "kvorum");
    let status = process.wait_exit();
    let output = process.log();
    assert!(!status.success(), "{args}: {output}");
    for expected in ["by a development build", "snapshot save", "restore --from"] {
        assert!(output.contains(expected), "{args}: {output}");
    }
    assert!(tree(dir.path()) == before, "{args} changed files");
}

fn etcd_args(data_dir: &str) -> String {
    let client = format!("http://127.0.0.1:{}", free_port());
    let peer = format!("http://127.0.0.1:{}", free_port());
    format!(
        "etcd --data-dir {data_dir} --listen-client-urls {client} --advertise-client-urls {client} \
         --listen-peer-urls {peer}"
    )
}

#[test]
fn rejects_data_dir_without_changes() {
    let dir = unpack_fixture("development-build");
    for args in [
        "serve --data-dir data",
        &etcd_args("data"),
        "member verify --data-dir data",
        "recover inspect --data-dir data",
        "migrate convert-to-etcd --data-dir data",
        "restore --from snapshot.db --data-dir data",
    ] {
        assert_rejected(&dir, args);
    }
}

#[test]
fn rejects_data_dir_in_etcd_layouts() {
    for parent in ["etcd/member", "etcd"] {
        let dir = unpack_fixture("development-build");
        let parent = dir.path().join(parent);
        fs::create_dir_all(&parent).expect("create");
        fs::rename(dir.path().join("data"), parent.join("kvorum")).expect("rename");

        assert_rejected(&dir, &etcd_args("etcd"));
    }
}

/// A repair of the corruption would move the files aside.
#[test]
fn rejects_data_dir_with_corrupt_identity() {
    let dir = unpack_fixture("development-build");
    fs::write(dir.path().join("data/member.json"), "{").expect("write");

    assert_rejected(&dir, "serve --data-dir data");
}

#[test]
fn rejects_backups_without_changes() {
    let dir = unpack_fixture("development-build");
    BackupKeys::new(&dir);
    assert_rejected(
        &dir,
        "restore --from backup --recovery-key recovery.key --data-dir new",
    );

    // The change logs alone identify the folder.
    let is_marker = |path: &PathBuf| {
        path.extension()
            .is_some_and(|extension| extension == "proven" || extension == "rows")
    };
    for path in tree(dir.path()).into_keys().filter(is_marker) {
        fs::remove_file(path).expect("remove");
    }
    assert_rejected(
        &dir,
        "restore --from backup --recovery-key recovery.key --data-dir new",
    );
}

#[test]
fn rejects_backup_target_without_changes() {
    let dir = unpack_fixture("development-build");
    let target = dir.path().join("backup");
    let before = tree(&target);

    let member = Member::plain(&dir)
        .flag(format!("--backup-target={}", target.display()))
        .flag(BackupKeys::new(&dir).member_flag())
        .started();
    member.wait_log(|log| log.contains("by a development build") && log.contains("snapshot save"));

    assert!(tree(&target) == before, "the target has changed");
}

#[tokio::test]
async fn restores_snapshots_without_their_ca() {
    for (file, has_ca) in [("snapshot.db", false), ("snapshot-with-ca.db", true)] {
        let dir = unpack_fixture("development-build");
        let member = Member::plain(&dir);
        let file = dir.path().join(file).display().to_string();

        if has_ca {
            let pki_dir = dir.path().join("data").display().to_string();
            let keep_ca = ["restore", "--from", &file, "--pki-dir", &pki_dir];
            let output = text(&run_cli(&member.data_dir, &keep_ca));
            assert!(output.contains("omit this option"), "{output}");
        }

        let restored = run_cli(
            &member.data_dir,
            &["restore", "--from", &file, "--bump-revision=0"],
        );
        let output = text(&restored);
        assert!(restored.status.success(), "{output}");
        assert_eq!(output.contains("CA was not restored"), has_ca, "{output}");
        check_content(&member.started()).await;
    }
}

async fn check_content(server: &Member) {
    let rpc = server.rpc().await;
    let found = rpc.call(range("a", "z")).await.expect("range").kvs;
    let keys: Vec<_> = found.iter().map(|kv| &kv.key).collect();
    assert_eq!(keys, ["app/config", "compacted", "leased"]);
    assert_eq!(found[1].value, "new");

    let lease = pb::LeaseTimeToLiveRequest {
        id: found[2].lease,
        keys: true,
    };
    assert_eq!(rpc.call(lease).await.expect("lease").keys, ["leased"]);

    let user = pb::AuthUserGetRequest { name: "ada".into() };
    assert_eq!(rpc.call(user).await.expect("user").roles, ["reader"]);
    rpc.call(put("written", "v")).await.expect("put");
}
