//! `cargo xtask screenshots`: regenerates the images of the manual and the README from `kvorum demo`.

use anyhow::Result;

use crate::build;
use crate::install::{self, Tool};
use crate::workspace::{Workspace, create_empty_dir, execute, read, write};

const TOOLS: [Tool; 4] = [
    Tool::debian("chromium", "chromium"),
    install::NODE,
    install::NPM,
    Tool::debian("pngquant", "pngquant"),
];

const SCRIPT: &str = "manual/screenshots.mjs";
/// The script and what it needs, relative to `tests/browser`.
const FILES: [&str; 4] = [SCRIPT, "browser.mjs", "package.json", "package-lock.json"];

/// Builds the server and replaces the images in `assets/manual`.
pub(crate) fn run(repo: &Workspace) -> Result<()> {
    install::required(repo, &TOOLS)?;
    let binary = build::server(repo)?;

    // Running a copy keeps the npm packages out of the working tree.
    let sources = repo.path().join("tests/browser");
    let dir = repo.target("tools/screenshots");
    create_empty_dir(&dir.join("manual"))?;
    for name in FILES {
        write(&dir.join(name), read(&sources.join(name))?)?;
    }

    let mut npm = repo.command("npm");
    npm.current_dir(&dir);
    execute(npm.args(["ci", "--no-audit", "--no-fund"]))?;

    let mut node = repo.command("node");
    node.arg(dir.join(SCRIPT)).arg(binary).arg("assets/manual");
    execute(&mut node)
}
