//! Before a member is removed, makes sure that another one has the changes that the backups lack.
//!
//! A member that has joined or was rebuilt while the backup target was unavailable lacks the compacted changes, so the one that
//! leaves may have the only copy.

use std::time::{Duration, Instant};

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use kvorum_core::MemberId;
use kvorum_settings::BACKUP_TARGET;
use tracing::debug;

use crate::context::Admin;
use crate::queries::backups::Unsaved;

/// Time without progress after which the removal proceeds. A member spools its changes about six seconds after a compaction.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Prepares the removals that are requested on this member, until it stops.
pub async fn serve(admin: Admin) {
    let mut removals = admin.member.cluster().planned_removals();
    while let Some(removal) = removals.recv().await {
        let admin = admin.clone();
        tokio::spawn(async move {
            let lost = collect(&admin, removal.member).await;
            removal.proceed(lost);
        });
    }
}

/// Returns the first and last revision that no remaining member is known to have.
async fn collect(admin: &Admin, leaving: MemberId) -> Option<(i64, i64)> {
    let member = &admin.member;
    if member.settings().view().get(BACKUP_TARGET).is_none() || member.is_arbiter(leaving) {
        return None;
    }

    let (receiver, mut lacking) = find_receiver(admin, leaving).await?;
    let mut last_progress = Instant::now();
    while last_progress.elapsed() < STALL_TIMEOUT
        && !member.cluster().unreachable_members().contains(&leaving)
    {
        let query = Unsaved { should_copy: true };
        match admin.queries.query_one(receiver, query).await {
            Ok(None) => return None,
            Ok(Some(rest)) if rest.0 > lacking.0 => {
                (lacking, last_progress) = (rest, Instant::now());
            }
            result => {
                debug!(?result, "failed to collect unsaved changes; retrying");
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        }
    }
    Some(lacking)
}

/// Returns the remaining member that lacks the fewest unsaved revisions, with those. Returns `None` if one lacks nothing, or if
/// none can tell, as in a cluster of an earlier release.
async fn find_receiver(admin: &Admin, leaving: MemberId) -> Option<(MemberId, (i64, i64))> {
    let ids = admin.queries.members().into_iter().map(|member| member.id);
    let mut responses: FuturesUnordered<_> = ids
        .filter(|id| *id != leaving)
        .map(async |id| {
            let query = Unsaved { should_copy: false };
            (id, admin.queries.query_one(id, query).await)
        })
        .collect();

    let mut candidates = Vec::new();
    while let Some((id, response)) = responses.next().await {
        if let Ok(lacking) = response {
            candidates.push((id, lacking?));
        }
    }
    let count = |(_, (first, last)): &(MemberId, (i64, i64))| last - first;
    candidates.into_iter().min_by_key(count)
}
