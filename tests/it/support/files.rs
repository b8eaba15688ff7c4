//! Fixtures and directory trees.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use kvorum_tests::process::{TestDir, repo_path};

/// Unpacks one of the archives that `tests/fixtures/README.md` describes.
pub(crate) fn unpack_fixture(name: &str) -> TestDir {
    let dir = TestDir::new(name);
    let mut tar = Command::new("tar");
    tar.args(["--no-same-owner", "-xzf"])
        .arg(repo_path(format!("tests/fixtures/{name}.tar.gz")))
        .current_dir(dir.path());
    assert!(tar.status().expect("tar starts").success());
    dir
}

/// Returns everything below `dir`, with the content of the files.
pub(crate) fn tree(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut entries = BTreeMap::new();
    for entry in fs::read_dir(dir).expect("list") {
        let path = entry.expect("entry").path();
        if path.is_dir() {
            entries.extend(tree(&path));
            entries.insert(path, Vec::new());
        } else if path.is_file() {
            let content = fs::read(&path).expect("read");
            entries.insert(path, content);
        }
    }
    entries
}
