//! The etcd that kvorum is compared with, at the version in `tests/etcd/go.mod`. `cargo xtask test` builds it.
//!
//! Each function reports a [`skip`] before it returns `None`.

use std::env;
use std::ffi::OsString;
use std::path::PathBuf;

use crate::process::repo_path;
use crate::skip::skip;

/// Returns the path of the server.
#[must_use]
pub fn etcd() -> Option<PathBuf> {
    program("etcd")
}

/// Returns the path of the command line client.
#[must_use]
pub fn etcdctl() -> Option<PathBuf> {
    program("etcdctl")
}

/// Returns the path of the tool for snapshots and data directories.
#[must_use]
pub fn etcdutl() -> Option<PathBuf> {
    program("etcdutl")
}

/// Returns a `PATH` value that puts these three binaries first.
#[must_use]
pub fn search_path() -> Option<OsString> {
    etcd()?;

    let mut path = directory().into_os_string();
    path.push(":");
    path.push(env::var_os("PATH").unwrap_or_default());
    Some(path)
}

fn program(name: &str) -> Option<PathBuf> {
    let path = directory().join(name);
    if !path.is_file() {
        skip(
            name,
            "it is not built; `cargo xtask test` builds it with Go",
        );
        return None;
    }
    Some(path)
}

fn directory() -> PathBuf {
    let configured = env::var_os("KVORUM_TEST_ETCD_DIR");
    configured.map_or_else(|| repo_path("target/tools/etcd"), PathBuf::from)
}
