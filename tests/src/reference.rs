//! The etcd that kvorum is compared with, at the version in `tests/etcd/go.mod`. `cargo xtask tools` builds it.
//!
//! Each function reports a [`skip`] before it returns `None`.

use std::env;
use std::ffi::OsString;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::PathBuf;

use crate::process::{kvorum_bin, lock_tool_dir, repo_path};
use crate::skip::{NOT_INSTALLED, skip};

/// Returns the path of the server.
#[must_use]
pub fn etcd() -> Option<PathBuf> {
    program("etcd")
}

/// Returns the path of the command line client, for a test that is about etcdctl itself. Others use [`client`].
#[must_use]
pub fn etcdctl() -> Option<PathBuf> {
    program("etcdctl")
}

/// Returns the path of the tool for snapshots and data directories.
#[must_use]
pub fn etcdutl() -> Option<PathBuf> {
    program("etcdutl")
}

/// Returns the path of etcdctl, or without it, of kvorum's own client under that name.
#[must_use]
pub fn client() -> PathBuf {
    clients_directory().join("etcdctl")
}

/// Returns a `PATH` value that puts `etcdctl` and `etcdutl` first: etcd's, or without them, kvorum under these names.
#[must_use]
pub fn search_path() -> OsString {
    let mut path = clients_directory().into_os_string();
    path.push(":");
    path.push(env::var_os("PATH").unwrap_or_default());
    path
}

fn clients_directory() -> PathBuf {
    // It is built last.
    if directory().join("etcd").is_file() {
        return directory();
    }

    let kvorum = kvorum_bin().canonicalize().expect("kvorum is built");
    let (dir, _lock) = lock_tool_dir("built-in-clients");
    for name in ["etcdctl", "etcdutl"] {
        let link = dir.join(name);
        if fs::read_link(&link).ok().as_ref() != Some(&kvorum) {
            let _ = fs::remove_file(&link);
            symlink(&kvorum, &link).expect("the target directory is writable");
        }
    }
    dir
}

fn program(name: &str) -> Option<PathBuf> {
    let path = directory().join(name);
    if !path.is_file() {
        skip("etcd", NOT_INSTALLED);
        return None;
    }
    Some(path)
}

fn directory() -> PathBuf {
    let configured = env::var_os("KVORUM_TEST_ETCD_DIR");
    configured.map_or_else(|| repo_path("target/tools/etcd"), PathBuf::from)
}
