//! Renames and syncs happen only in the few files whose system calls `tests/it/storage/durability` checks.

use std::path::Path;

use crate::read_sources;

const CALLS: [&str; 6] = [
    "fs::rename(",
    "renameat",
    ".sync_all()",
    ".sync_data()",
    "fsync(&",
    "fdatasync(&",
];

const ALLOWED_FILES: [&str; 6] = [
    "server/common/host/src/durable.rs",
    // The log and the state store, on which the simulator cuts the power.
    "server/database/storage/src/disk/real.rs",
    // These work on descriptors, so that root follows no planted link.
    "server/common/pki/src/safe_path.rs",
    "server/common/pki/src/secret_files/mod.rs",
    "server/cli/commands/src/keys/export/follow/dir.rs",
    // Measures the latency of a sync on a file that it then removes.
    "server/cli/commands/src/doctor/host.rs",
];

#[test]
fn renames_and_syncs_use_the_durable_module() {
    let mut sources = Vec::new();
    read_sources(Path::new("server"), &mut sources);
    sources.retain(|(path, text)| !path.contains("/tests") && renames_or_syncs(text));

    let mut found: Vec<&str> = sources.iter().map(|(path, _)| path.as_str()).collect();
    let mut allowed = ALLOWED_FILES;
    found.sort_unstable();
    allowed.sort_unstable();
    assert_eq!(
        found, allowed,
        "use kvorum_host::durable in the other files"
    );
}

/// Returns `true` if the code before a file's unit tests contains one of the calls.
fn renames_or_syncs(source: &str) -> bool {
    let parts = source.split_once("#[cfg(test)]\nmod tests {");
    let code = parts.map_or(source, |(code, _)| code);
    CALLS.iter().any(|call| code.contains(call))
}
