//! Resource usage of processes (CPU time, written bytes, memory), and disk usage of directories.

use std::{fs, os::unix::fs::MetadataExt as _, path::Path, time::Duration};

use anyhow::{Context as _, Result};
use nix::time::ClockId;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Pid(pub(crate) u32);

/// Snapshot of a process's counters.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Usage {
    pub(crate) cpu_us: f64,
    pub(crate) written_bytes: u64,
}

impl Usage {
    /// Returns the sum over all processes, or `None` if there are none.
    pub(crate) fn of_all(pids: &[Pid]) -> Result<Option<Self>> {
        let mut sum = None;
        for pid in pids {
            let one = Self::of(*pid)?;
            let before = sum.unwrap_or(Self::default());
            sum = Some(Self {
                cpu_us: before.cpu_us + one.cpu_us,
                written_bytes: before.written_bytes + one.written_bytes,
            });
        }

        Ok(sum)
    }
}

/// Snapshot of a process's memory usage.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Memory {
    pub(crate) resident_mib: f64,
    /// Without mapped files.
    pub(crate) anonymous_mib: f64,
}

impl Usage {
    pub(crate) fn of(pid: Pid) -> Result<Self> {
        let io = read(pid, "io")?;
        let written_bytes = field(&io, "write_bytes:").context("write_bytes in /proc/PID/io")?;
        Ok(Self {
            cpu_us: cpu_us(pid)?,
            written_bytes,
        })
    }
}

impl Memory {
    /// Returns the sum over all processes, or `None` if there are none.
    pub(crate) fn of_all(pids: &[Pid]) -> Result<Option<Self>> {
        let mut sum = None;
        for pid in pids {
            let one = Self::of(*pid)?;
            let before = sum.unwrap_or(Self::default());
            sum = Some(Self {
                resident_mib: before.resident_mib + one.resident_mib,
                anonymous_mib: before.anonymous_mib + one.anonymous_mib,
            });
        }

        Ok(sum)
    }

    pub(crate) fn of(pid: Pid) -> Result<Self> {
        let status = read(pid, "status")?;
        let mib = |name| field(&status, name).map(|kib| kib as f64 / 1024.0);
        Ok(Self {
            resident_mib: mib("VmRSS:").context("VmRSS in /proc/PID/status")?,
            anonymous_mib: mib("RssAnon:").context("RssAnon in /proc/PID/status")?,
        })
    }
}

fn read(pid: Pid, file: &str) -> Result<String> {
    let path = format!("/proc/{}/{file}", pid.0);
    fs::read_to_string(&path).with_context(|| format!("failed to read {path}"))
}

/// Returns the CPU time of a process in microseconds. Uses its CPU clock, because the 10 ms resolution of `/proc` would
/// be several percent of a short measurement.
pub(crate) fn cpu_us(pid: Pid) -> Result<f64> {
    let clock = ClockId::pid_cpu_clock_id(nix::unistd::Pid::from_raw(pid.0.cast_signed()));
    let spent = clock
        .and_then(ClockId::now)
        .with_context(|| format!("failed to read the CPU time of process {}", pid.0))?;
    Ok(Duration::from(spent).as_secs_f64() * 1e6)
}

fn field(text: &str, name: &str) -> Option<u64> {
    let rest = text.lines().find_map(|line| line.strip_prefix(name))?;
    rest.split_ascii_whitespace().next()?.parse().ok()
}

/// Returns the disk usage of a directory in MiB, without holes in sparse files.
pub(crate) fn disk_mib(dir: &Path) -> Result<f64> {
    fn blocks(dir: &Path) -> std::io::Result<u64> {
        let mut sum = 0;
        for entry in fs::read_dir(dir)? {
            let entry = entry?;
            sum += if entry.file_type()?.is_dir() {
                blocks(&entry.path())?
            } else {
                entry.metadata()?.blocks()
            };
        }

        Ok(sum)
    }

    let blocks = blocks(dir).with_context(|| format!("failed to read {}", dir.display()))?;
    Ok(blocks as f64 * 512.0 / f64::from(1 << 20))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_fields_by_name() {
        let io = "rchar: 1\nwchar: 2\nwrite_bytes: 4096\ncancelled_write_bytes: 7\n";
        assert_eq!(field(io, "write_bytes:"), Some(4096));
        assert_eq!(field("VmRSS:\t  2048 kB\n", "VmRSS:"), Some(2048));
        assert_eq!(field(io, "missing:"), None);
    }

    #[test]
    fn reads_own_process() {
        let pid = Pid(std::process::id());
        assert!(Usage::of(pid).expect("own counters").cpu_us > 0.0);

        if !read(pid, "status").is_ok_and(|status| status.contains("RssAnon")) {
            return kvorum_tests::skip::skip("anonymous memory", "not supported here");
        }
        assert!(Memory::of(pid).expect("own memory").resident_mib > 0.0);
    }
}
