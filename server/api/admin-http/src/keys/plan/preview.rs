//! Describes a comparison, without changing anything.

use kvorum_admin::inspect::{Inspector, stamps};
use kvorum_admin::keys::error::StoreError;
use kvorum_admin::keys::store::{PREVIEW_BYTES, blocking};
use kvorum_admin_api::KUBERNETES_PREFIX;
use kvorum_admin_api::plan::{KeyPlan, LastChange, Obstacle, PlanAction, PlannedKey};

use super::compare::{Compared, Comparison, Difference};
use super::source::Source;
use crate::keys::json_views;

/// Maximum number of listed keys for each action, and of those with an obstacle.
const LISTED_KEYS: u64 = 200;
const OBSTACLES_MAX: usize = 1000;
/// Number of keys that are listed with values of up to `DETAILED_BYTES`. Later ones have only the start.
const DETAILED_KEYS: usize = 50;
const DETAILED_BYTES: usize = 8 * 1024;

/// Returns the plan, or what it has so far once `should_continue` returns `false`.
pub(super) async fn describe(
    comparison: &mut Comparison<'_>,
    should_continue: impl Fn() -> bool,
) -> Result<KeyPlan, StoreError> {
    let mut plan = KeyPlan {
        expected_revision: comparison.revision,
        limit: comparison.reader.console.store.txn_limit(),
        ..KeyPlan::default()
    };
    let mut obstacles = 0;

    while let Some(compared) = comparison.next().await?
        && should_continue()
    {
        let difference = match compared {
            Compared::Different(difference) => difference,
            Compared::Unchanged => {
                plan.unchanged += 1;
                continue;
            }
            Compared::Leased(_) => {
                plan.leased += 1;
                continue;
            }
        };

        let obstacle = match find_obstacle(comparison, &difference)? {
            // A client can leave out only the keys that are listed.
            Some(Obstacle::PermissionDenied) if obstacles == OBSTACLES_MAX => {
                return Err(StoreError::Forbidden);
            }
            obstacle => obstacle.filter(|_| obstacles < OBSTACLES_MAX),
        };
        obstacles += usize::from(obstacle.is_some());

        if count(&mut plan, &difference) <= LISTED_KEYS || obstacle.is_some() {
            let is_detailed = plan.keys.len() < DETAILED_KEYS;
            plan.keys
                .push(list(comparison, difference, obstacle, is_detailed).await?);
        } else if difference.action != PlanAction::Keep {
            plan.unlisted = plan.unlisted + difference.step.size();
        }
    }

    // What is left out comes last.
    plan.keys
        .sort_by_key(|key| key.obstacle.is_some() || key.action == PlanAction::Keep);
    Ok(plan)
}

/// Counts a key, and returns the number of keys with its action.
fn count(plan: &mut KeyPlan, difference: &Difference) -> u64 {
    let mut changes = difference.step.changes();
    plan.has_kubernetes |= changes.any(|change| change.key.starts_with(KUBERNETES_PREFIX));

    let count = match difference.action {
        PlanAction::Create => &mut plan.create,
        PlanAction::Overwrite => &mut plan.overwrite,
        PlanAction::Delete => &mut plan.delete,
        PlanAction::Keep => &mut plan.keep,
    };
    *count += 1;
    *count
}

fn find_obstacle(
    comparison: &Comparison<'_>,
    difference: &Difference,
) -> Result<Option<Obstacle>, StoreError> {
    let (console, auth_info) = (&comparison.reader.console, &comparison.reader.auth_info);
    if difference.action == PlanAction::Keep {
        return Ok(None);
    }

    let mut changes = difference.step.changes();
    if !changes.all(|change| console.store.may_write(auth_info.clone(), &change.key)) {
        return Ok(Some(Obstacle::PermissionDenied));
    }

    // A key that the user has named, or put into a file, is wanted however often it changes.
    let is_past = matches!(comparison.source, Source::History(_) | Source::Backup(_));
    if !is_past || !comparison.scope.is_prefix || difference.current.is_none() {
        return Ok(None);
    }
    let rate = Inspector::new(&console.member).change_rate(&difference.step.change.key)?;
    let is_constant = rate.is_some_and(|rate| rate.outpaces_preview());
    Ok(is_constant.then_some(Obstacle::ChangesConstantly))
}

async fn list(
    comparison: &Comparison<'_>,
    difference: Box<Difference>,
    obstacle: Option<Obstacle>,
    is_detailed: bool,
) -> Result<PlannedKey, StoreError> {
    let key = &difference.step.change.key;
    let is_masked = difference.masked_origin.is_some() || comparison.mask.is_masked(key);
    let value_bytes = if is_detailed {
        DETAILED_BYTES
    } else {
        PREVIEW_BYTES
    };

    let member = &comparison.reader.console.member;
    let changed = member.store().index().last_change(key, comparison.revision);
    let inspector = Inspector::new(member);

    blocking(move || {
        let stamp = inspector.stamps(changed.as_slice())?.pop().flatten();
        let change = &difference.step.change;
        let current = difference.current.as_ref().map(|kv| &kv.value[..]);
        let values = [current, change.value.as_deref()];

        Ok(PlannedKey {
            diff: json_views::diff(&change.key, values, is_masked, value_bytes),
            action: difference.action,
            obstacle,
            last_change: changed.map(|revision| LastChange {
                revision,
                unix_ms: stamps::unix_ms(stamp.as_ref()),
                author: stamps::author(stamp.as_ref()),
            }),
            size: difference.step.size(),
        })
    })
    .await
}
