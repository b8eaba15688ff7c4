//! `kvorum doctor --bundle`: a support archive without keys, values or secrets.
//!
//! No response is copied as a whole. Each file is built from named fields, and text passes through [`allowlist`].

mod allowlist;

use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use flate2::Compression;
use flate2::write::GzEncoder;
use kvorum_admin_api::queries::LogQuery;
use kvorum_admin_api::{LogLevel, LogPage, MemberReport, SettingReport, StatusReport, endpoints};
use kvorum_daemon::config::HostSettings;
use kvorum_host::durable;
use kvorum_pki::local_socket::{self, CLIENT_SOCKET};
use kvorum_pki::safe_path;
use kvorum_types::Timestamp;
use serde_json::{Map, Value, json};

use crate::client::AdminClient;

pub(super) use allowlist::filter_finding;

const MODE: u32 = 0o600;
const METRICS_TIMEOUT: Duration = Duration::from_secs(10);

/// Writes the archive to a new file. Returns the names of the files that a running member would have provided.
pub(super) fn write(
    path: &Path,
    settings: &HostSettings,
    findings: String,
) -> Result<Vec<&'static str>> {
    let data_dir = &settings.data_dir;
    let version = format!("kvorum {}\n", env!("CARGO_PKG_VERSION"));
    let report = AdminClient::local(data_dir).get(endpoints::GetStatus).ok();
    let report = report.as_ref();
    let json = |value: Value| format!("{value:#}\n");

    // Do not wait again for a member that has not responded.
    let files = [
        ("version.txt", Some(version)),
        ("host.json", Some(json(host(data_dir)))),
        ("findings.txt", Some(findings)),
        (
            "local-settings.json",
            Some(json(setting_values(&settings.effective()))),
        ),
        ("status.json", report.map(status).map(json)),
        ("health.json", report.map(health).map(json)),
        (
            "settings.json",
            report
                .and_then(|_| member_settings(data_dir).ok())
                .map(json),
        ),
        ("metrics.txt", report.and_then(|_| metrics(data_dir).ok())),
        ("log.txt", report.and_then(|_| log(data_dir).ok())),
    ];

    let file = safe_path::create_new(path)
        .with_context(|| format!("failed to create {}", path.display()))?;
    let written = archive(file, &files).and_then(|file| durable::sync_output(&file, path));
    if let Err(error) = written {
        let _ = safe_path::remove_file(path);
        return Err(error).with_context(|| format!("failed to write {}", path.display()));
    }

    let missing = files.iter().filter(|(_, content)| content.is_none());
    Ok(missing.map(|(name, _)| *name).collect())
}

fn archive(file: File, files: &[(&str, Option<String>)]) -> io::Result<File> {
    let mut archive = tar::Builder::new(GzEncoder::new(file, Compression::default()));
    for (name, content) in files {
        let Some(content) = content else { continue };
        let mut header = tar::Header::new_ustar();
        header.set_size(content.len() as u64);
        header.set_mode(MODE);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(Timestamp::now().unsigned_s());
        archive.append_data(
            &mut header,
            format!("kvorum-support/{name}"),
            content.as_bytes(),
        )?;
    }
    archive.into_inner()?.finish()
}

fn host(data_dir: &Path) -> Value {
    let uname = rustix::system::uname();
    let usage = rustix::fs::statvfs(data_dir).ok();
    let disk = usage.as_ref();
    let line = |path: &str, prefix: &str| {
        let text = fs::read_to_string(path).ok()?;
        let value = text.lines().find_map(|line| line.strip_prefix(prefix))?;
        Some(value.trim().trim_matches('"').to_owned())
    };

    json!({
        "time": Timestamp::now().to_string(),
        "os": line("/etc/os-release", "PRETTY_NAME="),
        "kernel": uname.release().to_string_lossy(),
        "architecture": uname.machine().to_string_lossy(),
        "cpus": std::thread::available_parallelism().ok(),
        "load_average": line("/proc/loadavg", ""),
        "memory_total": line("/proc/meminfo", "MemTotal:"),
        "memory_available": line("/proc/meminfo", "MemAvailable:"),
        "disk_total_bytes": disk.map(|disk| disk.f_blocks.saturating_mul(disk.f_frsize)),
        "disk_available_bytes": disk.map(|disk| disk.f_bavail.saturating_mul(disk.f_frsize)),
    })
}

fn status(report: &StatusReport) -> Value {
    let overview = &report.overview;
    let members: Vec<_> = overview
        .members
        .iter()
        .map(|member| {
            json!({
                "id": member.id,
                "name": member.name,
                "role": member.role,
                "is_arbiter": member.is_arbiter,
                "is_self": member.is_self,
                "unreachable_since_unix_ms": member.unreachable_since_unix_ms,
                "entries_behind": member.entries_behind,
                "version": member.version,
            })
        })
        .collect();
    let backups = report.backups.as_ref().map(|backups| {
        json!({
            "verified_unix_ms": backups.verified_unix_ms,
            "archived_revision": backups.archived_revision,
            "pending_files": backups.pending_files,
            "is_stale": backups.is_stale,
            "has_error": backups.last_error.is_some(),
        })
    });

    json!({
        "leader_id": overview.raft.leader_id,
        "term": overview.raft.term,
        "election_timeout_ms": overview.raft.election_timeout_ms,
        "feature_level": overview.feature_level.level,
        "members": members,
        "backups": backups,
    })
}

/// Omits the texts of the checks, which can quote keys, users and errors of remote servers.
fn health(report: &StatusReport) -> Value {
    let members = &report.overview.members;
    let checks: Vec<_> = report
        .overview
        .checks
        .iter()
        .map(|check| {
            let member = members.iter().find(|member| member.name == check.subject);
            json!({
                "name": check.name.as_str(),
                "severity": check.severity.as_str(),
                "member": member.map(|member| &member.name),
                "since_unix_ms": check.since_unix_ms,
                "is_dismissed": check.is_dismissed,
            })
        })
        .collect();
    json!({ "severity": report.health.severity, "checks": checks })
}

/// Returns the effective settings of each member, or null for one that did not respond.
fn member_settings(data_dir: &Path) -> Result<Value> {
    let reports = AdminClient::local(data_dir).get(endpoints::ListSettings)?;
    let members = reports.iter().map(|member| {
        let settings = member.report().map(|settings| setting_values(settings));
        json!({ "member": member.member_name, "settings": settings })
    });
    Ok(members.collect())
}

fn setting_values(settings: &[SettingReport]) -> Value {
    let values = settings.iter().map(|setting| {
        let value = setting
            .value
            .as_deref()
            .map(|value| allowlist::setting(&setting.name, value));
        (setting.name.clone(), json!(value))
    });
    Value::Object(values.collect::<Map<_, _>>())
}

/// Returns the Prometheus metrics of the local member.
fn metrics(data_dir: &Path) -> Result<String> {
    let mut socket = local_socket::connect(data_dir, CLIENT_SOCKET)?;
    socket.set_read_timeout(Some(METRICS_TIMEOUT))?;
    socket.write_all(b"GET /metrics HTTP/1.0\r\nHost: localhost\r\n\r\n")?;
    let mut response = String::new();
    socket.read_to_string(&mut response)?;

    let (head, body) = response.split_once("\r\n\r\n").unwrap_or_default();
    ensure!(head.starts_with("HTTP/1.0 200"), "failed to read metrics");
    let samples = body
        .lines()
        .filter(|line| allowlist::is_allowed_sample(line));
    Ok(samples.flat_map(|line| [line, "\n"]).collect())
}

/// Returns the recent log lines of all members, oldest first.
fn log(data_dir: &Path) -> Result<String> {
    let reports: Vec<MemberReport<LogPage>> = AdminClient::local(data_dir).call(
        endpoints::ListLogLines,
        &LogQuery {
            level: LogLevel::Debug,
            ..LogQuery::default()
        },
    )?;

    let mut lines = Vec::new();
    for member in &reports {
        for line in member.report().into_iter().flat_map(|page| &page.lines) {
            lines.push(format!(
                "{} {:<5} {} {}: {}\n",
                line.time,
                line.level.name(),
                member.member_name,
                line.component,
                allowlist::log_text(&line.component, &line.text)
            ));
        }
    }

    lines.sort();
    Ok(lines.concat())
}
