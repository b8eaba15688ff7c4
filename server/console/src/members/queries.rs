//! Questions that every member answers for itself. The console asks all of them and shows the answers side by side.

use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use kvorum_console_api::{
    LogRequest, MemberAction, MemberResponse, MemberProcess, MemberReport, base64,
};
use kvorum_core::MemberId;
use kvorum_member::peer::PeerRequestError;
use kvorum_member::{AuthInfo, Error, MemberHandle, RequiredPermission};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::members::program_access::ProcessInfo;
use crate::watches::watch_report;

/// Maximum time for the answer of another member.
const TIMEOUT: Duration = Duration::from_secs(3);
/// The same for leader changes: a new one is wanted while the old leader hangs, and the others know it.
const LEADERS_TIMEOUT: Duration = Duration::from_millis(500);

/// Question to one member.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum MemberQuery {
    /// Figures of the last `span_s` seconds: seconds per point, and the points.
    History {
        /// End of the span, seconds since 1970.
        end_unix_s: u64,
        /// Length of the span, seconds.
        span_s: u64,
        /// Earlier points are left out, seconds since 1970.
        since_unix_s: u64,
    },
    /// Leader changes that the member remembers.
    Leaders,
    /// Use of the disk.
    Disk,
    /// Requests that took long.
    SlowRequests,
    /// What takes the room under a prefix.
    PrefixUsage {
        /// The prefix as URL-safe base64.
        prefix64: String,
    },
    /// Watches of its clients, a `WatchReport`.
    Watches,
    /// Cancels a watch. The answer describes it, or is `None` if it does not exist.
    CancelWatch {
        /// Id of the watch.
        id: String,
    },
    /// Leases that end first, or those with these ids, which only the leader knows: a `Result` with a `LeaseReport` or
    /// the code of an [`Error`].
    Leases {
        /// User who asks; empty for a console without login.
        user: String,
        /// Ids of leases.
        ids: Option<Vec<i64>>,
    },
    /// Last renewal of each of these leases through this member.
    LeaseRenewals {
        /// Ids of leases.
        ids: Vec<i64>,
    },
    /// Its process, a `MemberProcess`.
    Process,
    /// Its settings in force, a list of `SettingReport`.
    Settings,
    /// The backups that it saves, a `BackupReport` or none.
    Backups,
    /// Its conditions that need attention, a list of `HealthSummary`.
    Notices,
    /// The newest lines of its log, a `LogPage`.
    Log(LogRequest),
    /// Hands over the leadership, which only the leader can do. The answer is a `Result` with the code of an [`Error`].
    TransferLeadership {
        /// Id of the new leader.
        to: u64,
        /// User who asks for it.
        by: String,
    },
}

/// Member that can be asked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct QueriedMember {
    pub(crate) id: MemberId,
    pub(crate) name: String,
    pub(crate) is_self: bool,
}

/// Answer as JSON, or the reason why there is none.
pub(crate) type QueryResult = Result<serde_json::Value, String>;

/// Reason for which a member was not changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ChangeMemberError {
    /// Refused by the rules for members, or there is no leader.
    Refused(Error),
    /// The leader has not answered, for this reason. The change may have been made.
    NoAnswer(String),
}

impl From<Error> for ChangeMemberError {
    fn from(error: Error) -> Self {
        Self::Refused(error)
    }
}

/// Access to all members of the cluster.
pub(crate) trait MemberQueries: Send + Sync + 'static {
    /// Returns all members, sorted by name.
    fn members(&self) -> Vec<QueriedMember>;

    /// Asks one member.
    fn ask(&self, member: MemberId, query: MemberQuery) -> BoxFuture<'_, QueryResult>;

    /// Changes a member for the user `by`.
    fn change(
        &self,
        action: MemberAction,
        member: MemberId,
        by: AuthInfo,
    ) -> BoxFuture<'_, Result<(), ChangeMemberError>>;
}

/// Asks all members at once.
pub(crate) async fn ask_all<T: DeserializeOwned>(
    members: &dyn MemberQueries,
    query: MemberQuery,
) -> Vec<MemberReport<T>> {
    ask_each(members, |_| Some(query.clone())).await
}

/// Asks all members at once, each its own question. Leaves out those without one.
pub(crate) async fn ask_each<T: DeserializeOwned>(
    members: &dyn MemberQueries,
    query: impl Fn(MemberId) -> Option<MemberQuery>,
) -> Vec<MemberReport<T>> {
    let asked = members.members().into_iter().filter_map(|member| {
        let answer = members.ask(member.id, query(member.id)?);
        Some(async move {
            let report = answer.await.and_then(read);
            MemberReport {
                member_id: format!("{:x}", member.id.0),
                member_name: member.name,
                is_self: member.is_self,
                answer: report.map_or_else(MemberResponse::Missing, MemberResponse::Report),
            }
        })
    });
    join_all(asked).await
}

/// Asks one member.
///
/// # Errors
/// Returns the reason why there is no answer.
pub(crate) async fn ask_one<T: DeserializeOwned>(
    members: &dyn MemberQueries,
    member: MemberId,
    query: MemberQuery,
) -> Result<T, String> {
    members.ask(member, query).await.and_then(read)
}

fn read<T: DeserializeOwned>(answer: serde_json::Value) -> Result<T, String> {
    serde_json::from_value(answer)
        .map_err(|error| format!("its answer cannot be read ({error}); it may run another version"))
}

/// Answers the questions of other members' consoles until the member stops.
pub async fn serve_queries(handle: MemberHandle, program: ProcessInfo) {
    let mut queries = handle.console_queries();
    while let Some(asked) = queries.recv().await {
        let handle = handle.clone();
        let program = program.clone();
        tokio::spawn(async move {
            let answer: QueryResult = match serde_json::from_slice(&asked.query) {
                Ok(query) => answer(&handle, &program, query).await,
                Err(error) => Err(format!("this member does not know the question ({error})")),
            };
            match serde_json::to_vec(&answer) {
                Ok(body) => asked.answer(body),
                Err(error) => tracing::warn!(%error, "an answer to a console could not be encoded"),
            }
        });
    }
}

/// Answers a question for this member.
async fn answer(handle: &MemberHandle, program: &ProcessInfo, query: MemberQuery) -> QueryResult {
    match query {
        MemberQuery::History {
            end_unix_s,
            span_s,
            since_unix_s,
        } => {
            let (step_s, mut points) = handle.history(end_unix_s, span_s);
            points.retain(|point| point.unix_s >= since_unix_s);
            json((step_s, points))
        }
        MemberQuery::Leaders => json(handle.leader_changes()),
        MemberQuery::SlowRequests => json(handle.slow_requests()),
        MemberQuery::Disk => {
            let handle = handle.clone();
            // Looks at files, which takes long on a hanging disk.
            let report = tokio::task::spawn_blocking(move || handle.disk_report()).await;
            json(report.map_err(|error| error.to_string())?)
        }
        MemberQuery::PrefixUsage { prefix64 } => {
            let handle = handle.clone();
            let prefix = base64::decode(&prefix64).ok_or("the prefix is not base64")?;
            let usage = tokio::task::spawn_blocking(move || handle.prefix_usage(&prefix, b"/"));
            let usage = usage.await.map_err(|error| error.to_string())?;
            json(usage.map_err(|error| error.to_string())?)
        }
        MemberQuery::Watches => json(watch_report::report(handle)),
        MemberQuery::CancelWatch { id } => json(watch_report::cancel_here(handle, &id)),
        MemberQuery::Leases { user, ids } => {
            let by = AuthInfo::console_user(user, handle.auth().revision());
            let report = handle.lease_report(&by, ids).await;
            json(report.map_err(Error::code))
        }
        MemberQuery::LeaseRenewals { ids } => json(handle.lease_renewals(&ids)),
        MemberQuery::Process => json(MemberProcess {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            uptime_s: handle.status().uptime_s,
        }),
        MemberQuery::Settings => json(&program.settings.borrow()[..]),
        MemberQuery::Backups => json(program.backups.borrow().iter().collect::<Vec<_>>()),
        MemberQuery::Notices => json(handle.notices().list()),
        MemberQuery::Log(request) => json((program.read_log)(&request)),
        MemberQuery::TransferLeadership { to, by } => {
            let moved = handle.transfer_leadership(MemberId(to), &by).await;
            json(moved.map_err(Error::code))
        }
    }
}

fn json(answer: impl Serialize) -> QueryResult {
    serde_json::to_value(answer).map_err(|error| error.to_string())
}

/// Members of a running cluster.
pub(crate) struct ClusterQueries {
    handle: MemberHandle,
    program: ProcessInfo,
}

impl ClusterQueries {
    pub(crate) const fn new(handle: MemberHandle, program: ProcessInfo) -> Self {
        Self { handle, program }
    }

    async fn ask_peer(&self, member: MemberId, query: &MemberQuery) -> QueryResult {
        let peers = self.handle.peers();
        if let Some(peer) = peers.iter().find(|peer| peer.id == member)
            && !peer.is_connected
        {
            return Err("it does not answer".to_owned());
        }

        let timeout = match query {
            MemberQuery::Leaders => LEADERS_TIMEOUT,
            _ => TIMEOUT,
        };
        let query = serde_json::to_vec(query).map_err(|error| error.to_string())?;
        let answer = self.handle.query_console(member, query, timeout).await;
        let answer = answer.map_err(|error| match error {
            // Versions without such questions refuse them all.
            PeerRequestError::Rejected(reason) => {
                format!("it refuses the question ({reason}); it may run an older version")
            }
            PeerRequestError::Unreachable(_) | PeerRequestError::Stopping => error.to_string(),
        })?;
        serde_json::from_slice::<QueryResult>(&answer).map_err(|error| error.to_string())?
    }
}

impl ClusterQueries {
    /// Asks the leader to hand over to another member.
    async fn move_leader(&self, to: MemberId, by: String) -> Result<(), ChangeMemberError> {
        let leader = match self.handle.leader() {
            0 => return Err(Error::NoLeader.into()),
            leader => MemberId(leader),
        };
        let query = MemberQuery::TransferLeadership { to: to.0, by };
        let answer: Result<(), u32> = ask_one(self, leader, query)
            .await
            .map_err(ChangeMemberError::NoAnswer)?;
        answer.map_err(|code| Error::from_code(code).into())
    }
}

impl MemberQueries for ClusterQueries {
    fn members(&self) -> Vec<QueriedMember> {
        let own = self.handle.identity().member_id;
        let members = self.handle.members().into_iter();
        let mut members: Vec<_> = members
            .map(|member| QueriedMember {
                id: MemberId(member.id),
                name: member.name,
                is_self: member.id == own.0,
            })
            .collect();
        members.sort_by(|a, b| (&a.name, a.id).cmp(&(&b.name, b.id)));
        members
    }

    fn ask(&self, member: MemberId, query: MemberQuery) -> BoxFuture<'_, QueryResult> {
        Box::pin(async move {
            if member == self.handle.identity().member_id {
                answer(&self.handle, &self.program, query).await
            } else {
                self.ask_peer(member, &query).await
            }
        })
    }

    fn change(
        &self,
        action: MemberAction,
        member: MemberId,
        by: AuthInfo,
    ) -> BoxFuture<'_, Result<(), ChangeMemberError>> {
        Box::pin(async move {
            let by = by.at_revision(self.handle.auth().revision());
            self.handle
                .authorize(&by, &[RequiredPermission::RootRole])?;
            match action {
                MemberAction::Lead => {
                    let by = by.user_name().unwrap_or_default().to_owned();
                    return self.move_leader(member, by).await;
                }
                MemberAction::Promote => self.handle.member_promote(&by, member).await?,
                MemberAction::Remove => self.handle.member_remove(&by, member).await?,
            };

            Ok(())
        })
    }
}
