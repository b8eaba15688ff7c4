//! Checks of the machine and of the running cluster.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write as _};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use kvorum_console::admin_socket::{self, AdminSocketError};
use kvorum_console_api::BackupReport;
use kvorum_console_api::health::{HealthSummary, Severity};

use super::finding::Finding;
use crate::commands::service::{check_ports, failure};
use crate::config::Config;

/// Number of writes that are timed.
const WRITES: usize = 64;
/// Size of one write, bytes: that of a small change in the log.
const WRITE_BYTES: usize = 4096;
/// Highest accepted median time of a write. etcd's documentation asks for the same.
const WRITE_MAX: Duration = Duration::from_millis(10);

/// Runs all checks.
pub(super) fn check(settings: &Config) -> Vec<Finding> {
    let finding = |place: &str, verdict| Finding {
        place: place.to_owned(),
        verdict,
    };
    let mut findings = vec![
        finding("disk", disk(&settings.data_dir)),
        finding("clock", clock()),
    ];

    match admin_socket::status(&settings.data_dir) {
        Ok(report) => {
            findings.push(finding("cluster", cluster(&report.health)));
            findings.extend(report.backups.map(|it| finding("backups", backups(&it))));
        }
        Err(AdminSocketError::NotRunning { .. }) => {
            let ports = check_ports(settings).map(|()| "free; no member runs here".to_owned());
            findings.push(finding("ports", ports));
            findings.extend(failure().map(|reason| finding("service", Err(reason))));
        }
        Err(error) => findings.push(finding("cluster", Err(error.to_string()))),
    }

    findings
}

/// Measures how long a small write to the data directory takes.
fn disk(data_dir: &Path) -> Result<String, String> {
    if !data_dir.exists() {
        return Err(format!(
            "{} does not exist: `kvorum init` or `kvorum join` creates it, and --data-dir names another one",
            data_dir.display()
        ));
    }

    let path = data_dir.join("doctor.tmp");
    let measured = median_write(&path);
    let removed = fs::remove_file(&path);
    let median = measured
        .and_then(|median| removed.map(|()| median))
        .map_err(|error| {
            let remedy = match error.kind() {
                ErrorKind::StorageFull => "free some space on this file system",
                _ => "run this as root, or as the user of the member",
            };
            format!("{}: {error}: {remedy}", path.display())
        })?;
    let shown = format!("a write takes {:.1} ms", median.as_secs_f64() * 1000.0);
    if median <= WRITE_MAX {
        Ok(shown)
    } else {
        Err(format!(
            "{shown}, and each change waits for one: use an SSD that is not shared"
        ))
    }
}

fn median_write(path: &Path) -> io::Result<Duration> {
    let mut file = File::create(path)?;
    let mut times = Vec::with_capacity(WRITES);
    for _ in 0..WRITES {
        let started = Instant::now();
        file.write_all(&[0; WRITE_BYTES])?;
        file.sync_data()?;
        times.push(started.elapsed());
    }

    times.sort_unstable();
    Ok(times.get(WRITES / 2).copied().unwrap_or_default())
}

/// Asks the system whether its clock follows a time server. Certificates and leases depend on it.
fn clock() -> Result<String, String> {
    let words = ["show", "--property=NTPSynchronized", "--value"];
    let answer = Command::new("timedatectl").args(words).output();
    match answer.as_ref().map(|answer| answer.stdout.trim_ascii()) {
        Ok(b"yes") => Ok("follows a time server".to_owned()),
        Ok(b"no") => Err(
            "follows no time server: run `timedatectl set-ntp true`, or install chrony".to_owned(),
        ),
        _ => Ok("not checked, as timedatectl does not answer here".to_owned()),
    }
}

fn cluster(health: &HealthSummary) -> Result<String, String> {
    let text = format!("{}: {}", health.title, health.reason);
    match health.severity {
        Severity::Good => Ok(text),
        Severity::Warning | Severity::Critical => Err(text),
    }
}

fn backups(report: &BackupReport) -> Result<String, String> {
    match &report.problem {
        Some(problem) => Err(format!("{}: {problem}", report.place)),
        None if report.is_old => Err(format!(
            "the last one in {} is old: look at the log",
            report.place
        )),
        None => Ok(format!("saved to {}", report.place)),
    }
}
