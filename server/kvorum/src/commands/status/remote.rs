//! `kvorum status --endpoints`: what etcd's API reports about each endpoint. It does not include the health checks.

use anyhow::{Result, bail};
use kvorum_admin_api::format;
use kvorum_ctl::Endpoint;
use kvorum_proto::etcdserverpb::{MemberListRequest, StatusRequest, StatusResponse};
use serde_json::{Value, json};

use super::columns;
use crate::commands::endpoint::EndpointArgs;
use crate::commands::output::escape::escape_for_terminal;
use crate::commands::print;
use crate::exit::ProcessExit;

const HEADER: [&str; 7] = [
    "ENDPOINT", "NAME", "ROLE", "STATE", "REVISION", "SIZE", "QUOTA",
];
const SCOPE: &str = "Only these endpoints were queried. For all health checks, run `kvorum status` on a member's host.";

struct EndpointStatus {
    address: String,
    /// Member name; empty if it is unknown.
    name: String,
    /// `None` if the request failed.
    response: Option<StatusResponse>,
    /// The error of the request, or the problems that the member reports.
    errors: Vec<String>,
}

pub(super) async fn run(cluster: &EndpointArgs, is_json: bool) -> Result<ProcessExit> {
    let mut statuses = Vec::new();
    for endpoint in cluster.resolve()? {
        statuses.push(query(endpoint).await);
    }

    let errors: Vec<String> = statuses
        .iter()
        .flat_map(EndpointStatus::error_lines)
        .collect();
    if statuses.iter().all(|status| status.response.is_none()) {
        bail!(
            "failed to get the status of any endpoint\n{}",
            errors.join("\n")
        );
    }

    if is_json {
        let endpoints: Vec<Value> = statuses.iter().map(EndpointStatus::to_json).collect();
        print(&format!("{:#}\n", json!({ "endpoints": endpoints })));
    } else {
        let mut rows = vec![HEADER.map(str::to_owned)];
        rows.extend(statuses.iter().map(EndpointStatus::row));
        let mut text = columns(&rows) + "\n";
        for line in errors.iter().map(String::as_str).chain([SCOPE]) {
            text += &format!("{line}\n");
        }
        print(&text);
    }

    Ok(if errors.is_empty() {
        ProcessExit::Success
    } else {
        ProcessExit::CheckFailed
    })
}

async fn query(endpoint: Endpoint) -> EndpointStatus {
    let mut status = EndpointStatus {
        address: endpoint.address.clone(),
        name: String::new(),
        response: None,
        errors: Vec::new(),
    };
    let endpoints = [endpoint];

    let result = kvorum_ctl::call(&endpoints, async |client| {
        client.maintenance().status(StatusRequest {}).await
    })
    .await;
    let response = match result {
        Ok(response) => response,
        Err(error) => {
            status.errors.push(error.to_string());
            return status;
        }
    };

    let request = MemberListRequest {
        linearizable: false,
    };
    let list = kvorum_ctl::call(&endpoints, async |client| {
        client.cluster().member_list(request).await
    })
    .await;
    let members = list.map(|list| list.members).unwrap_or_default();
    if let Some(own) = members
        .iter()
        .find(|member| member.id == member_id(&response))
    {
        status.name.clone_from(&own.name);
    }

    status.errors.clone_from(&response.errors);
    status.response = Some(response);
    status
}

impl EndpointStatus {
    fn error_lines(&self) -> Vec<String> {
        let line = |error: &String| {
            // An error of the request already starts with the address.
            if self.response.is_some() {
                escape_for_terminal(&format!("{}: {error}", self.address))
            } else {
                escape_for_terminal(error)
            }
        };
        self.errors.iter().map(line).collect()
    }

    fn row(&self) -> [String; 7] {
        let Some(response) = &self.response else {
            return [self.address.as_str(), "-", "-", "unknown", "-", "-", "-"].map(str::to_owned);
        };

        let name = if self.name.is_empty() {
            format!("{:x}", member_id(response))
        } else {
            escape_for_terminal(&self.name)
        };
        let state = if self.errors.is_empty() {
            "running"
        } else {
            "unhealthy"
        };
        let quota = match u64::try_from(response.db_size_quota) {
            // etcd reports its quota only since 3.6.
            Ok(0) => "-".to_owned(),
            Ok(quota) => format::bytes(quota),
            Err(_) => "none".to_owned(),
        };
        [
            self.address.clone(),
            name,
            role(response).to_owned(),
            state.to_owned(),
            format::signed(revision(response)),
            format::bytes(u64::try_from(response.db_size).unwrap_or_default()),
            quota,
        ]
    }

    fn to_json(&self) -> Value {
        let Some(response) = &self.response else {
            return json!({ "endpoint": self.address, "errors": self.errors });
        };

        json!({
            "endpoint": self.address,
            "id": format!("{:x}", member_id(response)),
            "name": self.name,
            "role": role(response),
            "revision": revision(response),
            "db_size": response.db_size,
            "db_size_in_use": response.db_size_in_use,
            "quota": response.db_size_quota,
            "errors": self.errors,
        })
    }
}

fn member_id(response: &StatusResponse) -> u64 {
    response
        .header
        .as_ref()
        .map_or(0, |header| header.member_id)
}

fn revision(response: &StatusResponse) -> i64 {
    response.header.as_ref().map_or(0, |header| header.revision)
}

fn role(response: &StatusResponse) -> &'static str {
    if response.is_learner {
        "learner"
    } else if response.leader == member_id(response) {
        "leader"
    } else {
        "follower"
    }
}
