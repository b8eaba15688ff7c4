//! Installs kvorum as a Rust user does who has no checkout.

use std::os::unix::fs::symlink;
use std::path::PathBuf;

use anyhow::{Context, Result};

use crate::workspace::{COMPILER_WRAPPER, Workspace, create_empty_dir, execute, remove_dir};

/// What `cargo xtask` has inherited from `.cargo/config.toml` or `.ci/run`, and an installation would lack.
const OWN_VARIABLES: [&str; 3] = [
    "AWS_LC_SYS_NO_JITTER_ENTROPY",
    "MIMALLOC_DEFINES",
    COMPILER_WRAPPER,
];

/// Installs the last commit from a `file://` URL, and deletes cargo's checkout and build directory. Returns the binary.
pub(super) fn from_git(repo: &Workspace) -> Result<PathBuf> {
    let root = repo.target("installed");
    let scratch = root.join("scratch");
    let home = scratch.join("cargo");
    create_empty_dir(&root)?;
    create_empty_dir(&home)?;

    // A home of its own gets the checkout, and shares the user's registry.
    let user_home = console_build::cargo_home().context("neither CARGO_HOME nor HOME is set")?;
    for name in ["config.toml", "registry"] {
        if user_home.join(name).exists() {
            symlink(user_home.join(name), home.join(name)).context("failed to create a link")?;
        }
    }

    let url = format!("file://{}", repo.path().display());
    let mut cargo = repo.cargo(&["install", "--git", &url, "--locked", "kvorum"]);
    cargo.args(["--profile", "dist-check", "--root"]).arg(&root);
    cargo.env("CARGO_HOME", home);
    cargo.env("CARGO_TARGET_DIR", scratch.join("target"));
    for name in OWN_VARIABLES {
        cargo.env_remove(name);
    }
    execute(&mut cargo)?;

    remove_dir(&scratch)?;
    Ok(root.join("bin/kvorum"))
}
