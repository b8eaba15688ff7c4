//! Keeps the charts and the leader changes whole while members come and go.
//!
//! Connected members send each other every new point. After each new connection, this task fetches the rest from that peer:
//! its earlier points, its copies of members that are gone, its copy of this member's points, and its leader changes.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use kvorum_core::MemberId;
use kvorum_core::feature_level::FeatureLevel;
use kvorum_types::Timestamp;

use crate::context::Admin;
use crate::queries::{Leaders, MemberPast};

const INTERVAL: Duration = Duration::from_secs(2);
/// Longest delay after repeated failures, as on a link that is too slow for the points.
const RETRY_DELAY_MAX: Duration = Duration::from_hours(1);
/// Length of the longest interval of a copy. The one in which a connection was lost is fetched again whole.
const OVERLAP: Duration = Duration::from_secs(600);

/// What has been fetched from one peer.
#[derive(Debug, Default)]
struct Progress {
    /// Start of the connection during which that succeeded.
    connection: Option<Instant>,
    /// The copy is complete until this time.
    complete_until: Option<Timestamp>,
    /// Time of the last failure, and the delay after it.
    failure: Option<(Instant, Duration)>,
}

/// Never completes.
pub(crate) async fn run(admin: &Admin) {
    let member = &admin.member;
    let mut progress: BTreeMap<MemberId, Progress> = BTreeMap::new();

    loop {
        tokio::time::sleep(INTERVAL).await;
        if member.feature_level().level < FeatureLevel::V0_6 || !member.is_ready() {
            continue;
        }
        member.telemetry().history().save_copies();

        let peers = member.peers();
        progress.retain(|id, _| peers.iter().any(|peer| peer.id == *id));
        for peer in peers.iter().filter(|peer| peer.is_connected) {
            let progress = progress.entry(peer.id).or_default();
            catch_up(admin, peer.id, peer.since, progress).await;
        }
    }
}

async fn catch_up(admin: &Admin, peer: MemberId, connection: Instant, progress: &mut Progress) {
    if progress
        .failure
        .is_some_and(|(at, delay)| at.elapsed() < delay)
    {
        return;
    }

    let now = Timestamp::now();
    let since_unix_s = progress
        .complete_until
        .map_or(0, |time| (time - OVERLAP).unsigned_s());
    if progress.connection != Some(connection)
        && let Err(error) = fetch(admin, peer, since_unix_s).await
    {
        tracing::debug!(%peer, error, "failed to fetch the metrics history of a peer");
        let delay = progress.failure.map_or(INTERVAL, |(_, delay)| 2 * delay);
        progress.failure = Some((Instant::now(), delay.min(RETRY_DELAY_MAX)));
        return;
    }

    *progress = Progress {
        connection: Some(connection),
        complete_until: Some(now),
        failure: None,
    };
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
