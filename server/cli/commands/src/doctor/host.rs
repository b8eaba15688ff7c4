//! Checks of the host and the running cluster.

use std::fs::File;
use std::io::{self, ErrorKind, Write as _};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{anyhow, bail};
use kvorum_admin_api::health::{CheckSeverity, Severity, needing_attention};
use kvorum_admin_api::{BackupReport, StatusReport, endpoints};
use kvorum_daemon::config::HostSettings;
use kvorum_pki::safe_path;
use kvorum_storage::disk::is_btrfs;

use super::encryption;
use super::finding::{Finding, Verdict, advise, skip};
use crate::client::{AdminClient, ClientError};
use crate::service::{check_ports, failure};
use crate::status::describe_check;

/// Number of writes that are timed.
const WRITES: usize = 64;
/// Size of each write, similar to a small Raft log entry.
const WRITE_BYTES: usize = 4096;
/// Highest acceptable median latency of a synced write. etcd's documentation recommends the same limit.
const WRITE_LATENCY_MAX: Duration = Duration::from_millis(10);

pub(super) fn check(settings: &HostSettings) -> Vec<Finding> {
    let finding = |subject: &str, verdict| Finding {
        subject: subject.to_owned(),
        verdict,
    };
    let mut findings = vec![
        finding("disk", disk(&settings.data_dir)),
        finding("encryption", encryption::check(&settings.data_dir)),
        finding("clock", clock()),
    ];

    match AdminClient::local(&settings.data_dir).get(endpoints::GetStatus) {
        Ok(report) => {
            findings.extend(cluster(&report));
            findings.extend(
                report
                    .backups
                    .map(|report| finding("backups", backups(&report))),
            );
        }
        Err(ClientError::NotRunning { .. }) => {
            let ports =
                check_ports(settings).map(|()| "available; no member is running".to_owned());
            findings.push(finding("ports", ports));
            findings.extend(failure().map(|reason| finding("service", Err(anyhow!(reason)))));
        }
        Err(error) => findings.push(finding("cluster", Err(error.into()))),
    }

    findings
}

/// Measures the latency of small synced writes in the data directory.
fn disk(data_dir: &Path) -> Verdict {
    if !data_dir.exists() {
        bail!(
            "{} does not exist; create it with `kvorum init` or `kvorum join`, or specify --data-dir",
            data_dir.display()
        );
    }

    let path = data_dir.join("doctor.tmp");
    let measured = median_write(&path);
    let removed = safe_path::remove_file(&path);
    let median = measured
        .and_then(|median| removed.map(|()| median))
        .map_err(|error| {
            let remedy = match error.kind() {
                ErrorKind::StorageFull => "free up space on this file system",
                _ => "run this command as root or as the member's user",
            };
            anyhow!("{}: {error}; {remedy}", path.display())
        })?;

    let summary = format!(
        "median fsync latency is {:.1} ms",
        median.as_secs_f64() * 1000.0
    );
    if median > WRITE_LATENCY_MAX {
        bail!("{summary}, which delays every write; use a dedicated SSD");
    }
    if File::open(data_dir).is_ok_and(|dir| is_btrfs(&dir)) {
        return advise(format!(
            "{summary}, but Btrfs writes many times as much to the device for each fsync; prefer ext4 or XFS"
        ));
    }
    Ok(summary)
}

fn median_write(path: &Path) -> io::Result<Duration> {
    // An interrupted run leaves the file behind.
    let _ = safe_path::remove_file(path);
    let mut file = safe_path::create_new(path)?;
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

/// Checks that the system clock is synchronized, because certificates and leases depend on it.
fn clock() -> Verdict {
    let args = ["show", "--property=NTPSynchronized", "--value"];
    let output = Command::new("timedatectl").args(args).output();
    match output.as_ref().map(|output| output.stdout.trim_ascii()) {
        Ok(b"yes") => Ok("synchronized".to_owned()),
        Ok(b"no") => bail!("not synchronized; run `timedatectl set-ntp true` or install chrony"),
        _ => skip("timedatectl is unavailable"),
    }
}

/// Returns the summary of the cluster's health, and the checks that need attention. Advice does not fail.
fn cluster(report: &StatusReport) -> Vec<Finding> {
    let finding = |subject: &str, verdict| Finding {
        subject: subject.to_owned(),
        verdict,
    };

    let checks: Vec<_> = needing_attention(&report.overview.checks)
        .filter(|check| !check.is_dismissed)
        .collect();

    // Otherwise the summary repeats the first check.
    let mut findings = Vec::new();
    if checks
        .iter()
        .all(|check| check.severity == CheckSeverity::Advice)
    {
        let health = &report.health;
        let summary = format!("{}: {}", health.title, health.reason);
        let verdict = if health.severity == Severity::Good {
            Ok(summary)
        } else {
            Err(anyhow!(summary))
        };
        findings.push(finding("cluster", verdict));
    }

    findings.extend(checks.into_iter().map(|check| {
        let text = describe_check(check, report.overview.now.unix_ms);
        let verdict = if check.severity == CheckSeverity::Advice {
            advise(text)
        } else {
            Err(anyhow!(text))
        };
        finding(check.name.as_str(), verdict)
    }));
    findings
}

/// Fails only on an error of the backups themselves. A pause or an overdue snapshot is normal after a start, and the
/// health checks report one that lasts.
fn backups(report: &BackupReport) -> Verdict {
    let target = &report.target;
    match &report.last_error {
        Some(problem) if report.is_paused => advise(format!("{target}: {problem}")),
        Some(problem) => bail!("{target}: {problem}"),
        None if report.is_stale => advise(format!("the next snapshot in {target} is overdue")),
        None if report.is_last_known || report.verified_unix_ms.is_none() => {
            advise(format!("backups to {target} are starting"))
        }
        None => Ok(format!("saved to {target}")),
    }
}
