//! Before a member is removed, makes sure that another one has the changes that the backups lack.
//!
//! A member that has joined or was rebuilt while the backup target was unavailable lacks the compacted changes, so the one that
//! leaves may have the only copy.

use std::ops::RangeInclusive;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use kvorum_core::MemberId;
use kvorum_settings::BACKUP_TARGET;
use tokio::time::{Instant, timeout_at};
use tracing::debug;

use crate::context::Admin;
use crate::queries::backups::Unsaved;

/// Time without progress after which the removal proceeds. A member spools its changes about six seconds after a compaction,
/// and a file may take longer than that on a slow link.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// Time after which it proceeds in any case, so that the response precedes the timeout of the request.
const TIME_LIMIT: Duration = Duration::from_mins(4);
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

    let candidates = ask_receivers(admin, leaving).await?;
    let count = |(_, (first, last)): &Candidate| last - first;
    let Some((receiver, mut lacking)) = candidates.into_iter().min_by_key(count) else {
        // No member can tell what it has, as in a cluster of an earlier release.
        let unsaved = admin.process.backup_service.compacted_unsaved();
        return unsaved.map(RangeInclusive::into_inner);
    };

    let limit = Instant::now() + TIME_LIMIT;
    let mut deadline = Instant::now() + STALL_TIMEOUT;
    while Instant::now() < deadline && !member.cluster().unreachable_members().contains(&leaving) {
        let query = Unsaved { should_copy: true };
        match timeout_at(deadline, admin.queries.query_one(receiver, query)).await {
            Ok(Ok(None)) => return None,
            Ok(Ok(Some(rest))) if rest.0 > lacking.0 => {
                lacking = rest;
                deadline = limit.min(Instant::now() + STALL_TIMEOUT);
            }
            result => {
                debug!(?result, "failed to collect unsaved changes; retrying");
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        }
    }
    Some(lacking)
}

/// A remaining member, with the first and last unsaved revision that it lacks.
type Candidate = (MemberId, (i64, i64));

/// Returns the remaining members that answer, or `None` if one lacks nothing. Arbiters do not count, because the member that
/// saves the backups never reads their spools.
async fn ask_receivers(admin: &Admin, leaving: MemberId) -> Option<Vec<Candidate>> {
    let ids = admin.queries.members().into_iter().map(|member| member.id);
    let mut responses: FuturesUnordered<_> = ids
        .filter(|id| *id != leaving && !admin.member.is_arbiter(*id))
        .map(async |id| {
            let query = Unsaved { should_copy: false };
            (id, admin.queries.query_one(id, query).await)
        })
        .collect();

    let mut candidates = Vec::new();
    while let Some((id, response)) = responses.next().await {
        match response {
            Ok(lacking) => candidates.push((id, lacking?)),
            Err(error) => debug!(member = %id, error, "failed to look up unsaved changes"),
        }
    }
    Some(candidates)
}
