//! Measures one operation.

use std::{
    fs,
    path::Path,
    process::{Command, Stdio},
    sync::mpsc::{self, RecvTimeoutError},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use kvorum_tests::cli::Host;

use crate::process_stats::{Memory, Pid, cpu_us};

const MEMORY_POLL: Duration = Duration::from_millis(10);
const SCRIPT_TIMEOUT_S: &str = "200";

/// Runs the script in `$1`, and writes its elapsed, user and system seconds to the file `seconds`. The shell's own start would
/// be half of a short command's time.
///
/// In the script, `until_line TEXT COMMAND...` ends a command once it has printed a line with the text.
const TIMER: &str = r#"
    until_line() {
        exec 3< <(exec "${@:2}")
        grep -c -m1 -F "$1" <&3
        kill $! || true
        wait $! || true
    }
    TIMEFORMAT='%3R %3U %3S'
    { time eval "$1" >output 2>errors; } 2>seconds
"#;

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
        .env("LC_ALL", "C")
        .args(["-f", "%M", "-o", "peak-kib", "timeout", SCRIPT_TIMEOUT_S])
        .args(["bash", "-e", "-o", "pipefail", "-c", TIMER, "bash", text]);
    command
}

/// Runs a [`script`] with its output in the file `output`, and fails if it does.
pub(super) fn measure_script(servers: &[Pid], dir: &Path, mut script: Command) -> Result<Sample> {
    let read = |name: &str| {
        fs::read_to_string(dir.join(name)).with_context(|| format!("failed to read {name}"))
    };
    // Truncating a large file takes time.
    fs::write(dir.join("output"), "")?;

    let sample = measure(servers, || {
        let status = script
            .stdin(Stdio::null())
            .status()
            .context("failed to run GNU time")?;
        ensure!(status.success(), "{status}: {}", read("errors")?.trim());
        Ok(())
    })?;

    let numbers = read("seconds")? + &read("peak-kib")?;
    let parsed = numbers.split_whitespace().map(str::parse);
    let [elapsed_s, user_s, system_s, peak_kib] = parsed.collect::<Result<Vec<f64>, _>>()?[..]
    else {
        bail!("invalid measurement: {numbers}");
    };
    Ok(Sample {
        ms: elapsed_s * 1e3,
        cpu_ms: sample.cpu_ms + (user_s + system_s) * 1e3,
        command_mib: Some(peak_kib / 1024.0),
        ..sample
    })
}
