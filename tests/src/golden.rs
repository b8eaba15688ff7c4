//! Committed files that a test generates again and compares.

use std::{env, fs};

use crate::process::repo_path;

/// If this variable is set, the files are rewritten instead of compared.
const UPDATE_VARIABLE: &str = "KVORUM_TEST_UPDATE";

/// Asserts that a file, given by its path in the repository, has the content `generated`.
#[track_caller]
pub fn assert_up_to_date(file: &str, generated: &str) {
    let path = repo_path(file);
    if env::var_os(UPDATE_VARIABLE).is_some() {
        return fs::write(path, generated).expect("the repository is writable");
    }

    let committed = fs::read_to_string(path).expect("the file is committed");
    assert!(
        committed == generated,
        "{file} is out of date:\n{}{}If assets/manual/project/compatibility.md allows this change, run the test again \
         with {UPDATE_VARIABLE}=1.",
        missing_lines('-', &committed, generated),
        missing_lines('+', generated, &committed),
    );
}

/// Asserts that a stable interface still has the lines in `tests/frozen/NAME.txt`, in any order.
#[track_caller]
pub fn assert_frozen(name: &str, lines: impl IntoIterator<Item = String>) {
    let mut lines = Vec::from_iter(lines);
    lines.sort();
    lines.dedup();
    assert_up_to_date(
        &format!("tests/frozen/{name}.txt"),
        &(lines.join("\n") + "\n"),
    );
}

/// Lists the lines of `text` that `other` lacks.
fn missing_lines(sign: char, text: &str, other: &str) -> String {
    let missing = text
        .lines()
        .filter(|line| !other.lines().any(|found| found == *line));
    missing.map(|line| format!("{sign} {line}\n")).collect()
}
