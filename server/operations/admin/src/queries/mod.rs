//! Queries that each member serves from its local state. They are sent to all members concurrently, and need no
//! quorum.

pub mod backups;
pub(crate) mod disk;
pub(crate) mod recovery;
pub(crate) mod watches;

use std::time::Duration;

use futures_util::future::join_all;
use kvorum_admin_api::{LogRequest, MemberProcess, MemberReport, MemberResponse, base64};
use kvorum_core::MemberId;
use kvorum_keys::inspect::Inspector;
use kvorum_member::settings::{CHECK_TIMEOUT, PreparedUpdate};
use kvorum_member::{AuthInfo, Error, MemberHandle};
use kvorum_peer::PeerRequestError;
use kvorum_types::Timestamp;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::process::ProcessInfo;
use crate::process::executable::PROBE_TIMEOUT;
use crate::queries::backups::BackupRequest;
use crate::queries::recovery::RecoveryReport;

/// Timeout for another member's response.
const QUERY_TIMEOUT: Duration = Duration::from_secs(3);
/// Shorter timeout for leader changes: they matter most while the old leader is stalled, and the other members know
/// them too.
const LEADERS_TIMEOUT: Duration = Duration::from_millis(500);
/// Timeout for the availability records, which the leader changes also wait for.
const AVAILABILITY_TIMEOUT: Duration = Duration::from_secs(1);
/// Longer timeout for checking settings, which may connect to other servers.
const CHECK_SETTINGS_TIMEOUT: Duration = CHECK_TIMEOUT.saturating_add(QUERY_TIMEOUT);

/// Query to one member. Sent between members as JSON, so variant and field names must stay stable.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MemberQuery {
    /// Metrics of the last `span_s` seconds. The response is the step in seconds, and the points.
    History {
        /// End of the span, in Unix seconds.
        end_unix_s: u64,
        /// Length of the span, in seconds.
        span_s: u64,
        /// Earlier points are omitted. In Unix seconds.
        since_unix_s: u64,
    },
    /// Copies of other members' metrics, as a list of `PeerHistory`. The span is that of `History`.
    PeerHistories {
        end_unix_s: u64,
        span_s: u64,
        since_unix_s: u64,
        /// IDs of the members that have reported their own history.
        reachable: Vec<u64>,
    },
    /// Leader changes that the member has recorded.
    Leaders,
    /// Outages and downtime that the member has seen, as an `AvailabilityRecord`.
    Availability,
    /// Disk usage.
    Disk,
    /// Recent slow requests.
    SlowRequests,
    /// Instances of the users, as an `InstanceReport`.
    Instances,
    /// Busiest clients and prefixes of the `span_s` seconds until `age_s` seconds ago, as a `TrafficReport`.
    Traffic { span_s: u64, age_s: Option<u64> },
    /// Storage usage under a prefix.
    PrefixUsage {
        /// The prefix as URL-safe base64.
        prefix64: String,
    },
    /// Watches of the member's clients, as a `WatchReport`.
    Watches,
    /// Cancels a watch. The response describes it, or is `None` if it does not exist.
    CancelWatch { id: String },
    /// The leases closest to expiry, or those in `ids`. Only the leader can serve this. The response is a `Result` with
    /// a `LeaseReport` or an [`Error`] code.
    Leases {
        /// Requesting user; empty if login is disabled, and `None` for an administrator, who needs no user.
        user: Option<String>,
        ids: Option<Vec<i64>>,
    },
    /// Last renewal of each of these leases through this member.
    LeaseRenewals { ids: Vec<i64> },
    /// Version and uptime, as a `MemberProcess`.
    Process,
    /// Effective settings, as a list of `SettingReport`.
    Settings,
    /// Overridden and failed cluster settings, as a `MemberConfig`.
    Config,
    /// Checks whether the member can apply an update. The response is the reason if it cannot, otherwise `None`.
    CheckConfig {
        /// Result of `PreparedUpdate::encode`, in which secrets are sealed.
        update: String,
    },
    /// Backup status, as a list of at most one `BackupReport`.
    Backups,
    /// Request to the backup service.
    Backup(BackupRequest),
    /// The member's contribution to the health checks, as a `MemberHealth`.
    Health,
    /// What the member has reported about a loss of quorum, as an `OutageReport`.
    Outage,
    /// Log position and how the process was started, as a `RecoveryReport`.
    Recovery,
    /// Recent log lines, as a `LogPage`.
    Log(LogRequest),
    /// The installed binary and the member's health, as an `UpgradeReport`.
    Upgrade,
    /// Drains the member and executes the installed binary. The sender has checked the quorum.
    Restart,
    /// Like `Restart`, for a member that already runs the installed binary.
    RestartSameBinary,
    /// Transfers leadership. Only the leader can serve this. The response is a `Result` with an [`Error`] code.
    TransferLeadership {
        /// ID of the new leader.
        to: u64,
        /// Requesting user.
        by: String,
    },
}

/// Target of a query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueriedMember {
    pub id: MemberId,
    pub name: String,
    pub is_self: bool,
}

/// JSON response, or an error message. The error is a string because it is sent between members and shown as is.
type QueryResult = Result<serde_json::Value, String>;

fn decode<T: DeserializeOwned>(response: serde_json::Value) -> Result<T, String> {
    serde_json::from_value(response).map_err(|error| {
        format!("invalid response ({error}); the member may be running a different version")
    })
}

/// Serves queries from other members until the member stops.
pub async fn serve(ClusterQueries { handle, process }: ClusterQueries) {
    let mut queries = handle.console_queries();
    while let Some(incoming) = queries.recv().await {
        let handle = handle.clone();
        let process = process.clone();
        tokio::spawn(async move {
            let response: QueryResult = match serde_json::from_slice(&incoming.query) {
                Ok(query) => serve_locally(&handle, &process, query).await,
                Err(error) => Err(format!("unknown query ({error})")),
            };
            match serde_json::to_vec(&response) {
                Ok(body) => incoming.respond(body),
                Err(error) => tracing::warn!(%error, "failed to encode console query response"),
            }
        });
    }
}

async fn serve_locally(
    handle: &MemberHandle,
    process: &ProcessInfo,
    query: MemberQuery,
) -> QueryResult {
    let inspector = Inspector::new(handle);
    match query {
        MemberQuery::History {
            end_unix_s,
            span_s,
            since_unix_s,
        } => {
            let end = Timestamp::from_unsigned_s(end_unix_s);
            let (step_s, mut points) = handle.telemetry().history().points(end, span_s);
            points.retain(|point| point.unix_s >= since_unix_s);
            json((step_s, points))
        }
        MemberQuery::PeerHistories {
            end_unix_s,
            span_s,
            since_unix_s,
            reachable,
        } => json(handle.telemetry().history().peer_histories(
            Timestamp::from_unsigned_s(end_unix_s),
            span_s,
            Timestamp::from_unsigned_s(since_unix_s),
            &reachable,
        )),
        MemberQuery::Leaders => json(
            handle
                .telemetry()
                .history()
                .leader_changes(&handle.members()),
        ),
        MemberQuery::Availability => json(handle.availability_record()),
        MemberQuery::SlowRequests => json(handle.telemetry().slow_requests()),
        MemberQuery::Instances => json(handle.telemetry().instances().report()),
        MemberQuery::Traffic { span_s, age_s } => {
            json(handle.telemetry().traffic().report(span_s, age_s))
        }
        MemberQuery::Disk => {
            // Accesses the file system, which blocks on a stalled disk.
            let handle = handle.clone();
            let report = tokio::task::spawn_blocking(move || disk::report(&handle))
                .await
                .map_err(|error| error.to_string())?;
            json(report.map_err(|error| format!("failed to measure the disk: {error}"))?)
        }
        MemberQuery::PrefixUsage { prefix64 } => {
            let prefix = base64::decode(&prefix64).ok_or("the prefix is not base64")?;
            let usage = tokio::task::spawn_blocking(move || inspector.prefix_usage(&prefix))
                .await
                .map_err(|error| error.to_string())?;
            json(usage.map_err(|error| error.to_string())?)
        }
        MemberQuery::Watches => json(watches::report(handle)),
        MemberQuery::CancelWatch { id } => json(watches::cancel(handle, &id)),
        MemberQuery::Leases { user, ids } => {
            let revision = handle.auth().store().revision();
            let by = user.map_or_else(AuthInfo::internal, |user| {
                AuthInfo::native_user(user, revision)
            });
            let report = inspector.lease_report(&by, ids).await;
            json(report.map_err(Error::code))
        }
        MemberQuery::LeaseRenewals { ids } => json(inspector.lease_renewals(&ids)),
        MemberQuery::Process => json(MemberProcess {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            uptime_s: handle.status().uptime_s,
            console_url: process.console_url.clone(),
        }),
        MemberQuery::Settings => json(&process.settings.borrow()[..]),
        MemberQuery::Config => json(handle.settings().member_config()),
        MemberQuery::CheckConfig { update } => {
            let update = PreparedUpdate::decode(&update).ok_or("invalid settings update")?;
            let checked = handle.settings().check(&update).await;
            json(checked.err().map(|error| error.to_string()))
        }
        MemberQuery::Backups => json(process.backups.borrow().iter().collect::<Vec<_>>()),
        MemberQuery::Backup(request) => {
            let response = request.serve(handle, &process.backup_service).await;
            response.map_err(|error| error.to_string())
        }
        MemberQuery::Health => {
            // The report is seconds old, and the other members admit puts by the space that it shows.
            let mut report = process.health.local().ok_or("the member is starting")?;
            report.put_bytes = handle.put_space_bytes();
            report.is_starting = !handle.is_ready();
            json(report)
        }
        MemberQuery::Outage => json(process.notifications.outage_report()),
        MemberQuery::Recovery => json(RecoveryReport::new(handle, process)),
        MemberQuery::Log(request) => json((process.read_log)(&request)),
        MemberQuery::Upgrade => json(process.executable.report(handle).await),
        MemberQuery::Restart => {
            process.executable.request_restart(handle).await?;
            json(())
        }
        MemberQuery::RestartSameBinary => {
            process.executable.request_same_binary(handle).await?;
            json(())
        }
        MemberQuery::TransferLeadership { to, by } => {
            let moved = handle
                .cluster()
                .transfer_leadership(MemberId(to), &by)
                .await;
            json(moved.map_err(Error::code))
        }
    }
}

fn json(response: impl Serialize) -> QueryResult {
    serde_json::to_value(response).map_err(|error| error.to_string())
}

/// Client for querying the members of the cluster.
#[derive(Clone)]
pub struct ClusterQueries {
    handle: MemberHandle,
    process: ProcessInfo,
}

impl ClusterQueries {
    pub(crate) const fn new(handle: MemberHandle, process: ProcessInfo) -> Self {
        Self { handle, process }
    }

    /// Queries all members concurrently.
    pub async fn query_all<T: DeserializeOwned>(&self, query: MemberQuery) -> Vec<MemberReport<T>> {
        self.query_each(|_| Some(query.clone())).await
    }

    /// Sends each member its own query, concurrently. Skips members for which `query` returns `None`.
    pub async fn query_each<T: DeserializeOwned>(
        &self,
        query: impl Fn(MemberId) -> Option<MemberQuery>,
    ) -> Vec<MemberReport<T>> {
        let mut reports = Vec::new();
        for member in self.members() {
            let Some(query) = query(member.id) else {
                continue;
            };
            reports.push(async move {
                let result = self.query_one(member.id, query).await;
                MemberReport {
                    member_id: member.id,
                    member_name: member.name,
                    is_self: member.is_self,
                    response: result.map_or_else(MemberResponse::Missing, MemberResponse::Report),
                }
            });
        }

        join_all(reports).await
    }

    /// Queries one member, which may be the local one.
    pub async fn query_one<T: DeserializeOwned>(
        &self,
        member: MemberId,
        query: MemberQuery,
    ) -> Result<T, String> {
        let response = if member == self.handle.identity().member_id {
            serve_locally(&self.handle, &self.process, query).await
        } else {
            self.query_peer(member, &query).await
        };
        response.and_then(decode)
    }

    async fn query_peer(&self, member: MemberId, query: &MemberQuery) -> QueryResult {
        let peers = self.handle.peers();
        if let Some(peer) = peers.iter().find(|peer| peer.id == member)
            && !peer.is_connected
        {
            return Err("the member is unreachable".to_owned());
        }

        let timeout = match query {
            MemberQuery::Leaders => LEADERS_TIMEOUT,
            MemberQuery::Availability => AVAILABILITY_TIMEOUT,
            MemberQuery::Backup(request) => request.timeout() + QUERY_TIMEOUT,
            MemberQuery::CheckConfig { .. } => CHECK_SETTINGS_TIMEOUT,
            MemberQuery::Upgrade | MemberQuery::Restart | MemberQuery::RestartSameBinary => {
                PROBE_TIMEOUT + QUERY_TIMEOUT
            }
            _ => QUERY_TIMEOUT,
        };
        let query = serde_json::to_vec(query).map_err(|error| error.to_string())?;
        let response = self
            .handle
            .query_console(member, query, timeout)
            .await
            .map_err(|error| match error {
                PeerRequestError::Rejected(reason) => format!("query rejected ({reason})"),
                _ => error.to_string(),
            })?;
        serde_json::from_slice::<QueryResult>(&response).map_err(|error| error.to_string())?
    }

    /// Returns all members, sorted by name.
    #[must_use]
    pub fn members(&self) -> Vec<QueriedMember> {
        let local_id = self.handle.identity().member_id;
        let mut members: Vec<_> = self
            .handle
            .members()
            .into_iter()
            .map(|member| QueriedMember {
                id: MemberId(member.id),
                name: member.name,
                is_self: member.id == local_id.0,
            })
            .collect();
        members.sort_by(|a, b| (&a.name, a.id).cmp(&(&b.name, b.id)));
        members
    }
}
