//! The scripts of `tests/browser`, which drive the console in Chromium.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::admission;
use crate::cli::{output, succeeded, text};
use crate::process::{allow_downloads, avoid_metadata_service, lock_tool_dir, repo_path};
use crate::skip::{NOT_INSTALLED, program_or_skip, skip};

/// The major version that Playwright needs.
const NODE_VERSION_MIN: u32 = 20;

/// A copy of `tests/browser` with its npm packages, which keeps those out of the working tree.
#[derive(Debug)]
pub struct BrowserScripts {
    dir: PathBuf,
    chromium: PathBuf,
}

impl BrowserScripts {
    /// Waits until the test is admitted, so call it before starting a member. Returns `None`, after reporting a skip, if a
    /// tool is missing.
    #[must_use]
    pub fn install() -> Option<Self> {
        if node_version(&program_or_skip("node")?) < NODE_VERSION_MIN {
            skip(&format!("Node.js {NODE_VERSION_MIN}"), NOT_INSTALLED);
            return None;
        }

        let npm = program_or_skip("npm")?;
        let chromium = program_or_skip("chromium")?;
        if chromium.starts_with("/snap") {
            skip(
                "chromium",
                "a snap, which is confined to its own directories",
            );
            return None;
        }

        admission::wait_for_browser();

        // Another test may be running its script from here, so only changed files are written.
        let (dir, _lock) = lock_tool_dir("browser");
        let installed = dir.join("node_modules/.installed");
        for entry in fs::read_dir(repo_path("tests/browser")).expect("the scripts are readable") {
            let source = entry.expect("the scripts are readable").path();
            let copy = dir.join(source.file_name().expect("an entry has a name"));
            if source.is_file() && fs::read(&source).ok() != fs::read(&copy).ok() {
                fs::copy(&source, &copy).expect("the tool directory is writable");
            }
        }

        let lock_file = fs::read(dir.join("package-lock.json")).expect("the lock file was copied");
        if fs::read(&installed).ok().as_ref() != Some(&lock_file) {
            let mut npm = Command::new(npm);
            npm.current_dir(&dir)
                .args(["ci", "--no-audit", "--no-fund", "--fetch-timeout=60000"]);
            if let Err(error) = succeeded(&output(allow_downloads(&mut npm))) {
                eprintln!("{error}");
                skip("Playwright", "failed to download it with npm");
                return None;
            }
            fs::write(installed, lock_file).expect("the tool directory is writable");
        }

        Some(Self { dir, chromium })
    }

    /// Returns the command that runs one of the scripts.
    #[must_use]
    pub fn command(&self, interpreter: &str, script: &str) -> Command {
        let mut command = Command::new(interpreter);
        command.current_dir(&self.dir).arg(script);
        avoid_metadata_service(&mut command).env("CHROMIUM", &self.chromium);
        for variable in ["XDG_CACHE_HOME", "XDG_CONFIG_HOME"] {
            command.env(variable, self.dir.join("home"));
        }
        command
    }
}

/// Returns the major version of a Node.js.
fn node_version(node: &Path) -> u32 {
    let printed = text(&output(Command::new(node).arg("--version")));
    let major = printed
        .trim_start_matches('v')
        .split('.')
        .next()
        .and_then(|major| major.parse().ok());
    major.unwrap_or_else(|| panic!("not a version of Node.js: {printed}"))
}
