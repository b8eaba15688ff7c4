//! `kvorum status`: cluster and member health, as one member sees it.

mod all_sites;

use anyhow::{Result, anyhow, bail};
use clap::Args;
use kvorum_admin_api::availability::Availability;
use kvorum_admin_api::health::{
    CheckSeverity, HealthCheck, Severity, describe_offline, describe_tolerance, leader_of_others,
    member_label, needing_attention,
};
use kvorum_admin_api::{
    BackupReport, ErrorCode, Finding, MemberRole, MemberStatus, Overview, RaftStatus, StatusReport,
    StoreStatus, endpoints, format,
};
use kvorum_daemon::exit::ProcessExit;
use kvorum_proto::etcdserverpb::StatusRequest;

use crate::client::{AdminClient, ClientError, EndpointArgs};
use crate::output::escape::escape_for_terminal;
use crate::output::report::JsonFlag;
use crate::output::table::columns;
use crate::output::terminal::{self, Tone, fit};
use crate::{print_advice, service};

/// Number of outages that are listed. `kvorum events` has the earlier ones.
const OUTAGES_SHOWN: usize = 3;

#[derive(Debug, Args)]
#[command(
    after_help = "Exit code: 0 if healthy or there is only advice, 1 on a warning or critical check, 7 if no member is reachable.\n\n\
                  Without an administrator's or observer's rights, shows what etcd's API reports about each endpoint instead of the health\n\
                  checks. The exit code is then 1 if an endpoint fails, has no leader or reports an alarm."
)]
pub(crate) struct StatusArgs {
    /// Print one line for each site in client.toml, worst first. Exits with 1 if any is unhealthy or unreachable
    #[arg(long, conflicts_with_all = ["site", "endpoints", "data_dir"])]
    all_sites: bool,
    #[command(flatten)]
    cluster: EndpointArgs,
    #[command(flatten)]
    json: JsonFlag,
}

impl StatusArgs {
    pub(crate) fn run(self) -> Result<ProcessExit> {
        if self.all_sites {
            return all_sites::run(&self.cluster, self.json);
        }

        let report = if self.cluster.is_local()? {
            // Not the other members: their view would hide that this one is down. A failed service explains more than
            // the socket error does.
            let status = AdminClient::local(&self.cluster.data_dir()).get(endpoints::GetStatus);
            status.map_err(|error| {
                service::failure().map_or_else(|| error.into(), |failure| anyhow!(failure))
            })?
        } else {
            let client = self.cluster.client()?;
            match client.get(endpoints::GetStatus) {
                Err(
                    error @ (ClientError::Rejected {
                        code: ErrorCode::Forbidden,
                        ..
                    }
                    | ClientError::NoAdminApi(_)),
                ) => {
                    return self.show_endpoints(&client, error);
                }
                status => status?,
            }
        };
        let split = self.find_split()?;

        print_advice(&self.json.render(&report, describe)?);

        if let Some(split) = split {
            eprintln!("kvorum: {}", escape_for_terminal(&split));
            return Ok(ProcessExit::CheckFailed);
        }

        Ok(match report.health.severity {
            Severity::Good => ProcessExit::Success,
            Severity::Warning | Severity::Critical => ProcessExit::CheckFailed,
        })
    }

    /// Describes two of the endpoints that do not belong to one cluster, if there are such.
    fn find_split(&self) -> Result<Option<String>> {
        if self.cluster.is_local()? {
            return Ok(None);
        }

        // An endpoint that does not respond is in the report of the others.
        let clients = self.cluster.client()?.split();
        let overviews = clients.into_iter().filter_map(|(address, client)| {
            Some((address, client.get(endpoints::GetStatus).ok()?.overview))
        });
        Ok(find_split(&overviews.collect::<Vec<_>>()))
    }

    /// Prints `etcdctl endpoint status`, for a caller who may not see the health checks because of `denial`.
    fn show_endpoints(&self, client: &AdminClient, denial: ClientError) -> Result<ProcessExit> {
        let mut statuses = Vec::new();
        let mut is_healthy = true;
        for endpoint in self.cluster.resolve()? {
            match client.rpc(&endpoint, async |client| {
                client.maintenance().status(StatusRequest {}).await
            }) {
                Ok(status) => {
                    is_healthy &= status.errors.is_empty();
                    statuses.push((endpoint.address, status));
                }
                Err(error) => {
                    is_healthy = false;
                    eprintln!("kvorum: {}", escape_for_terminal(&error.to_string()));
                }
            }
        }
        if statuses.is_empty() {
            bail!(denial);
        }
        kvorum_ctl::print_status(&statuses, self.json.is_set)
            .map_err(|failure| anyhow!(failure.text))?;

        if matches!(denial, ClientError::NoAdminApi(_)) {
            eprintln!("note: health checks are not shown: {denial}");
        } else {
            eprintln!("note: health checks are shown only to administrators and observers");
        }
        Ok(if is_healthy {
            ProcessExit::Success
        } else {
            ProcessExit::CheckFailed
        })
    }
}

/// Describes the first two endpoints whose views cannot be those of one cluster.
fn find_split(views: &[(String, Overview)]) -> Option<String> {
    let mut pairs = views
        .iter()
        .enumerate()
        .flat_map(|(at, first)| views[at + 1..].iter().map(move |second| (first, second)));
    pairs.find_map(|((a, first), (b, second))| {
        let lists = |view: &Overview, other: &Overview| {
            let id = other.identity.member_id;
            view.members.iter().any(|member| member.id == id)
        };
        let is_one_cluster = if first.identity.member_id == second.identity.member_id {
            first.identity.started_unix_ms == second.identity.started_unix_ms
        } else {
            lists(first, second) || lists(second, first)
        };

        if first.identity.cluster_id != second.identity.cluster_id {
            Some(format!("{a} and {b} belong to different clusters"))
        } else {
            (!is_one_cluster).then(|| {
                format!(
                    "{a} and {b} have the same cluster ID, but separate data: their data directories are copies of \
                     one member, as from a disk image\nKeep one. Stop the other, and join it with a token from \
                     `kvorum token create` on the first, and --replace-files"
                )
            })
        }
    })
}

fn describe(report: &StatusReport) -> String {
    let mut rows =
        vec![["NAME", "ROLE", "STATE", "BEHIND", "VERSION", "CLIENT URLS"].map(str::to_owned)];
    rows.extend(
        report
            .overview
            .members
            .iter()
            .map(|member| row(member, &report.overview)),
    );

    let details = format!(
        "Cluster name {}\n{}{}\n{}{}{}{}{}{}",
        escape_for_terminal(&report.overview.identity.cluster_name),
        report
            .availability
            .as_ref()
            .map(describe_availability)
            .unwrap_or_default(),
        describe_size(&report.overview.now.store),
        describe_finding("Space", report.space.as_ref()),
        describe_finding("Latency in the last minute", report.latency.as_ref()),
        describe_history(&report.overview.now.store),
        describe_election_timeout(&report.overview.raft),
        describe_feature_level(&report.overview),
        report
            .backups
            .as_ref()
            .map(describe_backups)
            .unwrap_or_default()
    );
    let health = fit(&describe_health(report), 2);
    format!("{health}\n{}\n{}", columns(&rows), fit(&details, 4))
}

/// Returns one line for each check that needs attention, and the number of failures that are tolerated.
fn describe_health(report: &StatusReport) -> String {
    let health = &report.health;
    let checks: Vec<_> = needing_attention(&report.overview.checks)
        .filter(|check| !check.is_dismissed)
        .collect();

    let mut text = String::new();
    let has_alert = checks
        .iter()
        .any(|check| check.severity != CheckSeverity::Advice);
    if !has_alert {
        let tone = match health.severity {
            Severity::Good => Tone::Good,
            Severity::Warning => Tone::Warning,
            Severity::Critical => Tone::Critical,
        };
        text = format!(
            "{}: {}\n",
            tone.paint(&escape_for_terminal(&health.title)),
            escape_for_terminal(&health.reason)
        );
    }
    for check in checks {
        let tone = match check.severity {
            CheckSeverity::Unknown => Tone::Muted,
            CheckSeverity::Advice => Tone::Note,
            CheckSeverity::Warning => Tone::Warning,
            CheckSeverity::Critical => Tone::Critical,
        };
        let heading = tone.paint(&check_heading(check, report.overview.now.unix_ms));
        let name = Tone::Muted.paint(&format!("[{}]", check.name.as_str()));
        text += &format!("{heading}: {} {name}\n", escape_for_terminal(&check.detail));
    }
    if has_alert && !report.overview.members.is_empty() {
        text += &format!("Quorum: {}\n", describe_tolerance(&report.overview));
    }

    text
}

/// Describes a check, such as "Slow disk (warning, b): …".
pub(crate) fn describe_check(check: &HealthCheck, now_ms: u64) -> String {
    let detail = escape_for_terminal(&check.detail);
    format!("{}: {detail}", check_heading(check, now_ms))
}

fn check_heading(check: &HealthCheck, now_ms: u64) -> String {
    let mut labels = vec![check.severity.as_str().to_owned()];
    if let Some((severity, evaluated_ms)) = check.last_severity.zip(check.evaluated_unix_ms) {
        let age = format::duration(now_ms.saturating_sub(evaluated_ms));
        labels.push(format!("{} {age} ago", severity.as_str()));
    }
    if !check.subject.is_empty() {
        labels.push(check.subject.clone());
    }

    escape_for_terminal(&format!("{} ({})", check.title, labels.join(", ")))
}

/// Returns the summary, and a line for each of the latest outages and rejections, oldest first.
fn describe_availability(availability: &Availability) -> String {
    let mut text = format!("{}\n", availability.summary());

    let all = availability.interruptions();
    for interruption in &all[all.len().saturating_sub(OUTAGES_SHOWN)..] {
        let start = format::moment(interruption.period.0.cast_signed());
        text += &format!("  {start}  {}\n", escape_for_terminal(&interruption.text));
    }

    text
}

fn describe_size(store: &StoreStatus) -> String {
    let size = format::bytes(store.db_size);
    let in_use = format::bytes(store.db_size_in_use);
    match store.quota_bytes {
        0 => format!("Size {size} ({in_use} in use), no quota"),
        quota => format!(
            "Size {size} ({in_use} in use), quota {}",
            format::bytes(quota)
        ),
    }
}

fn describe_finding(subject: &str, finding: Option<&Finding>) -> String {
    let describe = |Finding { verdict, text }: &Finding| {
        let text = escape_for_terminal(text);
        // Only a health check is a warning, which decides the exit code.
        let word = if verdict.is_bad() {
            "bad"
        } else {
            verdict.word()
        };
        format!("{subject} ({word}): {text}\n")
    };
    finding.map(describe).unwrap_or_default()
}

fn describe_history(store: &StoreStatus) -> String {
    let describe =
        |unix_ms: u64| format!("History since {}\n", format::moment(unix_ms.cast_signed()));
    store
        .history_start_unix_ms
        .map(describe)
        .unwrap_or_default()
}

/// Returns a line if a slow disk or link has lengthened the election timeout.
fn describe_election_timeout(raft: &RaftStatus) -> String {
    let (ms, configured_ms) = (
        raft.election_timeout_ms,
        raft.configured_election_timeout_ms,
    );

    // A single voter holds no elections.
    if raft.voters < 2 || ms <= configured_ms {
        return String::new();
    }
    format!(
        "Election timeout {ms} ms, raised from {configured_ms} ms because of a slow disk or link\n"
    )
}

/// Returns a line while an upgrade has not raised the feature level yet.
fn describe_feature_level(overview: &Overview) -> String {
    let status = overview.feature_level;
    let level = status.level;
    if let (Some(next), Some(remaining_ms)) = (status.next_level, status.remaining_ms) {
        let notice = status.notice().map(|notice| format!("\n{notice}"));
        return format!(
            "Feature level {level}; will be raised to {next} in {}, or by `kvorum upgrade finalize`. A downgrade \
             is possible until then.{}\n",
            format::duration(remaining_ms),
            notice.unwrap_or_default()
        );
    }

    let levels = overview
        .members
        .iter()
        .filter_map(|member| member.feature_level_max);
    match levels.max().filter(|highest| *highest > level) {
        Some(highest) => format!(
            "Feature level {level}; level {highest} requires that all members are upgraded and connected, and \
             that their max-feature-level allows it.\n"
        ),
        None => String::new(),
    }
}

fn describe_backups(backups: &BackupReport) -> String {
    let verified = backups
        .verified_unix_ms
        .and_then(|unix_ms| i64::try_from(unix_ms).ok());
    let target = escape_for_terminal(&backups.target);
    let problem = backups
        .last_error
        .as_deref()
        .map(escape_for_terminal)
        .map(|problem| format!("Last error: {problem}\n"))
        .unwrap_or_default();
    if verified.is_none() && (backups.is_paused || backups.folder.is_none()) {
        return format!("Backups in {target}: state unknown\n{problem}");
    }

    let verified = verified.map_or_else(
        || "not verified yet".to_owned(),
        |time| format!("last verified {}", format::moment(time)),
    );
    let revision = format::signed(backups.archived_revision);
    let archived = match backups.archived_revision {
        0 => String::new(),
        _ if backups.is_last_known => format!(", archived up to revision {revision} (last known)"),
        _ => format!(", archived up to revision {revision}"),
    };
    let pending = match backups.pending_files {
        0 => String::new(),
        files => format!(", {} change files pending upload", format::count(files)),
    };
    format!("Backups in {target}: {verified}{archived}{pending}\n{problem}")
}

const fn role(member: &MemberStatus) -> &'static str {
    match member.role {
        MemberRole::Leader if member.is_arbiter => "arbiter (leader)",
        MemberRole::Follower if member.is_arbiter => "arbiter",
        MemberRole::Learner if member.is_arbiter => "arbiter (learner)",
        MemberRole::Leader => "leader",
        MemberRole::Follower => "follower",
        MemberRole::Learner => "learner",
    }
}

fn row(member: &MemberStatus, overview: &Overview) -> [String; 6] {
    // To a member that has lost its leader, all voters are followers.
    let leads_others = leader_of_others(overview).is_some_and(|(_, leader)| leader.id == member.id);
    let role = if leads_others { "leader" } else { role(member) };

    let state = match describe_offline(member, overview.now.unix_ms) {
        Some(state) => state,
        None if member.is_self => "running, this member".to_owned(),
        None => "running".to_owned(),
    };

    let behind = member
        .entries_behind
        .filter(|_| member.unreachable_since_unix_ms.is_none());
    // A script splits the line at spaces, and a terminal wraps it there.
    let separator = terminal::width().map_or(",", |_| " ");
    [
        escape_for_terminal(&member_label(member)),
        role.to_owned(),
        state,
        behind.map_or_else(|| "-".to_owned(), format::count),
        escape_for_terminal(member.version.as_deref().unwrap_or("-")),
        escape_for_terminal(&member.client_urls.join(separator)),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backups_that_were_not_listed_are_unknown() {
        let mut report = BackupReport {
            target: "/b".into(),
            ..BackupReport::default()
        };
        assert_eq!(describe_backups(&report), "Backups in /b: state unknown\n");

        report.folder = Some("/b/site-1".into());
        assert_eq!(
            describe_backups(&report),
            "Backups in /b: not verified yet\n"
        );
    }

    #[test]
    fn row_shows_unreachable_duration() {
        let member = MemberStatus {
            name: "b".into(),
            unreachable_since_unix_ms: Some(1000),
            entries_behind: Some(4),
            ..MemberStatus::default()
        };
        let mut overview = Overview::default();
        overview.now.unix_ms = 13_000;
        assert_eq!(
            row(&member, &overview)[..4],
            ["b", "follower", "unreachable for 12 s", "-"]
        );
    }
}
