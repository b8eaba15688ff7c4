//! Keeps the charts and the leader changes whole while members come and go.
//!
//! Connected members send each other every new point. After each new connection, this duty fetches the rest from that peer:
//! its earlier points, its copies of members that are gone, its copy of this member's points, and its leader changes.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use kvorum_admin_api::health::CheckSeverity;
use kvorum_core::MemberId;
use kvorum_core::feature_level::FeatureLevel;
use kvorum_member::MemberHandle;
use kvorum_member::duty::{self, Backoff, Duty, Failure, Needs};
use kvorum_telemetry::Condition;
use kvorum_types::Timestamp;

use crate::context::Admin;
use crate::queries::{Leaders, MemberPast};

/// Longest delay after repeated failures, as on a link that is too slow for the points.
const RETRY_DELAY_MAX: Duration = Duration::from_hours(1);
/// Length of the longest interval of a copy. The one in which a connection was lost is fetched again whole.
const OVERLAP: Duration = Duration::from_secs(600);

/// What has been fetched from one peer.
#[derive(Debug)]
struct Progress {
    /// Start of the connection during which that succeeded.
    connection: Option<Instant>,
    /// The copy is complete until this time.
    complete_until: Option<Timestamp>,
    backoff: Backoff,
}

impl Default for Progress {
    fn default() -> Self {
        Self {
            connection: None,
            complete_until: None,
            backoff: Backoff::new(HistoryExchange::INTERVAL, RETRY_DELAY_MAX),
        }
    }
}

/// Fetches from each peer what this member has missed.
pub struct HistoryExchange {
    admin: Admin,
    progress: BTreeMap<MemberId, Progress>,
}

impl HistoryExchange {
    /// Creates the duty.
    #[must_use]
    pub const fn new(admin: Admin) -> Self {
        Self {
            admin,
            progress: BTreeMap::new(),
        }
    }
}

impl Duty for HistoryExchange {
    const NAME: &'static str = "copy the metrics history of the other members";
    const INTERVAL: Duration = Duration::from_secs(2);
    const NEEDS: Needs = Needs::Ready;
    const PAUSES_FIRST: bool = true;
    /// Only the charts lack something.
    const FAILS_AS: Condition = duty::failing(CheckSeverity::Advice);

    async fn step(&mut self, member: &MemberHandle) -> Result<(), Failure> {
        if member.feature_level().level < FeatureLevel::V0_6 {
            return Ok(());
        }
        member.telemetry().history().save_copies();

        let peers = member.peers();
        self.progress
            .retain(|id, _| peers.iter().any(|peer| peer.id == *id));

        let mut results = Vec::new();
        for peer in &peers {
            if peer.is_connected {
                let progress = self.progress.entry(peer.id).or_default();
                results.push(catch_up(&self.admin, peer.id, peer.since, progress).await);
            }
        }
        Failure::combine(results, "; ")
    }
}

async fn catch_up(
    admin: &Admin,
    peer: MemberId,
    connection: Instant,
    progress: &mut Progress,
) -> Result<(), Failure> {
    let now = Timestamp::now();
    let since_unix_s = progress
        .complete_until
        .map_or(0, |time| (time - OVERLAP).unsigned_s());

    if progress.connection != Some(connection) {
        // A peer that is starting, stopping or busy does not respond in time.
        let fetching = async {
            let fetched = fetch(admin, peer, since_unix_s).await;
            fetched.map_err(|error| Failure::Transient(format!("member {peer}: {error}")))
        };
        progress.backoff.attempt(fetching).await?;
    }

    progress.connection = Some(connection);
    progress.complete_until = Some(now);
    Ok(())
}

async fn fetch(admin: &Admin, peer: MemberId, since_unix_s: u64) -> Result<(), String> {
    let member = &admin.member;
    let history = member.telemetry().history();
    let query = |id: u64| {
        admin
            .queries
            .query_one(peer, MemberPast { id, since_unix_s })
    };

    let points = query(peer.0).await?;
    history.import_points(Some(peer), &points);

    let peers = member.peers();
    let is_connected = |id: u64| {
        peers
            .iter()
            .any(|peer| peer.id.0 == id && peer.is_connected)
    };
    for id in points.copies.into_iter().filter(|id| !is_connected(*id)) {
        let other = Some(MemberId(id)).filter(|id| *id != member.identity().member_id);
        history.import_points(other, &query(id).await?);
    }

    history.adopt_leader_changes(admin.queries.query_one(peer, Leaders).await?);
    Ok(())
}
