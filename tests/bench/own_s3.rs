//! Keeps the benchmark away from the user's S3 account.

use std::env;
use std::process::Command;

/// Removes the inherited `AWS_` variables, which would override a member's settings for the local S3 server.
pub(crate) fn hide_account(command: &mut Command) {
    for (name, _) in env::vars_os() {
        if name.as_encoded_bytes().starts_with(b"AWS_") {
            command.env_remove(name);
        }
    }
}
