//! Property: `kvorum etcd` starts with every flag value that etcd starts with, except for a restriction that etcd ignores.

use std::path::Path;
use std::process::Command;

use kvorum_test_support::scaled;
use kvorum_tests::process::{Process, TestDir, free_ports};
use kvorum_tests::reference;

use super::{flags, link_as_etcd};

/// Values of all types. Each is tried with every flag.
const VALUES: [&str; 19] = [
    "",
    "0",
    "1",
    "-1",
    "+7",
    "0x20",
    "200",
    "500",
    "4000000000",
    "9000000000000000000",
    "1ns",
    "1.5s",
    "-3s",
    "2000h",
    "T",
    "WARN",
    "a b,c:1",
    "HTTP://localhost:0",
    "unix://localhost:1",
];

/// Returns the log if this binary fails to start with the flag.
fn start(program: &Path, flag: &str) -> Result<(), String> {
    let dir = TestDir::new("flag-value");
    let [client, peer] = free_ports().map(|port| format!("http://127.0.0.1:{port}"));
    let mut command = Command::new(program);
    command
        .current_dir(dir.path())
        .args([
            "--listen-client-urls",
            &client,
            "--advertise-client-urls",
            &client,
        ])
        .args(["--listen-peer-urls", &peer, flag]);

    let server = Process::spawn(command, "etcd");
    server
        .wait_ready_or_exit()
        .then_some(())
        .ok_or_else(|| server.log())
}

/// Tries every `step`-th pair of a flag and a value.
fn check(step: usize) {
    let Some(etcd) = reference::etcd() else {
        return;
    };

    let dir = TestDir::new("flag-values");
    let kvorum = link_as_etcd(&dir);

    // Without a log, readiness cannot be seen. Discovery is rejected by design.
    let is_tried = |name: &String| !name.starts_with("log") && !name.starts_with("discovery");
    let names = flags(&etcd).into_keys().filter(is_tried);
    let pairs = names.flat_map(|name| VALUES.map(|value| format!("--{name}={value}")));

    let differences: Vec<String> = pairs
        .step_by(step)
        .filter_map(|flag| {
            // All URLs are plaintext here, so no certificate can be verified.
            let is_intended = |log: &String| {
                log.contains("URLs are plaintext and unauthenticated; use https://, or remove")
            };
            let log = start(&kvorum, &flag)
                .err()
                .filter(|log| !is_intended(log))?;
            start(&etcd, &flag).ok().map(|()| format!("{flag}: {log}"))
        })
        .collect();
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[test]
#[ignore = "slow tier"]
fn accepts_sampled_etcd_flag_values() {
    // Scale 23 tries every pair.
    check(23_u64.div_ceil(scaled(1)) as usize);
}
