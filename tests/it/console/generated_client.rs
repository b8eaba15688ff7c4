//! A client that `openapi-python-client` generates from the OpenAPI document.

use std::process::Command;

use kvorum_tests::cli::{output, succeeded};
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;

use crate::client_libraries::{clients, python_with};

#[test]
#[ignore = "slow tier"]
fn reads_the_status_of_a_member() {
    let Some(python) = python_with("openapi") else {
        return;
    };

    let dir = TestDir::new("generated-client");
    let member = Member::plain(&dir).named("alpha").started();
    let document = member.admin("GET /admin/v1/openapi.json", None).text;
    std::fs::write(dir.path().join("openapi.json"), document)
        .expect("the test directory is writable");

    // The generator runs its formatter, which is installed beside Python.
    let run = |command: &mut Command| {
        let command = command
            .current_dir(dir.path())
            .env("PATH", python.with_file_name(""));
        succeeded(&output(command)).unwrap_or_else(|printed| panic!("{printed}"))
    };
    let generate = "-m openapi_python_client generate --path openapi.json --meta none --output-path generated --fail-on-warning";
    run(Command::new(&python).args(generate.split(' ')));

    // The path of a socket has a low limit of length.
    let socket = member
        .data_dir
        .strip_prefix(dir.path())
        .expect("it is in the test directory")
        .join("admin.sock");
    let script = clients("openapi").join("read_status.py");
    assert_eq!(
        run(Command::new(&python).arg(script).arg(socket)).trim(),
        "alpha"
    );
}
