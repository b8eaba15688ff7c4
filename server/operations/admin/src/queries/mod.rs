//! Queries that each member serves from its local state. They are sent to all members concurrently, and need no
//! quorum.

pub(crate) mod access;
pub mod backups;
pub mod deliveries;
pub(crate) mod disk;
mod query;
pub(crate) mod recovery;
mod saved_watches;
pub(crate) mod watches;

use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use kvorum_admin_api::deliveries::Deliveries;
use kvorum_admin_api::settings::MemberConfig;
use kvorum_admin_api::{
    BackupReport, DiskReport, HistoryPoint, LeaderChange, LeaseRenewal, LeaseReport, LogPage,
    LogRequest, MemberProcess, MemberReport, MemberResponse, SettingReport, SlowRequest,
    StorageUsage, TrafficReport, WatchReport, base64,
};
use kvorum_backup::SpoolPart;
use kvorum_core::MemberId;
use kvorum_keys::inspect::Inspector;
use kvorum_member::settings::{CHECK_TIMEOUT, PreparedUpdate};
use kvorum_member::{AuthInfo, Error, MemberHandle};
use kvorum_peer::PeerRequestError;
use kvorum_telemetry::clients::instances::InstanceReport;
use kvorum_telemetry::history::availability::AvailabilityRecord;
use kvorum_telemetry::history::{PeerHistory, StoredPoints};
use kvorum_types::Timestamp;
use serde::de::DeserializeOwned;

use crate::process::ProcessInfo;
use crate::process::executable::{PROBE_TIMEOUT, UpgradeReport};
use crate::process::host::ClientTls;
use crate::process::member_health::MemberHealth;
use crate::process::notifications::OutageReport;
use crate::queries::access::AccessReport;
use crate::queries::backups::BackupRequest;
use crate::queries::recovery::RecoveryReport;
use query::{QueryResult, queries};

pub use query::Query;

/// Timeout for another member's response.
const QUERY_TIMEOUT: Duration = Duration::from_secs(3);
/// Shorter timeout for leader changes: they matter most while the old leader is stalled, and the other members know
/// them too.
const LEADERS_TIMEOUT: Duration = Duration::from_millis(500);
/// Timeout for the availability records, which the leader changes also wait for.
const AVAILABILITY_TIMEOUT: Duration = Duration::from_secs(1);
/// Longer timeout for checking settings, which may connect to other servers.
const CHECK_SETTINGS_TIMEOUT: Duration = CHECK_TIMEOUT.saturating_add(QUERY_TIMEOUT);

queries! {
    /// Query to one member, as it is sent.
    enum MemberQuery { Backup(BackupRequest) }

    without_fields {
        /// Leader changes that the member has recorded.
        pub Leaders -> Vec<LeaderChange>;
        /// The times in which the member did not see the cluster work, and the downtime of hosts.
        pub Availability -> AvailabilityRecord;
        pub Disk -> DiskReport;
        pub SlowRequests -> Vec<SlowRequest>;
        pub Instances -> InstanceReport;
        /// Watches of the member's clients.
        pub Watches -> WatchReport;
        /// How far the events of those watches were delivered, and the watches that have ended.
        pub WatchDeliveries -> Deliveries;
        pub Process -> MemberProcess;
        /// Effective settings.
        pub Settings -> Vec<SettingReport>;
        /// Overridden and failed cluster settings.
        pub Config -> MemberConfig;
        /// Backup status, as a list of at most one report.
        pub Backups -> Vec<BackupReport>;
        /// The member's contribution to the health checks.
        pub(crate) Health -> MemberHealth;
        /// What the member has reported about a loss of quorum.
        pub(crate) Outage -> OutageReport;
        /// Log position, and how the process was started.
        pub(crate) Recovery -> RecoveryReport;
        /// The installed binary and the member's health.
        pub(crate) Upgrade -> UpgradeReport;
        /// The member's listeners, and the last uses of keys and names.
        pub(crate) Access -> AccessReport;
        /// Which clients the member admits.
        pub(crate) ClientListener -> ClientTls;
        /// Drains the member and executes the installed binary. The sender has checked the quorum.
        pub Restart -> ();
        /// Like [`Restart`], for a member that already runs the installed binary.
        pub RestartSameBinary -> ();
    }

    with_fields {
        /// Metrics of the `span_s` seconds until `end_unix_s`, without the points before `since_unix_s`. The response is
        /// the step in seconds, and the points.
        pub History { pub end_unix_s: u64, pub span_s: u64, pub since_unix_s: u64 } -> (u32, Vec<HistoryPoint>);
        /// Copies of the metrics of the members that are not `reachable`, for the span of a [`History`].
        pub PeerHistories {
            pub end_unix_s: u64,
            pub span_s: u64,
            pub since_unix_s: u64,
            pub reachable: Vec<u64>,
        } -> Vec<PeerHistory>;
        /// Busiest clients and prefixes of the `span_s` seconds until `age_s` seconds ago.
        pub Traffic {
            pub span_s: u64,
            pub age_s: Option<u64>,
            #[serde(default, skip_serializing_if = "Option::is_none")]
            pub age_subsec_ms: Option<u32>,
        } -> TrafficReport;
        /// Feature level 4. The points of the member `id` since `since_unix_s`, as the queried member has them.
        pub MemberPast { pub id: u64, pub since_unix_s: u64 } -> StoredPoints;
        /// Storage usage under a prefix, which is URL-safe base64.
        pub PrefixUsage { pub prefix64: String } -> StorageUsage;
        /// Cancels a watch. The response describes it, or is `None` if it does not exist.
        pub CancelWatch { pub id: String } -> Option<String>;
        /// The leases closest to expiry, or those in `ids`. Only the leader can serve this. The error is an [`Error`] code.
        pub Leases {
            /// Requesting user; empty if login is disabled, and `None` for an administrator, who needs no user.
            pub user: Option<String>,
            pub ids: Option<Vec<i64>>,
        } -> Result<LeaseReport, u32>;
        /// Last renewal of each of these leases through this member.
        pub LeaseRenewals { pub ids: Vec<i64> } -> Vec<Option<LeaseRenewal>>;
        /// Checks whether the member can apply the result of `PreparedUpdate::encode`. The response is the reason if it cannot.
        pub CheckConfig { pub update: String } -> Option<String>;
        /// Recent log lines.
        pub Log { #[serde(flatten)] pub request: LogRequest } -> LogPage;
        /// Transfers leadership on behalf of a user. Only the leader can serve this. The error is an [`Error`] code.
        pub TransferLeadership { pub to: u64, pub by: String } -> Result<(), u32>;
    }
}

impl From<BackupRequest> for MemberQuery {
    fn from(request: BackupRequest) -> Self {
        Self::Backup(request)
    }
}

/// Target of a query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueriedMember {
    pub id: MemberId,
    pub name: String,
    pub is_self: bool,
}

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
    let response = match query {
        MemberQuery::History(query) => History::reply(query.serve(handle)),
        MemberQuery::PeerHistories(PeerHistories {
            end_unix_s,
            span_s,
            since_unix_s,
            reachable,
        }) => PeerHistories::reply(handle.telemetry().history().peer_histories(
            Timestamp::from_unsigned_s(end_unix_s),
            span_s,
            Timestamp::from_unsigned_s(since_unix_s),
            &reachable,
        )),
        MemberQuery::Leaders => Leaders::reply(
            handle
                .telemetry()
                .history()
                .leader_changes(&handle.members()),
        ),
        MemberQuery::Availability => {
            Availability::reply(handle.telemetry().history().availability(handle.moment()))
        }
        MemberQuery::SlowRequests => SlowRequests::reply(handle.telemetry().slow_requests()),
        MemberQuery::Instances => Instances::reply(handle.telemetry().instances().report()),
        MemberQuery::Traffic(query) => Traffic::reply(query.serve(handle)),
        MemberQuery::MemberPast(query) => MemberPast::reply(query.serve(handle)),
        MemberQuery::Disk => {
            // Accesses the file system, which blocks on a stalled disk.
            let handle = handle.clone();
            let forecast = process.health.local().unwrap_or_default().forecast;
            let measuring = tokio::task::spawn_blocking(move || disk::report(&handle, forecast));
            let report = tokio::time::timeout(QUERY_TIMEOUT, measuring)
                .await
                .map_err(|_| "the disk does not respond")?
                .map_err(|error| error.to_string())?;
            Disk::reply(report.map_err(|error| format!("failed to measure the disk: {error}"))?)
        }
        MemberQuery::PrefixUsage(PrefixUsage { prefix64 }) => {
            let prefix = base64::decode(&prefix64).ok_or("the prefix is not base64")?;
            let usage = inspector.run(move |inspector| inspector.prefix_usage(&prefix));
            PrefixUsage::reply(usage.await.map_err(|error| error.to_string())?)
        }
        MemberQuery::Watches => Watches::reply(watches::report(handle)),
        MemberQuery::WatchDeliveries => WatchDeliveries::reply(deliveries::report(handle).await),
        MemberQuery::CancelWatch(CancelWatch { id }) => {
            CancelWatch::reply(watches::cancel(handle, &id))
        }
        MemberQuery::Leases(query) => Leases::reply(query.serve(handle).await),
        MemberQuery::LeaseRenewals(LeaseRenewals { ids }) => {
            LeaseRenewals::reply(inspector.lease_renewals(&ids))
        }
        MemberQuery::Process => Process::reply(MemberProcess {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            uptime_s: handle.status().uptime_s,
            console_url: process.console_url.clone(),
        }),
        MemberQuery::Settings => Settings::reply(process.settings.borrow().to_vec()),
        MemberQuery::Config => Config::reply(handle.settings().member_config()),
        MemberQuery::CheckConfig(CheckConfig { update }) => {
            let update = PreparedUpdate::decode(&update).ok_or("invalid settings update")?;
            let checked = handle.settings().check(&update).await;
            CheckConfig::reply(checked.err().map(|error| error.to_string()))
        }
        MemberQuery::Backups => Backups::reply(Vec::from_iter(process.backups.borrow().clone())),
        MemberQuery::Backup(request) => {
            let response = request.serve(handle, &process.backup_service).await;
            response.map_err(|error| error.to_string())?
        }
        MemberQuery::Health => {
            let mut report = process.health.local().ok_or("the member is starting")?;
            report.is_starting = !handle.is_ready();
            Health::reply(report)
        }
        MemberQuery::Outage => Outage::reply(process.notifications.outage_report()),
        MemberQuery::Recovery => Recovery::reply(RecoveryReport::new(handle, process)),
        MemberQuery::Log(Log { request }) => Log::reply((process.read_log)(&request)),
        MemberQuery::Upgrade => Upgrade::reply(process.executable.report(handle).await),
        MemberQuery::Access => Access::reply(AccessReport::new(handle, process)),
        MemberQuery::ClientListener => ClientListener::reply(process.host.client_tls),
        MemberQuery::Restart => {
            process.executable.request_restart(handle).await?;
            Restart::reply(())
        }
        MemberQuery::RestartSameBinary => {
            process.executable.request_same_binary(handle).await?;
            RestartSameBinary::reply(())
        }
        MemberQuery::TransferLeadership(TransferLeadership { to, by }) => {
            let moved = handle
                .cluster()
                .transfer_leadership(MemberId(to), &by)
                .await;
            TransferLeadership::reply(moved.map_err(Error::code))
        }
    };
    Ok(response)
}

impl History {
    fn serve(self, handle: &MemberHandle) -> <Self as Query>::Response {
        let end = Timestamp::from_unsigned_s(self.end_unix_s);
        let (step_s, mut points) = handle.telemetry().history().points(end, self.span_s);
        points.retain(|point| point.unix_s >= self.since_unix_s);
        (step_s, points)
    }
}

impl Traffic {
    fn serve(self, handle: &MemberHandle) -> TrafficReport {
        let subsec = Duration::from_millis(self.age_subsec_ms.unwrap_or(0).into());
        let age = Duration::from_secs(self.age_s.unwrap_or(0)).saturating_add(subsec);
        let traffic = handle.telemetry().traffic();
        traffic.report(Duration::from_secs(self.span_s), age)
    }
}

impl MemberPast {
    fn serve(self, handle: &MemberHandle) -> StoredPoints {
        let peer = Some(MemberId(self.id)).filter(|id| *id != handle.identity().member_id);
        let history = handle.telemetry().history();
        history.export_points(peer, self.since_unix_s)
    }
}

impl Leases {
    async fn serve(self, handle: &MemberHandle) -> <Self as Query>::Response {
        let revision = handle.auth().store().revision();
        let by = self.user.map_or_else(AuthInfo::internal, |user| {
            AuthInfo::native_user(user, revision)
        });
        let report = Inspector::new(handle).lease_report(&by, self.ids).await;
        report.map_err(Error::code)
    }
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
    pub async fn query_all<Q>(&self, query: Q) -> Vec<MemberReport<Q::Response>>
    where
        Q: Query<Wire: Into<MemberQuery>>,
    {
        self.query_each(|_| Some(query.clone())).await
    }

    /// Sends each member its own query, concurrently. Skips members for which `query` returns `None`.
    pub async fn query_each<Q>(
        &self,
        query: impl Fn(MemberId) -> Option<Q>,
    ) -> Vec<MemberReport<Q::Response>>
    where
        Q: Query<Wire: Into<MemberQuery>>,
    {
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
    pub async fn query_one<Q>(&self, member: MemberId, query: Q) -> Result<Q::Response, String>
    where
        Q: Query<Wire: Into<MemberQuery>>,
    {
        let query = query.into_wire().into();
        let response = if member == self.handle.identity().member_id {
            serve_locally(&self.handle, &self.process, query).await
        } else {
            Self::query_peer(&self.handle, member, &query).await
        };
        response.and_then(decode)
    }

    /// Reads from another member's spool, as a [`kvorum_backup::ReadPeerSpool`].
    #[must_use]
    pub fn read_peer_spool(
        handle: MemberHandle,
        member: MemberId,
        revision: i64,
        offset: u64,
    ) -> BoxFuture<'static, Result<Option<SpoolPart>, String>> {
        Box::pin(async move {
            let query = backups::Spooled { revision, offset }.into_wire().into();
            let response = Self::query_peer(&handle, member, &query).await?;
            let Some(backups::SpooledPart { revisions, part }) = decode(response)? else {
                return Ok(None);
            };

            Ok(Some(SpoolPart {
                revisions,
                content: base64::decode(&part.base64).ok_or("the response is not base64")?,
                file_bytes: part.file_bytes,
            }))
        })
    }

    async fn query_peer(
        handle: &MemberHandle,
        member: MemberId,
        query: &MemberQuery,
    ) -> QueryResult {
        let peers = handle.peers();
        if let Some(peer) = peers.iter().find(|peer| peer.id == member)
            && !peer.is_connected
        {
            return Err("the member is unreachable".to_owned());
        }

        let timeout = match query {
            MemberQuery::Leaders => LEADERS_TIMEOUT,
            MemberQuery::Availability => AVAILABILITY_TIMEOUT,
            MemberQuery::Backup(request) => request.timeout() + QUERY_TIMEOUT,
            MemberQuery::CheckConfig(_) => CHECK_SETTINGS_TIMEOUT,
            MemberQuery::Upgrade | MemberQuery::Restart | MemberQuery::RestartSameBinary => {
                PROBE_TIMEOUT + QUERY_TIMEOUT
            }
            _ => QUERY_TIMEOUT,
        };
        let query = serde_json::to_vec(query).map_err(|error| error.to_string())?;
        let response = handle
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

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn sent(query: impl Query<Wire: Into<MemberQuery>>) -> Value {
        json!(query.into_wire().into())
    }

    #[test]
    fn queries_have_the_format_of_0_6_0() {
        let request = LogRequest::default();
        let traffic = Traffic {
            span_s: 60,
            age_s: None,
            age_subsec_ms: None,
        };
        let read = backups::Read {
            file: "a".to_owned(),
            offset: 1,
        };

        for (sent, expected) in [
            (sent(RestartSameBinary), json!("restart_same_binary")),
            (
                sent(traffic),
                json!({"traffic": {"span_s": 60, "age_s": null}}),
            ),
            (
                sent(Log {
                    request: request.clone(),
                }),
                json!({"log": request}),
            ),
            (sent(backups::State), json!({"backup": "state"})),
            (
                sent(read),
                json!({"backup": {"read": {"file": "a", "offset": 1}}}),
            ),
        ] {
            assert_eq!(sent, expected);
            let received: MemberQuery = serde_json::from_value(expected).expect("a known query");
            assert_eq!(json!(received), sent);
        }
    }
}
