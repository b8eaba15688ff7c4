//! Structural rules of the workspace that neither clippy nor cargo-deny can check: dependencies between crates
//! (`dependencies/`) and between their folders (`layers.rs`), cargo features (`features.rs`), import cycles
//! (`module_cycles/`), where files are synced (`durability.rs`), who uses the Raft library (`raft_library.rs`), and where
//! admin requests run (`request_memory.rs`).

mod dependencies;
mod durability;
mod features;
mod layers;
mod module_cycles;
mod raft_library;
mod request_memory;

use std::fs;
use std::path::Path;
use std::process::Command;

use kvorum_tests::process::{allow_downloads, repo_path};
use serde_json::Value;

#[test]
#[ignore = "slow tier: long"]
fn crate_dependencies_are_allowed() {
    let findings =
        dependencies::check(&metadata()).expect("cargo metadata has the expected format");
    assert!(findings.is_empty(), "{}", findings.join("\n"));
}

#[test]
#[ignore = "slow tier: long"]
fn modules_form_no_cycles() {
    let mut sources = Vec::new();
    read_sources(Path::new("server"), &mut sources);
    read_sources(Path::new("ui"), &mut sources);
    sources.sort();

    let findings = module_cycles::check(&sources);
    assert!(findings.is_empty(), "{}", findings.join("\n"));
}

/// Returns the dependency graph for the platforms that are shipped. On others, such as Emscripten, crates need more.
fn metadata() -> Value {
    let json = cargo(&[
        "metadata",
        "--format-version=1",
        "--filter-platform=aarch64-unknown-linux-musl",
        "--filter-platform=wasm32-unknown-unknown",
        "--filter-platform=x86_64-unknown-linux-musl",
    ]);
    serde_json::from_str(&json).expect("cargo metadata is JSON")
}

/// Runs cargo in the workspace and returns its standard output.
fn cargo(arguments: &[&str]) -> String {
    let mut cargo = Command::new(env!("CARGO"));
    allow_downloads(&mut cargo)
        .current_dir(repo_path(""))
        .args(arguments)
        .arg("--locked");

    let output = cargo.output().expect("cargo starts");

    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    String::from_utf8(output.stdout).expect("cargo prints UTF-8")
}

/// Collects path and text of every Rust file below `dir`, which is relative to the repository.
fn read_sources(dir: &Path, sources: &mut Vec<(String, String)>) {
    for entry in fs::read_dir(repo_path(dir)).expect("the directory is readable") {
        let entry = entry.expect("the directory is readable");
        let path = dir.join(entry.file_name());

        if entry.path().is_dir() {
            read_sources(&path, sources);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let text = fs::read_to_string(entry.path()).expect("a source file is UTF-8");
            sources.push((path.display().to_string(), text));
        }
    }
}
