//! The exact system calls of each function of `kvorum_host::durable`. In the trace of a member, a later sync of the same
//! directory could hide a missing one.

use std::fs::{self, File};
use std::path::Path;
use std::process::Command;
use std::{env, io};

use kvorum_host::durable;
use kvorum_tests::cli::{output, succeeded};
use kvorum_tests::process::TestDir;

use super::strace::Tracer;

/// Set for the copy of the test that runs under strace. It names the directory to work in.
const DIR_VARIABLE: &str = "DURABLE_OPERATIONS_DIR";

fn operate(dir: &Path) -> io::Result<()> {
    let path = |name: &str| dir.join(name);

    durable::write(&path("a/written"), b"content")?;
    durable::replace(&path("a/replaced"), &path("a/new"), b"content")?;
    durable::copy(&path("a/written"), &path("b/copied"))?;
    durable::rename(&path("a/written"), &path("b/moved"))?;
    durable::sync_output(&File::create(path("a/part"))?, &path("a/part"))?;
    durable::rename_output(&path("a/part"), &path("a/output"))
}

#[test]
fn each_operation_syncs_content_and_name() {
    if let Some(dir) = env::var_os(DIR_VARIABLE) {
        return operate(Path::new(&dir)).expect("the operations succeed");
    }

    let dir = TestDir::new("durable-operations");
    let Some(tracer) = Tracer::new(&dir, &["--trace=fsync,?rename,?renameat,renameat2"]) else {
        return;
    };
    for name in ["a", "b"] {
        fs::create_dir(dir.path().join(name)).expect("creates");
    }

    let mut this_test = Command::new(env::current_exe().expect("the test has a path"));
    this_test.arg("each_operation_syncs_content_and_name");
    let mut traced = tracer.command("operations", &this_test);
    succeeded(&output(traced.env(DIR_VARIABLE, dir.path()))).expect("the traced copy passes");

    let prefix = format!("{}/", dir.path().display());
    let steps: Vec<String> = tracer
        .calls("operations")
        .into_iter()
        .map(|call| match call.paths.last() {
            Some(to) => format!("rename to {}", to.display()),
            None => format!("sync {}", call.file),
        })
        .map(|step| step.replace(&prefix, ""))
        .collect();

    let expected: [&[&str]; 6] = [
        &["sync a/written", "sync a"],
        &["sync a/new", "rename to a/replaced", "sync a"],
        &["sync b/copied", "sync b"],
        &["rename to b/moved", "sync b", "sync a"],
        &["sync a/part", "sync a"],
        &["rename to a/output", "sync a"],
    ];
    assert_eq!(steps, expected.concat());
}
