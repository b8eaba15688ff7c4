//! The example programs that the console generates and the manual shows, run without changes.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use kvorum_tests::cli::Host;
use kvorum_tests::cluster::Cluster;
use kvorum_tests::member::Member;
use kvorum_tests::network::Network;
use kvorum_tests::process::{Process, TestDir};
use kvorum_tests::skip::program_or_skip;
use kvorum_tests::until::{until, within};
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::client_libraries::{build_go, java_class_path, node_modules, python_with};

/// Creates an application, and writes its files and examples to `dir`.
fn create_application(member: &Member, dir: &Path, has_password: bool) {
    let request = json!({"name": "app", "keys": {"prefix": "/app/"}, "password": has_password});
    let created = member
        .admin("POST /admin/v1/applications", Some(&request))
        .body;
    if has_password {
        member.enable_auth();
    }

    let list = |name: &str| {
        created[name]
            .as_array()
            .unwrap_or_else(|| panic!("{created}"))
    };
    let write = |name: &str, text: &Value| {
        fs::write(dir.join(name), text.as_str().expect("a string"))
            .expect("the test directory is writable");
    };

    for file in list("files") {
        write(file["name"].as_str().expect("a string"), &file["content"]);
    }
    assert_eq!(dir.join("app.password").exists(), has_password);

    for (client, name) in [
        ("Go", "main.go"),
        ("Python", "main.py"),
        ("Java", "Main.java"),
        ("Node.js", "main.mjs"),
    ] {
        let snippet = list("snippets")
            .iter()
            .find(|snippet| snippet["client"] == client);
        write(name, &snippet.expect("the example exists")["code"]);
    }
}

/// Returns the commands that run the examples in `dir` on `host`, except those whose tools are missing.
fn build_examples(dir: &Path, host: &Host) -> Vec<(&'static str, Command)> {
    let mut commands = Vec::new();

    let program = dir.join("example");
    if build_go(&[&dir.join("main.go")], &program).is_some() {
        commands.push(("Go", host.command(&program)));
    }
    if let Some(python) = python_with("python") {
        let mut python = host.command(python);
        python.args(["-u", "main.py"]);
        commands.push(("Python", python));
    }
    if let Some((java, class_path)) = program_or_skip("java").zip(java_class_path()) {
        let mut java = host.command(java);
        // The optimizing compiler would only cost CPU time.
        java.args(["-XX:TieredStopAtLevel=1", "-cp"])
            .arg(class_path)
            .arg("Main.java");
        commands.push(("Java", java));
    }
    if let Some((node, modules)) = program_or_skip("node").zip(node_modules()) {
        let link = dir.join("node_modules");
        if !link.exists() {
            std::os::unix::fs::symlink(modules, link).expect("the test directory is writable");
        }

        let mut node = host.command(node);
        node.arg("main.mjs");
        commands.push(("Node.js", node));
    }

    for (_, command) in &mut commands {
        command.current_dir(dir);
    }
    commands
}

/// Running examples with their names.
struct Examples(Vec<(&'static str, Process)>);

impl Examples {
    fn start(commands: Vec<(&'static str, Command)>) -> Self {
        let start = |(name, command)| (name, Process::spawn(command, name));
        let examples = Self(commands.into_iter().map(start).collect());
        examples.wait_for_streak(2, "at its start");
        examples
    }

    /// Returns for each line that an example has printed whether it is the result of a successful round.
    fn outcomes(&self) -> Vec<Vec<bool>> {
        let outcomes = |(_, example): &(&str, Process)| {
            let log = example.log();
            log.lines()
                .map(|line| ["hello", "b'hello'"].contains(&line))
                .collect()
        };
        self.0.iter().map(outcomes).collect()
    }

    /// Waits until what each example has printed since this call satisfies `is_done`.
    fn wait_for(&self, situation: &str, is_done: impl Fn(&[bool]) -> bool) {
        for (index, before) in self.outcomes().iter().enumerate() {
            let (name, example) = &self.0[index];
            until(|| {
                assert!(
                    !example.has_exited(),
                    "{name} exited {situation}:\n{}",
                    example.log()
                );
                let is_done = is_done(&self.outcomes()[index][before.len()..]);
                is_done
                    .then_some(())
                    .ok_or_else(|| format!("{name} {situation}: {}", example.log()))
            });
        }
    }

    /// Waits for this many successful rounds in a row. The first may have started before this call.
    fn wait_for_streak(&self, rounds: usize, situation: &str) {
        self.wait_for(situation, |outcomes| {
            outcomes.ends_with(&vec![true; rounds])
        });
    }

    /// Waits until each example has failed a few times, with no success but for a round that was under way.
    fn expect_no_access(&self, situation: &str) {
        self.wait_for(situation, |outcomes| {
            let successes = outcomes.iter().filter(|is_success| **is_success).count();
            assert!(successes <= 1, "an example succeeded {situation}");
            outcomes.len() - successes >= 3
        });
    }
}

/// Writes the examples for the whole cluster to a new directory.
fn prepare(cluster: &Cluster, has_password: bool) -> TestDir {
    // The examples name the client URLs that the members have published so far.
    let urls = cluster.urls();
    cluster.wait_output(0, &["member", "list"], |list| {
        urls.iter().all(|url| list.contains(url))
    });

    let dir = TestDir::new("examples-application");
    create_application(&cluster.members[0], dir.path(), has_password);
    dir
}

/// Takes every member away in every way, so that a client loses whichever it uses.
fn fail_members_in_turn(cluster: &mut Cluster, examples: &Examples) {
    for (signal, stop) in [
        ("SIGTERM", Cluster::stop as fn(&mut Cluster, usize)),
        ("SIGKILL", Cluster::kill),
    ] {
        for index in 0..3 {
            stop(cluster, index);
            examples.wait_for_streak(2, &format!("after {signal} to member {index}"));
            cluster.restart(index);
        }
    }

    // A client that still takes turns among all members cannot succeed four times in a row.
    for (index, member) in cluster.members.iter().enumerate() {
        member.process().signal(Signal::STOP);
        examples.wait_for_streak(4, &format!("while member {index} is frozen"));
        member.process().signal(Signal::CONT);
        cluster.wait_output(index, &["get", "/app/greeting"], |value| {
            value.contains("hello")
        });
    }
}

/// Gives the examples a copy of new credentials, which is never updated. Returns the original certificate file.
fn hand_over(member: &Member, to: &TestDir, name: &str, flags: &[&str]) -> std::path::PathBuf {
    let original = to.path().join(name);
    let files = member.issue(&original, "app", flags);
    for name in ["ca.crt", "app.crt", "app.key"] {
        fs::copy(original.join(name), to.path().join(name)).expect("copies");
    }
    files.cert
}

#[test]
#[ignore = "slow tier"]
fn examples_with_a_password_survive_failing_members() {
    let mut cluster = Cluster::start("examples-plaintext", 3);
    let dir = prepare(&cluster, true);
    let examples = Examples::start(build_examples(dir.path(), &Host::LOCAL));
    fail_members_in_turn(&mut cluster, &examples);
}

#[test]
#[ignore = "slow tier"]
fn examples_keep_their_access_until_it_is_ended() {
    const CLIENT: usize = 4;

    // With one address per member, a client must verify each certificate against the right one.
    let Some(network) = Network::new() else {
        return;
    };
    let cluster_dir = TestDir::new("examples-tls");
    let mut cluster = Cluster::on_hosts(
        &cluster_dir,
        &network,
        3,
        &["--member-cert-ttl=30s", "--client-cert-ttl=30s"],
    );
    let dir = prepare(&cluster, false);
    let commands = build_examples(dir.path(), &network.host(CLIENT));
    let renewed = hand_over(&cluster.members[0], &dir, "managed", &["--managed"]);
    let examples = Examples::start(commands);

    let mut certificates = BTreeSet::new();
    let renewals = within(Duration::from_mins(3), Duration::from_secs(1), || {
        certificates.insert(fs::read(&renewed).expect("exists"));
        (certificates.len() > 3)
            .then_some(())
            .ok_or("too few renewals")
    });
    renewals.expect("the member renews the certificate");
    examples.wait_for_streak(2, "after three renewals");

    cluster.members[0].run_ok(&["ca", "rotate"]);
    cluster.wait_output(0, &["ca", "status"], |status| {
        status.contains("no rotation in progress")
    });
    fail_members_in_turn(&mut cluster, &examples);

    let first = &cluster.members[0];
    let loaded = kvorum_tests::tls::certificates(&dir.path().join("app.crt"));
    let serial = kvorum_pki::Serial::from_certificate(&loaded[0]).expect("valid");
    first.run_ok(&["cert", "revoke", &serial.to_string(), "--with-renewals"]);
    examples.expect_no_access("after the revocation");
    drop(examples);

    let commands = build_examples(dir.path(), &network.host(CLIENT));
    hand_over(first, &dir, "guest", &["--ttl=45s"]);
    let examples = Examples::start(commands);
    until(|| {
        let certificates = first.run_ok(&["cert", "list"]);
        let is_ended = |line: &str| line.contains(" app ") && line.contains("expired");
        certificates
            .lines()
            .any(is_ended)
            .then_some(())
            .ok_or(certificates.clone())
    });

    // Open connections are checked once a second.
    examples.wait_for("at the end date", |outcomes| {
        outcomes.ends_with(&[false, false])
    });
    examples.expect_no_access("after the end date");
}
