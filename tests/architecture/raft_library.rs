//! Only `core::raft_node` uses the Raft library, so that an upgrade has one folder to review
//! (`server/decisions/raft-library.md`).

use std::path::Path;

use crate::read_sources;

const ALLOWED_FOLDER: &str = "server/database/core/src/raft_node/";

#[test]
fn only_raft_node_uses_the_raft_library() {
    let mut sources = Vec::new();
    read_sources(Path::new("server"), &mut sources);
    sources.retain(|(path, text)| !path.contains("/tests") && names_raft_crate(text));

    let (inside, outside): (Vec<&str>, Vec<&str>) = sources
        .iter()
        .map(|(path, _)| path.as_str())
        .partition(|path| path.starts_with(ALLOWED_FOLDER));
    assert!(!inside.is_empty(), "{ALLOWED_FOLDER} has moved");
    assert!(
        outside.is_empty(),
        "use a method or type of raft_node in {outside:?}"
    );
}

#[test]
fn raft_crate_is_told_apart_from_similar_names() {
    assert!(names_raft_crate("use raft::StateRole;"));
    assert!(names_raft_crate("let id = ::raft::INVALID_ID;"));
    assert!(names_raft_crate("use raft as library;"));

    assert!(!names_raft_crate("use crate::raft_node::RaftNode;"));
    assert!(!names_raft_crate("let raft = draft::message();"));
}

/// Returns `true` if the code before a file's unit tests has a path that starts with the crate, or renames it.
fn names_raft_crate(source: &str) -> bool {
    let parts = source.split_once("#[cfg(test)]\nmod tests {");
    let code = parts.map_or(source, |(code, _)| code);

    let is_in_identifier = |character: char| character.is_alphanumeric() || character == '_';
    ["raft::", "raft as "]
        .into_iter()
        .flat_map(|pattern| code.match_indices(pattern))
        .any(|(offset, _)| !code[..offset].ends_with(is_in_identifier))
}
