//! Hosts unlike this one: an old kernel, and file systems that lack a feature.
//!
//! These tests imitate the difference. The step `kernel` of the slow tier boots a real kernel.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::Command;

use kvorum_tests::backup::BackupKeys;
use kvorum_tests::cli::{output, succeeded, text};
use kvorum_tests::member::Member;
use kvorum_tests::process::{TestDir, kvorum_bin};
use kvorum_tests::skip::{is_root_or_skip, program_or_skip, skip};
use kvorum_tests::until::until;
use seccompiler::{
    BpfProgram, SeccompAction, SeccompCmpArgLen, SeccompCmpOp, SeccompCondition, SeccompFilter,
    SeccompRule,
};

/// Makes the system calls that Linux 4.18 lacks fail as they do there, for this thread and the processes that it starts.
fn deny_newer_system_calls() -> seccompiler::Result<()> {
    const FIRST_NEWER_CALL: i64 = 424;
    const PR_GET_AUXV: u64 = 0x4155_5856;

    let calls = (FIRST_NEWER_CALL..512)
        .map(|call| (call, Vec::new()))
        .collect();
    let gets_auxv =
        SeccompCondition::new(0, SeccompCmpArgLen::Dword, SeccompCmpOp::Eq, PR_GET_AUXV)?;
    let options = BTreeMap::from([(libc::SYS_prctl, vec![SeccompRule::new(vec![gets_auxv])?])]);

    for (rules, errno) in [(calls, libc::ENOSYS), (options, libc::EINVAL)] {
        let failure = SeccompAction::Errno(errno.cast_unsigned());
        let filter = SeccompFilter::new(
            rules,
            SeccompAction::Allow,
            failure,
            std::env::consts::ARCH.try_into()?,
        )?;
        seccompiler::apply_filter(&BpfProgram::try_from(filter)?)?;
    }
    Ok(())
}

fn chown_to_nobody(path: &Path) {
    succeeded(&output(
        Command::new("chown").args(["-R", "65534:65534"]).arg(path),
    ))
    .expect("is root");
}

#[test]
fn ordinary_user_serves_with_the_system_calls_of_linux_4_18() {
    let dir = TestDir::new("old-kernel");
    let mut member = Member::plain(&dir);
    assert!(
        !member.is_inspectable,
        "that would keep /proc/self readable"
    );

    // Root can read all of /proc. Another user may be unable to reach the repository, so the files go elsewhere.
    let public = tempfile::tempdir_in("/tmp").expect("a directory");
    if rustix::process::geteuid().is_root() {
        if program_or_skip("setpriv").is_none() {
            return;
        }

        let binary = public.path().join("kvorum");
        fs::copy(kvorum_bin(), &binary).expect("copies");
        chown_to_nobody(public.path());
        member.program[0] = binary.display().to_string();
        member = member.in_dir(public.path().join("member")).under([
            "setpriv",
            "--reuid=65534",
            "--regid=65534",
            "--clear-groups",
        ]);
    }

    if let Err(error) = deny_newer_system_calls() {
        return skip("seccomp", &error.to_string());
    }

    member.start();
    member.run_ok(&["put", "key", "kept"]);
    member.restart();

    assert_eq!(member.run_ok(&["get", "key"]), "key\nkept\n");
    let metrics = member.page("/metrics").expect("the member runs").text;
    assert!(
        metrics.contains("\nprocess_resident_memory_bytes "),
        "{metrics}"
    );
    member.stop();
}

#[test]
fn commands_find_a_member_without_sockets() {
    let dir = TestDir::new("no-sockets");
    let mut member = Member::with_ca(&dir, "a").started();
    member.wait_for_ca();
    for name in ["admin.sock", "client.sock"] {
        fs::remove_file(member.data_dir.join(name)).expect("exists");
    }

    let status = text(&member.run_cli(&["status", "--json"]));
    assert!(status.contains("\"is_leader\": true"), "{status}");
    let findings = text(&output(&mut member.cli_with_settings(&["doctor"])));
    assert!(!findings.contains("stop it"), "{findings}");

    member.kill();
    let status = text(&member.run_cli(&["status"]));
    assert!(status.contains("no member is running"), "{status}");
}

#[test]
fn root_restores_backups_that_only_their_owner_can_read() {
    if !is_root_or_skip() || program_or_skip("setpriv").is_none() {
        return;
    }

    let dir = TestDir::new("squashed-root");
    let share = tempfile::tempdir_in("/tmp").expect("a directory");
    let keys = BackupKeys::new(&dir);
    let mut member = Member::with_ca(&dir, "a")
        .flags([
            format!("--backup-target={}", share.path().display()),
            keys.member_flag(),
        ])
        .started();
    member.run_ok(&["put", "key", "kept"]);
    until(|| succeeded(&member.run_cli(&["backup", "now"])));
    member.stop();
    chown_to_nobody(share.path());

    // Without these capabilities, root is subject to file modes, as it is on an NFS share.
    let mut restored = Member::with_ca(&dir, "b");
    let mut restore = Command::new("setpriv");
    restore
        .args([
            "--inh-caps=-all",
            "--bounding-set=-dac_override,-dac_read_search",
        ])
        .arg(kvorum_bin())
        .args(["restore", &keys.recovery_flag(), "--from"])
        .arg(share.path())
        .args(restored.settings());
    succeeded(&output(&mut restore)).expect("restores");

    restored.start();
    assert_eq!(restored.run_ok(&["get", "key"]), "key\nkept\n");
}
