//! Writes `client.toml` beside new credentials, so that one variable gives a command all that it needs to connect.

use std::path::Path;

use anyhow::Result;
use kvorum_pki::safe_path;
use kvorum_types::shell_quote;
use serde_json::json;

use super::output_files::{OutputFiles, write_public};

pub(crate) const FILE_NAME: &str = "client.toml";

pub(super) fn write_for_certificate(output: &OutputFiles, urls: &[String]) -> Result<String> {
    let [cert, key] = ["crt", "key"].map(|extension| format!("{}.{extension}", output.user));
    write(
        &output.dir,
        urls,
        &[("cacert", "ca.crt"), ("cert", &cert), ("key", &key)],
    )
}

/// Returns `true` if the `client.toml` in `dir` refers to a file beside it.
pub(super) fn names(dir: &Path, file: &str) -> bool {
    let text = safe_path::read_to_string(&dir.join(FILE_NAME)).unwrap_or_default();
    text.split(['"', '\'']).any(|string| string == file)
}

/// Writes the file unless it exists, because it may be another user's, or list sites. Returns a note on how to use it.
pub(crate) fn write(dir: &Path, urls: &[String], values: &[(&str, &str)]) -> Result<String> {
    let path = dir.join(FILE_NAME);
    let quoted = shell_quote(&path.to_string_lossy());
    if path.symlink_metadata().is_ok() {
        let mut files = values
            .iter()
            .filter(|(key, _)| ["cert", "password-file"].contains(key));
        return Ok(if files.any(|(_, file)| names(dir, file)) {
            String::new()
        } else {
            format!(
                "\n{quoted} is unchanged, and does not use these credentials. To get one that does, use another --out-dir.\n"
            )
        });
    }

    // JSON's strings and lists are valid TOML.
    let mut text = format!("endpoints = {}\n", json!(urls));
    for (key, value) in values {
        text += &format!("{key} = {}\n", json!(value));
    }
    write_public(&path, text.as_bytes())?;

    Ok(format!(
        "\nkvorum's commands need no flags if this directory is ~/.config/kvorum, or after:\n  export KVORUM_CLIENT_CONFIG={quoted}\n"
    ))
}
