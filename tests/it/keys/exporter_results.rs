//! A file exporter is right, or it says so: on its host, and in the cluster.

use std::fs;
use std::process::Command;

use kvorum_admin_api::deliveries::{Deliveries, ExportFailure, ExportReport};
use kvorum_pki::local_socket;
use kvorum_tests::cli::{Host, output, succeeded};
use kvorum_tests::http;
use kvorum_tests::member::Member;
use kvorum_tests::process::{Process, TestDir};
use kvorum_tests::until::until;
use rustix::process::Signal;

use super::doubts::run;
use super::exporter::{FOLLOW, exported, follow, follow_command, read, terminate, wait_for};
use super::files::write;

/// Waits until the member reports this result of the only exporter for the latest change.
#[track_caller]
fn wait_for_result(member: &Member, expected: Option<ExportFailure>) -> ExportReport {
    until(|| {
        let socket =
            local_socket::connect(&member.data_dir, "admin.sock").expect("the member runs");
        let request = "GET /admin/v1/watches/deliveries";
        let response = http::request(socket, request, &["Host: localhost"], "");
        let body = response.expect("the member responds").body;
        assert!(!body.to_string().contains("hunter2"), "{body}");
        let deliveries: Deliveries = serde_json::from_value(body).expect("a valid response");

        let report = deliveries.ranges.first().and_then(|range| {
            let latest = range.latest.as_ref().map_or(0, |latest| latest.revision);
            let mut reports = range
                .instances
                .iter()
                .flat_map(|instance| &instance.exports);
            reports.find(|report| report.revision >= latest && report.failure() == expected)
        });
        report.cloned().ok_or(deliveries)
    })
}

#[test]
fn cluster_knows_which_changes_a_host_has_applied_and_rejected() {
    let dir = TestDir::new("exporter-reports");
    let member = Member::with_ca(&dir, "a").started();
    let application = member.issue(
        &dir.path().join("web"),
        "web",
        &["--prefix=/f/", "--read-only"],
    );
    member.run_ok(&["put", "/f/a", "1"]);

    let mut command = Host::LOCAL.kvorum(&FOLLOW);
    command.current_dir(dir.path()).args(application.flags());
    command.args(["--endpoints", &member.url(), "--exclude=/f/other"]);
    command.arg(r#"--check=! grep invalid "$KVORUM_DIR/a""#);
    command.arg("--exec=! grep crash out/a");
    let _exporter = Process::spawn(command, "exporter");
    wait_for_result(&member, None);

    let (check, exec) = (Some(ExportFailure::Check), Some(ExportFailure::Exec));
    let mut results = Vec::new();
    for (key, value, expected) in [
        ("/f/a", "invalid hunter2", check),
        ("/f/other", "1", check),
        ("/f/a", "crash hunter2", exec),
        ("/f/a", "2", None),
        ("/f/other", "2", None),
    ] {
        member.run_ok(&["put", key, value]);
        results.push((wait_for_result(&member, expected).revision, expected));
    }

    let report = wait_for_result(&member, None);
    for (revision, expected) in results {
        assert_eq!(report.failure_at(revision), expected, "{report:?}");
    }
}

#[test]
fn files_are_deleted_only_if_the_history_shows_the_deletion() {
    let dir = TestDir::new("exporter-empty");
    let mut member = Member::plain(&dir).started();
    member.run_ok(&["put", "/f/a", "1"]);
    let exporter = follow(&member, &[]);
    wait_for("a=1", || exported(&dir));
    assert_eq!(terminate(exporter), Some(0));

    // The deletion follows a compaction, while the host is off.
    for line in ["put /other 1", "compaction 3", "del /f/a"] {
        run(&member, line).expect(line);
    }
    let exporter = follow(&member, &[]);
    wait_for("", || exported(&dir));
    member.run_ok(&["put", "/f/a", "2"]);
    wait_for("a=2", || exported(&dir));

    // A new cluster has only had another key.
    exporter.signal(Signal::STOP);
    member.kill();
    fs::remove_dir_all(&member.data_dir).expect("removes");
    member.start();
    for line in ["put /f/test 1", "del /f/test", "put /f/.hidden 1"] {
        run(&member, line).expect(line);
    }
    exporter.signal(Signal::CONT);
    wait_for_result(&member, Some(ExportFailure::NoKeys));
    assert_eq!(exported(&dir), "a=2");

    member.run_ok(&["put", "/f/b", "1"]);
    wait_for_result(&member, None);
    assert_eq!(exported(&dir), "b=1");
}

#[test]
fn reverted_disk_mixes_no_two_histories() {
    let dir = TestDir::new("exporter-reverted");
    let mut member = Member::plain(&dir).started();
    let snapshot = dir.path().join("snapshot");
    member.run_ok(&["put", "/f/a", "1"]);
    member.stop();
    let copied = output(
        Command::new("cp")
            .arg("-a")
            .arg(&member.data_dir)
            .arg(&snapshot),
    );
    succeeded(&copied).expect("copies");
    member.start();

    member.run_ok(&["put", "/f/lost", "1"]);
    let exporter = follow(&member, &[]);
    wait_for("a=1 lost=1", || exported(&dir));

    exporter.signal(Signal::STOP);
    member.kill();
    fs::remove_dir_all(&member.data_dir).expect("removes");
    fs::rename(&snapshot, &member.data_dir).expect("renames");
    member.start();
    member.run_ok(&["put", "/f/new", "1"]);
    exporter.signal(Signal::CONT);
    wait_for("a=1 new=1", || exported(&dir));
}

#[test]
fn sighup_reads_everything_again_and_commands_get_no_password() {
    let dir = TestDir::new("exporter-sighup");
    let member = Member::plain(&dir).started();
    member.run_ok(&["put", "/f/a", "1"]);

    let mut command = follow_command(&member, &["--exec=env >env.tmp && mv env.tmp env"]);
    command.env("KVORUM_PASSWORD", "hunter2");
    let exporter = Process::spawn(command, "exporter");
    let environment = until(|| {
        Some(read(&dir, "env"))
            .filter(|text| !text.is_empty())
            .ok_or("no file")
    });
    assert!(environment.contains("KVORUM_DIR") && !environment.contains("hunter2"));

    write(&dir, "out/a", "edited");
    exporter.signal(Signal::HUP);
    wait_for("a=1", || exported(&dir));
}
