//! Measures one operation.

use std::{
    fs::{self, File},
    path::Path,
    process::{Command, Stdio},
    sync::mpsc::{self, RecvTimeoutError},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, anyhow, ensure};
use kvorum_tests::cli::Host;
use nix::sys::{
    resource::{UsageWho, getrusage},
    time::TimeValLike as _,
};

use crate::process_stats::{Memory, Pid, cpu_us};

const MEMORY_POLL: Duration = Duration::from_millis(10);
const SCRIPT_TIMEOUT_S: &str = "200";
/// The file in which GNU time reports the peak memory of a script.
const PEAK_FILE: &str = "peak-kib";

/// `until_line TEXT COMMAND...` ends a command once it has printed a line with the text.
const FUNCTIONS: &str = r#"until_line() { grep -c -m1 -F "$1" < <(exec "${@:2}"); kill $! 2>&- || true; wait $! || true; }"#;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Sample {
    pub(super) ms: f64,
    /// Of the servers and the command. The benchmark's own client and the browser are not included.
    pub(super) cpu_ms: f64,
    /// Peak resident memory of the command, if there is one.
    pub(super) command_mib: Option<f64>,
    /// Peak anonymous memory of the servers.
    pub(super) server_mib: f64,
}

/// Times `work`, and observes the servers meanwhile.
pub(super) fn measure(servers: &[Pid], work: impl FnOnce() -> Result<()>) -> Result<Sample> {
    let server_cpu_us = || servers.iter().map(|pid| cpu_us(*pid)).sum::<Result<f64>>();
    let (running, finished) = mpsc::channel::<()>();

    thread::scope(|scope| {
        let sampler = scope.spawn(move || {
            let mut peak = 0.0_f64;
            loop {
                let is_last = finished.recv_timeout(MEMORY_POLL) != Err(RecvTimeoutError::Timeout);
                peak = peak.max(Memory::of_all(servers)?.unwrap_or_default().anonymous_mib);
                if is_last {
                    return anyhow::Ok(peak);
                }
            }
        });

        let (cpu_before, start) = (server_cpu_us()?, Instant::now());
        work()?;
        let (elapsed, cpu_after) = (start.elapsed(), server_cpu_us()?);
        drop(running);

        Ok(Sample {
            ms: elapsed.as_secs_f64() * 1e3,
            cpu_ms: (cpu_after - cpu_before) / 1e3,
            command_mib: None,
            server_mib: sampler
                .join()
                .map_err(|_| anyhow!("the sampler panicked"))??,
        })
    })
}

/// Returns the command that runs a Bash script in `dir`, for [`measure_script`].
pub(super) fn script(dir: &Path, text: &str) -> Command {
    let mut command = Host::LOCAL.command("/usr/bin/time");
    command
        .current_dir(dir)
        .args(["-f", "%M", "-o", PEAK_FILE, "timeout", SCRIPT_TIMEOUT_S])
        .args(["bash", "-e", "-o", "pipefail", "-c"])
        .arg(format!("{FUNCTIONS}\n{text}"));
    command
}

/// Runs a [`script`] with its output in the file `output`, and fails if it does.
pub(super) fn measure_script(servers: &[Pid], dir: &Path, mut script: Command) -> Result<Sample> {
    script
        .stdin(Stdio::null())
        .stdout(File::create(dir.join("output"))?);

    let cpu_before = children_cpu_us()?;
    let mut sample = measure(servers, || {
        let output = script.output().context("failed to run GNU time")?;
        let errors = String::from_utf8_lossy(&output.stderr);
        ensure!(
            output.status.success(),
            "{}: {}",
            output.status,
            errors.trim()
        );
        Ok(())
    })?;
    sample.cpu_ms += (children_cpu_us()? - cpu_before) as f64 / 1e3;

    let peak_kib: f64 = fs::read_to_string(dir.join(PEAK_FILE))?.trim().parse()?;
    sample.command_mib = Some(peak_kib / 1024.0);
    Ok(sample)
}

/// Returns the CPU time of all child processes that have ended.
fn children_cpu_us() -> Result<i64> {
    let usage = getrusage(UsageWho::RUSAGE_CHILDREN)?;
    Ok((usage.user_time() + usage.system_time()).num_microseconds())
}
