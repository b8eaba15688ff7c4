//! The example programs that the console generates and the manual shows, run without changes.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::thread;

use kvorum_tests::cli::Host;
use kvorum_tests::cluster::Cluster;
use kvorum_tests::member::Member;
use kvorum_tests::network::Network;
use kvorum_tests::process::{Process, TestDir};
use kvorum_tests::skip::program_or_skip;
use kvorum_tests::until::until;
use serde_json::{Value, json};

use crate::client_libraries::{build_go, java_class_path, python_with};

/// Creates an application, and writes its files and examples to `dir`.
fn create_application(member: &Member, dir: &Path, has_password: bool) {
    let request = json!({"name": "app", "keys": {"prefix": "/app/"}, "enable_auth": has_password});
    let created = member
        .admin("POST /admin/v1/applications", Some(&request))
        .body;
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
    ] {
        let snippet = list("snippets")
            .iter()
            .find(|snippet| snippet["client"] == client);
        write(name, &snippet.expect("the example exists")["code"]);
    }
}

/// Starts the examples in `dir` on `host`, except those whose tools are missing.
fn start_examples(dir: &Path, host: &Host) -> Vec<(&'static str, Process)> {
    let mut commands = Vec::new();

    let program = dir.join("example");
    if build_go(&dir.join("main.go"), &program).is_some() {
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

    let start = |(name, mut command): (&'static str, Command)| {
        command.current_dir(dir);
        (name, Process::spawn(command, name))
    };
    commands.into_iter().map(start).collect()
}

/// Waits until each example has completed a write and a read that it started after this call.
fn wait_for_progress(examples: &[(&str, Process)], situation: &str) {
    let successes = |example: &Process| {
        let log = example.log();
        log.lines()
            .filter(|line| ["hello", "b'hello'"].contains(line))
            .count()
    };

    let before: Vec<usize> = examples
        .iter()
        .map(|(_, example)| successes(example))
        .collect();
    for ((name, example), before) in examples.iter().zip(before) {
        until(|| {
            assert!(
                !example.has_exited(),
                "{name} exited {situation}:\n{}",
                example.log()
            );
            // The first success may be that of an earlier request.
            let has_progressed = successes(example) >= before + 2;
            has_progressed
                .then_some(())
                .ok_or_else(|| format!("{name} is stuck {situation}: {}", example.log()))
        });
    }
}

fn run_examples(mut cluster: Cluster, has_password: bool, host: &Host) {
    // The examples name the client URLs that the members have published so far.
    let urls = cluster.urls();
    cluster.wait_output(0, &["member", "list"], |list| {
        urls.iter().all(|url| list.contains(url))
    });

    let dir = TestDir::new("examples-application");
    create_application(&cluster.members[0], dir.path(), has_password);
    let examples = start_examples(dir.path(), host);
    wait_for_progress(&examples, "at its start");

    // After two rounds, a client has lost every member, whichever it started with.
    for (signal, stop) in [
        ("SIGTERM", Cluster::stop as fn(&mut Cluster, usize)),
        ("SIGKILL", Cluster::kill),
    ] {
        for index in 0..3 {
            stop(&mut cluster, index);
            wait_for_progress(&examples, &format!("after {signal} to member {index}"));
            cluster.restart(index);
        }
    }
}

#[test]
#[ignore = "slow tier"]
fn examples_survive_members_stopping_in_turn() {
    thread::scope(|scope| {
        scope.spawn(|| {
            let cluster = Cluster::start("examples-plaintext", 3);
            run_examples(cluster, true, &Host::LOCAL);
        });

        // With one address per member, a client must verify each certificate against the right one.
        let Some(network) = Network::new() else {
            return;
        };
        let dir = TestDir::new("examples-tls");
        let cluster = Cluster::on_hosts(&dir, &network, 3, &[]);
        run_examples(cluster, false, &network.host(4));
    });
}
