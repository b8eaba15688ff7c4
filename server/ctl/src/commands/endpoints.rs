//! `endpoint`: health, status and hash of single members.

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
    question: Question,
}

#[derive(Debug, Subcommand)]
enum Question {
    /// Check whether each member answers
    Health,
    /// Show version, sizes, role and Raft state of each member
    Status,
    /// Show the hash of each member's history: equal at the same revision
    Hashkv {
        /// Last revision; 0 is the newest
        #[arg(long, default_value = "0")]
        rev: i64,
    },
}

impl Endpoints {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        let endpoints = endpoints(session, self.cluster).await?;
        match self.question {
            Question::Health => {
                // What matters is whether clients can connect.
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
            Question::Status => {
                let ask = async |client: Client| {
                    client
                        .call(client.maintenance().status(StatusRequest {}))
                        .await
                };
                let (all, failed) = ask_each(session, &endpoints, "status", ask).await;
                show_status(session.printer, &all)?;
                failed.map_or(Ok(()), |_| Err(Failure::new(ERROR, "")))
            }
            Question::Hashkv { rev } => {
                let ask = async |client: Client| {
                    let request = HashKvRequest { revision: rev };
                    client.call(client.maintenance().hash_kv(request)).await
                };
                let (all, failed) = ask_each(session, &endpoints, "hash", ask).await;
                show_hashes(session.printer, &all)?;
                failed.map_or(Ok(()), Err)
            }
        }
    }
}

/// Returns the answers of the members with their addresses, and the last failure. Prints each failure.
async fn ask_each<T>(
    session: &Session,
    endpoints: &[Endpoint],
    what: &str,
    ask: impl AsyncFn(Client) -> Result<T, Failure>,
) -> (Vec<(String, T)>, Option<Failure>) {
    let mut answers = Vec::new();
    let mut last = None;
    for endpoint in endpoints {
        let answer = match session.connect_to(endpoint).await {
            Ok(client) => ask(client).await,
            Err(failure) => Err(failure),
        };
        let address = &endpoint.address;
        match answer {
            Ok(answer) => answers.push((address.clone(), answer)),
            Err(failure) => {
                eprintln!(
                    "Failed to get the {what} of endpoint {address} ({})",
                    failure.text
                );
                last = Some(failure);
            }
        }
    }

    (answers, last)
}

/// Result of a health check.
struct Health {
    endpoint: String,
    took: String,
    /// Why it is not healthy.
    error: Option<String>,
}

async fn health(session: &Session, endpoints: &[Endpoint]) -> Result<(), Failure> {
    let mut all = Vec::new();
    for endpoint in endpoints {
        let client = session.connect_to(endpoint).await;
        let begin = Instant::now();
        let error = match client {
            Ok(client) => check(&client).await.err(),
            Err(failure) => Some(failure),
        };

        all.push(Health {
            endpoint: endpoint.address.clone(),
            took: format!("{:?}", begin.elapsed()),
            error: error.map(|failure| failure.text),
        });
    }

    let is_healthy = all.iter().all(|health| health.error.is_none());
    show_health(session.printer, &all)?;
    if is_healthy {
        Ok(())
    } else {
        Err(Failure::error("unhealthy cluster"))
    }
}

/// Reads a key, which needs a quorum, and the alarms.
async fn check(client: &Client) -> Result<(), Failure> {
    let request = RangeRequest {
        key: "health".into(),
        ..Default::default()
    };
    let read = client.kv().range(request).await;

    // The key may not be readable, but a quorum has confirmed that.
    if let Err(status) = read
        && status.code() != Code::PermissionDenied
    {
        return Err(client.failure(&status).await);
    }

    let alarms = client
        .call(client.maintenance().alarm(AlarmRequest::default()))
        .await;
    let alarms = alarms.map_err(|_| Failure::error("Unable to fetch the alarm list"))?;
    let names = alarms
        .alarms
        .iter()
        .map(|alarm| format!("{} ", alarm.alarm().as_str_name()));
    match names.collect::<String>().as_str() {
        "" => Ok(()),
        names => Err(Failure::error(format!("Active Alarm(s): {names}"))),
    }
}

fn show_health(printer: Printer, all: &[Health]) -> Result<(), Failure> {
    let text = match printer.format {
        Format::Simple => {
            for health in all {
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
            json_list(all.iter().map(object))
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
            let rows: Vec<_> = all.iter().map(row).collect();
            format_table(&["endpoint", "health", "took", "error"], &rows)
        }
        Format::Fields => {
            let all = printer.fields().each(all, |fields, health| {
                fields
                    .quoted("Endpoint", &health.endpoint)
                    .line("Health", health.error.is_none())
                    .line("Took", &health.took)
                    .line("Error", health.error.as_deref().unwrap_or_default())
                    .end()
            });
            all.text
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

/// Prints an answer of each member.
fn show_each<M: Name>(
    printer: Printer,
    all: &[(String, M)],
    json_name: &str,
    head: &[&str],
    row: fn(&(String, M)) -> Vec<String>,
    fields: fn(Fields, &(String, M)) -> Fields,
) -> Result<(), Failure> {
    let rows: Vec<Vec<String>> = all.iter().map(row).collect();
    print(match printer.format {
        Format::Simple => rows.iter().map(|row| row.join(", ") + "\n").collect(),
        Format::Table => format_table(head, &rows),
        Format::Json => json_list(all.iter().map(|(endpoint, message)| {
            let endpoint = format_string(endpoint);
            let message = format_message(message);
            format!("{{\"Endpoint\":{endpoint},\"{json_name}\":{message}}}")
        })),
        Format::Fields => printer.fields().each(all, fields).text,
        Format::Protobuf => return Err(printer.unsupported()),
    })
}

const STATUS_HEAD: [&str; 16] = [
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

fn show_status(printer: Printer, all: &[(String, StatusResponse)]) -> Result<(), Failure> {
    show_each(
        printer,
        all,
        "Status",
        &STATUS_HEAD,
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

fn show_hashes(printer: Printer, all: &[(String, HashKvResponse)]) -> Result<(), Failure> {
    let head = ["endpoint", "hash", "hash_revision"];
    let row = |(endpoint, hash): &(String, HashKvResponse)| {
        vec![
            endpoint.clone(),
            hash.hash.to_string(),
            hash.hash_revision.to_string(),
        ]
    };

    show_each(
        printer,
        all,
        "HashKV",
        &head,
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
