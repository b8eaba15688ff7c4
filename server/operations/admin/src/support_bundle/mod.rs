//! A support archive without keys, values or secrets, for `kvorum doctor --bundle` and for the console.
//!
//! No response is copied as a whole. Each file is built from named fields, and text passes through `allowlist`.

mod allowlist;

use std::fs;
use std::io::{self, Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use flate2::Compression;
use flate2::write::GzEncoder;
use kvorum_admin_api::{LogLevel, LogPage, LogRequest, MemberReport, SettingReport, StatusReport};
use kvorum_member::AdminError;
use kvorum_pki::local_socket::{self, CLIENT_SOCKET};
use kvorum_types::Timestamp;
use serde_json::{Map, Value, json};

use crate::context::Admin;
use crate::queries;

pub use allowlist::OMITTED;

const MODE: u32 = 0o600;
const METRICS_TIMEOUT: Duration = Duration::from_secs(10);

/// The sources of a bundle. Those of a running member are `None` if it did not respond.
#[derive(Debug)]
pub struct SupportBundle {
    /// Data directory of the local member.
    pub data_dir: PathBuf,
    /// Names and contents of further files, which the caller has filtered.
    pub extra_files: Vec<(&'static str, String)>,
    /// Status of the cluster.
    pub status: Option<StatusReport>,
    /// Effective settings of all members.
    pub settings: Option<Vec<MemberReport<Vec<SettingReport>>>>,
    /// Recent log lines of all members.
    pub log: Option<Vec<MemberReport<LogPage>>>,
}

impl SupportBundle {
    /// Returns the archive as .tar.gz, and the names of the files that it lacks because the member did not respond. Blocks
    /// while it requests the local member's metrics.
    ///
    /// # Errors
    /// Fails if a file's name does not fit into the archive.
    pub fn archive(self) -> io::Result<(Vec<u8>, Vec<&'static str>)> {
        let version = format!("kvorum {}\n", env!("CARGO_PKG_VERSION"));
        let report = self.status.as_ref();
        let mut files = vec![
            ("version.txt", Some(version)),
            ("host.json", Some(pretty(host(&self.data_dir)))),
            ("status.json", report.map(status).map(pretty)),
            ("health.json", report.map(health).map(pretty)),
            (
                "settings.json",
                self.settings.as_deref().map(member_settings).map(pretty),
            ),
            // Do not wait again for a member that has not responded.
            (
                "metrics.txt",
                report.and_then(|_| metrics(&self.data_dir).ok()),
            ),
            ("log.txt", self.log.as_deref().map(log)),
        ];
        files.extend(
            self.extra_files
                .into_iter()
                .map(|(name, content)| (name, Some(content))),
        );

        let missing = files.iter().filter(|(_, content)| content.is_none());
        let missing: Vec<_> = missing.map(|(name, _)| *name).collect();
        let note = format!("The member did not provide {}.\n", missing.join(", "));
        files.push(("missing.txt", (!missing.is_empty()).then_some(note)));

        Ok((compress(&files)?, missing))
    }
}

/// Returns the bundle of this member as .tar.gz. Needs no quorum.
///
/// # Errors
/// Returns an error if the member is shutting down.
pub async fn create(admin: &Admin) -> Result<Vec<u8>, AdminError> {
    let all_lines = LogRequest {
        level: LogLevel::Debug,
        ..LogRequest::default()
    };
    // Concurrently, because each query to an unresponsive member takes the full timeout.
    let (status, settings, log) = tokio::join!(
        crate::status::report(admin),
        admin.queries.query_all(queries::Settings),
        admin.queries.query_all(queries::Log { request: all_lines })
    );

    let bundle = SupportBundle {
        data_dir: admin.process.host.launch.data_dir.clone().into(),
        extra_files: Vec::new(),
        status: Some(status),
        settings: Some(settings),
        log: Some(log),
    };
    let archived = kvorum_member::request_memory::spawn_blocking(move || bundle.archive()).await;
    let (archive, _) = archived
        .map_err(io::Error::other)
        .flatten()
        .map_err(|error| {
            AdminError::unavailable(format!("failed to create the support bundle: {error}"))
        })?;
    Ok(archive)
}

/// Formats settings as a file of a bundle, without the values that can contain secrets.
#[must_use]
pub fn settings_file(settings: &[SettingReport]) -> String {
    pretty(setting_values(settings))
}

fn pretty(value: Value) -> String {
    format!("{value:#}\n")
}

fn compress(files: &[(&str, Option<String>)]) -> io::Result<Vec<u8>> {
    let mut archive = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::default()));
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
fn member_settings(reports: &[MemberReport<Vec<SettingReport>>]) -> Value {
    let members = reports.iter().map(|member| {
        let settings = member.report().map(|settings| setting_values(settings));
        json!({ "member": member.member_name, "settings": settings })
    });
    members.collect()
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
fn metrics(data_dir: &Path) -> io::Result<String> {
    let mut socket = local_socket::connect(data_dir, CLIENT_SOCKET)?;
    socket.set_read_timeout(Some(METRICS_TIMEOUT))?;
    socket.write_all(b"GET /metrics HTTP/1.0\r\nHost: localhost\r\n\r\n")?;
    let mut response = String::new();
    socket.read_to_string(&mut response)?;

    let (head, body) = response.split_once("\r\n\r\n").unwrap_or_default();
    if !head.starts_with("HTTP/1.0 200") {
        return Err(io::Error::other("failed to read metrics"));
    }

    let samples = body
        .lines()
        .filter(|line| allowlist::is_allowed_sample(line));
    Ok(samples.flat_map(|line| [line, "\n"]).collect())
}

/// Returns the recent log lines of all members, oldest first.
fn log(reports: &[MemberReport<LogPage>]) -> String {
    let mut lines = Vec::new();
    for member in reports {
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
    lines.concat()
}
