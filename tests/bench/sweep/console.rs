//! The console in Chromium, which `tests/browser/timing.mjs` drives.

use std::{
    io::{BufRead as _, BufReader, Write as _},
    process::{Child, ChildStdout, Stdio},
};

use anyhow::{Context as _, Result};
use kvorum_tests::browser::BrowserScripts;

use super::meter::{self, Sample};
use crate::process_stats::Pid;

pub(super) struct Console {
    script: Child,
    responses: BufReader<ChildStdout>,
}

impl Console {
    /// Starts the browser, and opens a login link.
    pub(super) fn sign_in(link: &str) -> Result<Self> {
        let scripts = BrowserScripts::install().context("Node.js, npm or Chromium is missing")?;
        let mut command = scripts.command("node", "timing.mjs");
        let mut script = command
            .arg(link)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let responses = BufReader::new(script.stdout.take().context("no output")?);

        let mut console = Self { script, responses };
        console.read_ms()?;
        Ok(console)
    }

    /// Returns the time from the click on a link until its page shows its data.
    pub(super) fn open(&mut self, servers: &[Pid], path: &str) -> Result<Sample> {
        let mut ms = 0.0;
        let sample = meter::measure(servers, || {
            writeln!(self.script.stdin.as_mut().context("no input")?, "{path}")?;
            ms = self.read_ms()?;
            Ok(())
        })?;
        Ok(Sample { ms, ..sample })
    }

    fn read_ms(&mut self) -> Result<f64> {
        let mut line = String::new();
        self.responses.read_line(&mut line)?;
        let line = line.trim();
        line.parse()
            .ok()
            .with_context(|| format!("the page failed: {line}"))
    }
}

impl Drop for Console {
    fn drop(&mut self) {
        // This closes the script's input, upon which it ends the browser.
        let _ = self.script.wait();
    }
}
