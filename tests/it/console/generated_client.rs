//! A client that `openapi-python-client` generates from the OpenAPI document.

use std::process::Command;

use kvorum_tests::cli::{output, succeeded, text};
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
    let generate =
        "-m openapi_python_client generate --path openapi.json --meta none --output-path generated";
    let generated = output(
        Command::new(&python)
            .args(generate.split(' '))
            .current_dir(dir.path())
            .env("PATH", python.with_file_name("")),
    );
    let printed = text(&generated);
    assert!(
        generated.status.success() && !printed.contains("Unable to"),
        "{printed}"
    );

    // The generator cannot express the endpoints that transfer files.
    let is_file = |line: &str| {
        ["/keys/export ", "/keys/import ", "/support-bundle "]
            .iter()
            .any(|path| line.contains(path))
    };
    let mut warnings = printed.lines().filter(|line| line.starts_with("WARNING"));
    assert!(warnings.all(is_file), "{printed}");

    // The path of a socket has a low limit of length.
    let socket = member
        .data_dir
        .strip_prefix(dir.path())
        .expect("it is in the test directory")
        .join("admin.sock");
    let script = clients("openapi").join("read_status.py");
    let read = output(
        Command::new(&python)
            .arg(script)
            .arg(socket)
            .current_dir(dir.path()),
    );
    assert_eq!(succeeded(&read).as_deref().map(str::trim), Ok("alpha"));
}
