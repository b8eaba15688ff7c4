//! `kvorum status --all-sites`: one line for each site in `client.toml`.

use std::collections::BTreeSet;
use std::thread;

use anyhow::Result;
use kvorum_admin_api::health::Severity;
use kvorum_admin_api::{StatusReport, endpoints};
use kvorum_ctl::CallError;
use kvorum_daemon::error_chain::error_chain;
use kvorum_daemon::exit::ProcessExit;
use serde::Serialize;

use crate::client::{AdminClient, ClientError, EndpointArgs};
use crate::output::report::{JsonFlag, table};
use crate::{advice, print};

/// The worst comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(into = "&str")]
enum State {
    Unreachable,
    Critical,
    /// The status is unknown for another reason, such as missing rights.
    Unknown,
    Warning,
    Healthy,
}

impl From<State> for &str {
    fn from(state: State) -> Self {
        match state {
            State::Unreachable => "unreachable",
            State::Critical => "critical",
            State::Unknown => "unknown",
            State::Warning => "warning",
            State::Healthy => "healthy",
        }
    }
}

#[derive(Debug, Serialize)]
struct SiteStatus {
    site: String,
    state: State,
    /// The versions that its members run; several during an upgrade.
    versions: BTreeSet<String>,
    /// The most urgent one.
    problem: Option<String>,
}

pub(super) fn run(cluster: &EndpointArgs, json: JsonFlag) -> Result<ProcessExit> {
    let mut queries = Vec::new();
    for (name, client) in cluster.all_sites()? {
        queries.push(thread::Builder::new().spawn(move || query(name, client))?);
    }

    let joined = queries
        .into_iter()
        .map(|query| query.join().expect("a query does not panic"));
    let mut sites = Vec::from_iter(joined);
    sites.sort_by(|a, b| (a.state, &a.site).cmp(&(b.state, &b.site)));

    print(&json.render(&sites, |sites| {
        table(
            ["SITE", "STATE", "VERSION", "PROBLEM"],
            sites.iter().map(row),
        )
    })?);
    Ok(if sites.iter().all(|site| site.state == State::Healthy) {
        ProcessExit::Success
    } else {
        ProcessExit::CheckFailed
    })
}

fn query(site: String, client: Result<AdminClient>) -> SiteStatus {
    let error = match client.and_then(|client| Ok(client.get(endpoints::GetStatus)?)) {
        Ok(report) => return summarize(site, report),
        Err(error) => error,
    };

    let state = match error.downcast_ref() {
        Some(ClientError::Call(CallError::Rejected { .. })) => State::Unknown,
        Some(ClientError::Call(_) | ClientError::NoResponse(_)) => State::Unreachable,
        _ => State::Unknown,
    };
    SiteStatus {
        site,
        state,
        versions: BTreeSet::new(),
        problem: Some(error_chain(&error)),
    }
}

fn summarize(
    site: String,
    StatusReport {
        health, overview, ..
    }: StatusReport,
) -> SiteStatus {
    let state = match health.severity {
        Severity::Good => State::Healthy,
        Severity::Warning => State::Warning,
        Severity::Critical => State::Critical,
    };
    SiteStatus {
        site,
        state,
        versions: overview
            .members
            .into_iter()
            .filter_map(|member| member.version)
            .collect(),
        problem: (state != State::Healthy).then(|| format!("{}: {}", health.title, health.reason)),
    }
}

fn row(status: &SiteStatus) -> [String; 4] {
    let problem = status.problem.as_deref().unwrap_or_default();
    [
        status.site.clone(),
        <&str>::from(status.state).to_owned(),
        Vec::from_iter(status.versions.iter().cloned()).join(","),
        advice::complete_for_site(&status.site, &problem.replace('\n', ". ")),
    ]
}
