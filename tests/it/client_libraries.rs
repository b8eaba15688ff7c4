//! Published clients in Go, Python and Rust, each with a script for KV, transactions, watches and leases.
//!
//! Each script runs against kvorum and a real etcd with the same expectations, so that a wrong expectation is found as
//! well.

use std::{
    path::{Path, PathBuf},
    process::{Command, Output},
};

use kvorum_tests::process::{TestDir, allow_downloads, lock_tool_dir, repo_path};
use kvorum_tests::reference;
use kvorum_tests::skip::{program_or_skip, skip};

use crate::support::compare::{start_kvorum, start_reference};

#[test]
#[ignore = "slow tier"]
fn go() {
    if let Some(program) = go_client() {
        on_both("go-client", || Command::new(&program));
    }
}

/// JWTs are stateless: every auth change makes them stale, and the client must fetch new ones.
#[test]
#[ignore = "slow tier"]
fn go_with_jwts() {
    let keys = repo_path("server/database/member/src/auth_tokens/jwt");
    let key = |name| keys.join(name).display().to_string();
    let dir = TestDir::new("go-client-jwt-key");
    let public = key("rsa_test_public.pem");
    let private = dir.path().join("key.pem");

    // A member rejects world-readable keys such as the one in the checkout.
    let secret = std::fs::read(key("rsa_test_key.pem")).expect("the test key exists");
    kvorum_tests::process::write_private(&private, &secret);
    let private = private.display();
    let token = format!("jwt,pub-key={public},priv-key={private},sign-method=RS256");
    let Some(program) = go_client() else { return };

    on_both_with("go-client-jwt", &["--auth-token", &token], || {
        let mut command = Command::new(&program);
        command.args(["only", "auth"]);
        command
    });
}

/// Builds the script for the official Go client. Returns `None` after reporting a skip.
pub(crate) fn go_client() -> Option<PathBuf> {
    let program = repo_path("target/tools/go-client/go-client");
    build_go(&[Path::new(".")], &program)?;
    Some(program)
}

/// Builds a package or a file with the modules of the Go client's script. Returns `None` after reporting a skip.
pub(crate) fn build_go(sources: &[&Path], program: &Path) -> Option<()> {
    // Go is recent enough for the client if it has built etcd.
    reference::etcd()?;
    let mut go = Command::new(program_or_skip("go")?);

    // Concurrent builds would each compile the same packages.
    let _lock = lock_tool_dir("go-client");

    // As in the build of etcd, so that Go reuses the packages that both need.
    go.env("CGO_ENABLED", "0");
    go.current_dir(clients("go"))
        .args(["build", "-buildvcs=false", "-o"])
        .arg(program)
        .args(sources);

    let (success, printed) = output(allow_downloads(&mut go));
    assert!(success, "go build: {printed}");
    Some(())
}

/// The manual's fencing example is tested by being part of the Go client's script.
#[test]
fn manual_contains_tested_fencing_example() {
    let tested = include_str!("../clients/go/fencing.go");
    let (_, example) = tested
        .split_once("func putAsOwner")
        .expect("the function exists");
    let (example, _) = example
        .split_once("\n}\n")
        .expect("the function has a closing brace");

    let page =
        std::fs::read_to_string(repo_path("assets/manual/clients.md")).expect("the page exists");
    assert!(page.contains(example), "clients.md lacks:\n{example}");
}

#[test]
#[ignore = "slow tier"]
fn python() {
    let Some((python, script)) = python_client() else {
        return;
    };
    on_both("python-client", || {
        let mut command = Command::new(&python);
        command.arg(&script);
        command
    });
}

/// Returns a Python that has the client library, and the script. Returns `None` after reporting a skip.
pub(crate) fn python_client() -> Option<(PathBuf, PathBuf)> {
    Some((python_with("python")?, clients("python").join("client.py")))
}

/// Returns a Python with the requirements of this folder below `clients`. Returns `None` after reporting a skip.
pub(crate) fn python_with(dir: &str) -> Option<PathBuf> {
    let mut create = Command::new(program_or_skip("python3")?);
    let (venv, _lock) = lock_tool_dir(dir);
    let python = venv.join("bin/python");

    let requirements = clients(dir).join("requirements.txt");
    let installed = venv.join("requirements.txt");
    if std::fs::read(&installed).ok() == std::fs::read(&requirements).ok() {
        return Some(python);
    }

    create.args(["-m", "venv", "--clear"]).arg(&venv);
    let mut install = Command::new(&python);
    install
        .args(["-m", "pip", "install", "--quiet", "-r"])
        .arg(&requirements);

    for mut command in [create, install] {
        let (success, printed) = output(allow_downloads(&mut command));
        if !success {
            skip("Python packages", last_line(&printed));
            return None;
        }
    }

    std::fs::copy(requirements, installed).expect("the tool directory is writable");
    Some(python)
}

#[test]
#[ignore = "slow tier"]
fn rust() {
    if let Some(program) = rust_client() {
        on_both("rust-client", || Command::new(&program));
    }
}

/// Builds the script for the Rust client. Returns `None` after reporting a skip.
pub(crate) fn rust_client() -> Option<PathBuf> {
    let protoc = program_or_skip("protoc")?;
    let (dir, _lock) = lock_tool_dir("rust-client");

    let mut cargo = Command::new(env!("CARGO"));
    cargo.current_dir(clients("rust")).env("PROTOC", protoc);
    cargo
        .args(["build", "--quiet", "--locked", "--target-dir"])
        .arg(&dir);

    let (success, printed) = output(allow_downloads(&mut cargo));
    assert!(success, "cargo build of the Rust client: {printed}");
    Some(dir.join("debug/rust-client"))
}

/// Returns a class path with the Java client library. Returns `None` after reporting a skip.
pub(crate) fn java_class_path() -> Option<PathBuf> {
    let mut maven = Command::new(program_or_skip("mvn")?);
    let (dir, _lock) = lock_tool_dir("java");
    let jars = dir.join("jars");

    let project = clients("java").join("pom.xml");
    let installed = dir.join("pom.xml");
    if std::fs::read(&installed).ok() != std::fs::read(&project).ok() {
        let _ = std::fs::remove_dir_all(&jars);
        maven
            .args(["--quiet", "--batch-mode", "--file"])
            .arg(&project);
        maven.arg(format!("-DoutputDirectory={}", jars.display()));

        let (success, printed) =
            output(allow_downloads(&mut maven).arg("dependency:copy-dependencies"));
        assert!(success, "mvn: {printed}");
        std::fs::copy(project, installed).expect("the tool directory is writable");
    }

    Some(jars.join("*"))
}

/// Returns a `node_modules` directory with the Node.js client library. Returns `None` after reporting a skip.
pub(crate) fn node_modules() -> Option<PathBuf> {
    let mut npm = Command::new(program_or_skip("npm")?);
    let (dir, _lock) = lock_tool_dir("node");
    let modules = dir.join("node_modules");

    let lock_file = clients("node").join("package-lock.json");
    let installed = modules.join(".installed");
    if std::fs::read(&installed).ok() != std::fs::read(&lock_file).ok() {
        for name in ["package.json", "package-lock.json"] {
            std::fs::copy(clients("node").join(name), dir.join(name))
                .expect("the tool directory is writable");
        }

        let (success, printed) = output(allow_downloads(&mut npm).current_dir(&dir).args([
            "ci",
            "--ignore-scripts",
            "--no-audit",
            "--no-fund",
        ]));
        assert!(success, "npm: {printed}");
        std::fs::copy(lock_file, installed).expect("the tool directory is writable");
    }

    Some(modules)
}

pub(crate) fn clients(dir: &str) -> PathBuf {
    repo_path("tests/clients").join(dir)
}

/// Runs the client against a fresh kvorum and, if available, a fresh etcd.
fn on_both(name: &str, client: impl Fn() -> Command) {
    on_both_with(name, &[], client);
}

/// Runs the client against kvorum and etcd, with flags that both support.
fn on_both_with(name: &str, flags: &[&str], client: impl Fn() -> Command) {
    let member = start_kvorum(name, flags);
    passes(name, "kvorum", client().arg(member.address().to_string()));
    drop(member);

    if let Some(etcd) = start_reference(name, flags) {
        passes(name, "etcd", client().arg(etcd.address().to_string()));
    }
}

pub(crate) fn passes(name: &str, server: &str, client: &mut Command) {
    let (success, printed) = output(client);
    assert!(success, "{name} on {server}:\n{printed}");
    let passed = printed
        .lines()
        .filter(|line| line.starts_with("ok "))
        .count();
    assert!(passed > 0, "{name} on {server} checked nothing:\n{printed}");
    println!("{name}: {passed} checks pass on {server}");
}

/// Runs a command. Returns `true` if it succeeded, and its output.
fn output(command: &mut Command) -> (bool, String) {
    let Output {
        status,
        stdout,
        stderr,
    } = command
        .output()
        .unwrap_or_else(|error| panic!("{command:?}: {error}"));
    let printed = [stdout, stderr].concat();

    (
        status.success(),
        String::from_utf8_lossy(&printed).into_owned(),
    )
}

fn last_line(text: &str) -> &str {
    text.lines().last().unwrap_or("failed")
}
