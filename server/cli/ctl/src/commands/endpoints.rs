//! `endpoint`: health, status and hash of individual members.

use std::time::Instant;

use clap::{Args, Subcommand};
use kvorum_proto::etcdserverpb::{
    AlarmRequest, HashKvRequest, HashKvResponse, RangeRequest, StatusRequest, StatusResponse,
};
use prost::Name;
use tonic::Code;

use crate::client::endpoint::Endpoint;
use crate::commands::members::endpoints;
use crate::failure::{ERROR, Failure};
use crate::output::go_text::format_bytes;
use crate::output::json::{format_message, format_string};
use crate::output::printer::{Fields, Format, Printer, print};
use crate::output::table::format_table;
use crate::session::{Client, Session};

#[derive(Args, Debug)]
pub(crate) struct Endpoints {
    /// Use the client URLs of all members
    #[arg(long, global = true)]
    cluster: bool,
    #[command(subcommand)]
    query: Query,
}

#[derive(Debug, Subcommand)]
enum Query {
    /// Check the health of each member
    Health,
    /// Show version, sizes, role and Raft state of each member
    Status,
    /// Show each member's history hash, which must match at the same revision
    Hashkv {
        /// Highest revision to hash; 0 for the latest
        #[arg(long, default_value = "0")]
        rev: i64,
    },
}

impl Endpoints {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        let endpoints = endpoints(session, self.cluster).await?;
        match self.query {
            Query::Health => {
                // Bypass the Unix socket: the check is whether clients can connect.
                let remote = |endpoint| Endpoint {
                    data_dir: None,
                    ..endpoint
                };
                health(
                    session,
                    &endpoints.into_iter().map(remote).collect::<Vec<_>>(),
                )
                .await
            }
            Query::Status => {
                let query = async |client: Client| {
                    client
                        .call(client.maintenance().status(StatusRequest {}))
                        .await
                };
                let (results, failed) = query_each(session, &endpoints, "status", query).await;
                show_status(session.printer, &results)?;
                failed.map_or(Ok(()), |_| Err(Failure::new(ERROR, "")))
            }
            Query::Hashkv { rev } => {
                let query = async |client: Client| {
                    let request = HashKvRequest { revision: rev };
                    client.call(client.maintenance().hash_kv(request)).await
                };
                let (results, failed) = query_each(session, &endpoints, "hash", query).await;
                show_hashes(session.printer, &results)?;
                failed.map_or(Ok(()), Err)
            }
        }
    }
}

/// Queries each endpoint and prints any failures. Returns the responses by address, and the last failure.
async fn query_each<T>(
    session: &Session,
    endpoints: &[Endpoint],
    subject: &str,
    query: impl AsyncFn(Client) -> Result<T, Failure>,
) -> (Vec<(String, T)>, Option<Failure>) {
    let mut responses = Vec::new();
    let mut last = None;
    for endpoint in endpoints {
        let response = match session.connect_to(endpoint).await {
            Ok(client) => query(client).await,
            Err(failure) => Err(failure),
        };
        let address = &endpoint.address;
        match response {
            Ok(response) => responses.push((address.clone(), response)),
            Err(failure) => {
                eprintln!(
                    "Failed to get the {subject} of endpoint {address} ({})",
                    failure.text
                );
                last = Some(failure);
            }
        }
    }

    (responses, last)
}

/// Result of a health check.
struct Health {
    endpoint: String,
    took: String,
    /// `None` if the endpoint is healthy.
    error: Option<String>,
}

async fn health(session: &Session, endpoints: &[Endpoint]) -> Result<(), Failure> {
    let mut results = Vec::new();
    for endpoint in endpoints {
        let client = session.connect_to(endpoint).await;
        let start = Instant::now();
        let error = match client {
            Ok(client) => check(&client).await.err(),
            Err(failure) => Some(failure),
        };

        results.push(Health {
            endpoint: endpoint.address.clone(),
            took: format!("{:?}", start.elapsed()),
            error: error.map(|failure| failure.text),
        });
    }

    let is_healthy = results.iter().all(|health| health.error.is_none());
    show_health(session.printer, &results)?;
    if is_healthy {
        Ok(())
    } else {
        Err(Failure::error("unhealthy cluster"))
    }
}

/// Performs a linearizable read, which needs a quorum, and checks for alarms.
async fn check(client: &Client) -> Result<(), Failure> {
    let request = RangeRequest {
        key: "health".into(),
        ..Default::default()
    };
    let read = client.kv().range(request).await;

    // A permission error still shows that the member has a quorum.
    if let Err(status) = read
        && status.code() != Code::PermissionDenied
    {
        return Err(client.failure(&status).await);
    }

    let alarms = client
        .call(client.maintenance().alarm(AlarmRequest::default()))
        .await
        .map_err(|_| Failure::error("Unable to fetch the alarm list"))?;
    let names = alarms
        .alarms
        .iter()
        .map(|alarm| format!("{} ", alarm.alarm().as_str_name()));
    match names.collect::<String>().as_str() {
        "" => Ok(()),
        names => Err(Failure::error(format!("Active Alarm(s): {names}"))),
    }
}

fn show_health(printer: Printer, results: &[Health]) -> Result<(), Failure> {
    let text = match printer.format {
        Format::Simple => {
            for health in results {
                let Health {
                    endpoint,
                    took,
                    error,
                } = health;
                match error {
                    None => print(format!(
                        "{endpoint} is healthy: successfully committed proposal: took = {took}\n"
                    ))?,
                    Some(error) => {
                        eprintln!("{endpoint} is unhealthy: failed to commit proposal: {error}");
                    }
                }
            }
            return Ok(());
        }
        Format::Json => {
            let object = |health: &Health| {
                let error = health.error.as_deref().map(format_string);
                format!(
                    "{{\"endpoint\":{},\"health\":{},\"took\":{}{}}}",
                    format_string(&health.endpoint),
                    health.error.is_none(),
                    format_string(&health.took),
                    error.map_or_else(String::new, |error| format!(",\"error\":{error}"))
                )
            };
            json_list(results.iter().map(object))
        }
        Format::Table => {
            let row = |health: &Health| {
                let error = health.error.clone();
                let is_healthy = error.is_none().to_string();
                vec![
                    health.endpoint.clone(),
                    is_healthy,
                    health.took.clone(),
                    error.unwrap_or_default(),
                ]
            };
            let rows: Vec<_> = results.iter().map(row).collect();
            format_table(&["endpoint", "health", "took", "error"], &rows)
        }
        Format::Fields => {
            let results = printer.fields().each(results, |fields, health| {
                fields
                    .quoted("Endpoint", &health.endpoint)
                    .line("Health", health.error.is_none())
                    .line("Took", &health.took)
                    .line("Error", health.error.as_deref().unwrap_or_default())
                    .end()
            });
            results.text
        }
        Format::Protobuf => return Err(printer.unsupported()),
    };
    print(text)
}

fn json_list(objects: impl Iterator<Item = String>) -> String {
    let objects: Vec<String> = objects.collect();
    match objects.as_slice() {
        // Go's nil.
        [] => "null\n".to_owned(),
        _ => format!("[{}]\n", objects.join(",")),
    }
}

/// Prints one response per member.
fn show_each<M: Name>(
    printer: Printer,
    results: &[(String, M)],
    json_name: &str,
    columns: &[&str],
    row: fn(&(String, M)) -> Vec<String>,
    fields: fn(Fields, &(String, M)) -> Fields,
) -> Result<(), Failure> {
    let rows: Vec<Vec<String>> = results.iter().map(row).collect();
    print(match printer.format {
        Format::Simple => rows.iter().map(|row| row.join(", ") + "\n").collect(),
        Format::Table => format_table(columns, &rows),
        Format::Json => json_list(results.iter().map(|(endpoint, message)| {
            let endpoint = format_string(endpoint);
            let message = format_message(message);
            format!("{{\"Endpoint\":{endpoint},\"{json_name}\":{message}}}")
        })),
        Format::Fields => printer.fields().each(results, fields).text,
        Format::Protobuf => return Err(printer.unsupported()),
    })
}

const STATUS_COLUMNS: [&str; 16] = [
    "endpoint",
    "ID",
    "version",
    "storage version",
    "db size",
    "in use",
    "percentage not in use",
    "quota",
    "is leader",
    "is learner",
    "raft term",
    "raft index",
    "raft applied index",
    "errors",
    "downgrade target version",
    "downgrade enabled",
];

/// Prints the responses of `endpoint status`, each with its endpoint, as a table or as JSON.
///
/// # Errors
/// Returns an error if standard output cannot be written.
pub fn print_status(results: &[(String, StatusResponse)], is_json: bool) -> Result<(), Failure> {
    show_status(
        Printer::new(if is_json { "json" } else { "table" }, false)?,
        results,
    )
}

fn show_status(printer: Printer, results: &[(String, StatusResponse)]) -> Result<(), Failure> {
    show_each(
        printer,
        results,
        "Status",
        &STATUS_COLUMNS,
        status_row,
        |fields, (endpoint, status)| {
            let downgrade = status.downgrade_info.clone().unwrap_or_default();
            fields
                .header(status.header.as_ref())
                .quoted("Version", &status.version)
                .quoted("StorageVersion", &status.storage_version)
                .line("DBSize", status.db_size)
                .line("DBSizeInUse", status.db_size_in_use)
                .line("Leader", status.leader)
                .line("IsLearner", status.is_learner)
                .line("RaftIndex", status.raft_index)
                .line("RaftTerm", status.raft_term)
                .line("RaftAppliedIndex", status.raft_applied_index)
                .line("Errors", format_args!("[{}]", status.errors.join(" ")))
                .quoted("Endpoint", endpoint)
                .quoted("DowngradeTargetVersion", downgrade.target_version)
                .line("DowngradeEnabled", downgrade.enabled)
                .end()
        },
    )
}

fn status_row((endpoint, status): &(String, StatusResponse)) -> Vec<String> {
    let member = status.header.as_ref().map_or(0, |header| header.member_id);
    let downgrade = status.downgrade_info.clone().unwrap_or_default();
    let in_use = status.db_size_in_use.saturating_mul(100) / status.db_size.max(1);
    vec![
        endpoint.clone(),
        format!("{member:x}"),
        status.version.clone(),
        status.storage_version.clone(),
        format_bytes(status.db_size),
        format_bytes(status.db_size_in_use),
        format!("{}%", 100 - in_use),
        format_bytes(status.db_size_quota),
        (status.leader == member).to_string(),
        status.is_learner.to_string(),
        status.raft_term.to_string(),
        status.raft_index.to_string(),
        status.raft_applied_index.to_string(),
        status.errors.join(", "),
        downgrade.target_version,
        downgrade.enabled.to_string(),
    ]
}

fn show_hashes(printer: Printer, results: &[(String, HashKvResponse)]) -> Result<(), Failure> {
    let columns = ["endpoint", "hash", "hash_revision"];
    let row = |(endpoint, hash): &(String, HashKvResponse)| {
        vec![
            endpoint.clone(),
            hash.hash.to_string(),
            hash.hash_revision.to_string(),
        ]
    };

    show_each(
        printer,
        results,
        "HashKV",
        &columns,
        row,
        |fields, (endpoint, hash)| {
            fields
                .header(hash.header.as_ref())
                .quoted("Endpoint", endpoint)
                .line("Hash", hash.hash)
                .line("HashRevision", hash.hash_revision)
                .end()
        },
    )
}
