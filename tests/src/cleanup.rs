//! Cleanup of host resources that also runs if the test or benchmark is interrupted or killed.

use std::{
    io::{self, PipeWriter},
    os::unix::process::CommandExt as _,
    path::Path,
    process::{Child, Command, Stdio},
};

use anyhow::{Context as _, Result};

/// A shell that runs a script once its input is closed: on drop, or when this process ends in any way.
pub struct Cleanup {
    shell: Child,
    input: Option<PipeWriter>,
}

impl Cleanup {
    /// The script receives `path` as `$1`.
    ///
    /// # Errors
    /// Returns an error if no shell can be started.
    pub fn register(script: &str, path: &Path) -> Result<Self> {
        let (reader, writer) = io::pipe().context("failed to create a pipe")?;
        let shell = Command::new("sh")
            .arg("-c")
            .arg(format!("trap '' HUP INT TERM PIPE; read -r _; {script}"))
            .arg("cleanup")
            .arg(path)
            .stdin(reader)
            .stdout(Stdio::null())
            .process_group(0)
            .spawn()
            .context("failed to start sh")?;

        Ok(Self {
            shell,
            input: Some(writer),
        })
    }

    /// Returns a handle that postpones the script for as long as a child process holds it.
    ///
    /// # Errors
    /// Returns an error if this process has no file descriptor left.
    pub fn postpone(&self) -> Result<Stdio> {
        let input = self.input.as_ref().context("cleanup has already started")?;
        Ok(input.try_clone()?.into())
    }
}

impl Drop for Cleanup {
    fn drop(&mut self) {
        self.input = None;
        // The script reports its own errors.
        let _ = self.shell.wait();
    }
}

#[cfg(test)]
mod tests {
    use kvorum_test_support::TempDir;

    use super::*;

    #[test]
    fn runs_script_on_drop() {
        let temp = TempDir::new();
        let dir = temp.join("bench-cleanup");
        std::fs::create_dir(&dir).expect("create directory");

        drop(Cleanup::register(r#"rmdir "$1""#, &dir).expect("start shell"));
        assert!(!dir.exists());
    }
}
