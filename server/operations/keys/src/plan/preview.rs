//! Describes a comparison, without changing anything.

use kvorum_admin_api::display::escaped;
use kvorum_admin_api::kubernetes::ObjectKey;
use kvorum_admin_api::plan::{KeyPlan, LastChange, Obstacle, PlanAction, PlannedKey};
use kvorum_admin_api::{ByteString, KUBERNETES_PREFIX};
use kvorum_member::{AdminError, Error};

use super::checks::Capacity;
use super::compare::{Compared, Comparison, Difference};
use crate::inspect::stamps;
use crate::store::KeyChange;
use crate::text::{NAMED_KEY_BYTES, SHOWN_KEY_BYTES, truncate_utf8};
use crate::values::PREVIEW_BYTES;
use crate::values::difference::key_diff;
use crate::values::structured::object::Object;
use crate::views::render;

/// Maximum number of listed keys for each action, and of those with an obstacle.
const LISTED_KEYS: u64 = 200;
const OBSTACLES_MAX: usize = 1000;
/// Maximum number of keys that are listed because they changed after the entry to roll back.
const LATER_CHANGES_MAX: usize = 1000;
/// Total length of the listed keys from which no more are listed, in bytes. The keys that a client must warn of have a
/// budget of their own, so that the others cannot crowd them out.
const LISTED_KEY_BYTES: usize = 512 * 1024;
/// Maximum number of keys that are named for each reason to leave them alone.
const OMITTED_KEYS_MAX: usize = 100;
/// Number of keys that are listed with up to `DETAILED_BYTES` of each value. Later ones have a short excerpt.
const DETAILED_KEYS: usize = 50;
const DETAILED_BYTES: usize = 8 * 1024;

/// Returns the plan, or what it has so far once `should_continue` returns `false`.
///
/// If the plan rolls back an entry, `is_later_change` selects the revisions that changed its keys again.
pub(super) async fn describe(
    comparison: &mut Comparison<'_>,
    is_later_change: impl Fn(i64) -> bool,
    should_continue: impl Fn() -> bool,
) -> Result<KeyPlan, AdminError> {
    let mut plan = KeyPlan {
        expected_revision: comparison.revision,
        limit: comparison.reader.store.txn_limit(),
        notes: comparison.source.notes(),
        ..KeyPlan::default()
    };
    let (mut obstacles, mut has_permitted) = (0, false);
    let is_later = |changed: Option<i64>| changed.is_some_and(&is_later_change);
    let mut later_changes = 0;
    let (mut ordinary_bytes, mut warning_bytes) = (0, 0);
    let mut capacity = Capacity::new(&comparison.reader, &comparison.source);

    while let Some(compared) = comparison.next().await?
        && should_continue()
    {
        let difference = match compared {
            Compared::Different(difference) => difference,
            Compared::Unchanged => {
                plan.unchanged += 1;
                continue;
            }
            Compared::Excluded => {
                plan.excluded += 1;
                continue;
            }
            Compared::Leased(key) => {
                plan.leased += 1;
                name_omitted(&mut plan.leased_keys, &key);
                continue;
            }
            Compared::Hidden(key) => {
                plan.hidden += 1;
                name_omitted(&mut plan.hidden_keys, &key);
                continue;
            }
        };

        let mut obstacle = None;
        if difference.action != PlanAction::Keep {
            capacity.check(&difference.step, &comparison.reader, &comparison.source)?;
            if plan.notes.len() < OMITTED_KEYS_MAX
                && !comparison.mask.is_masked(&difference.step.change.key)
            {
                plan.notes.extend(doomed_namespace(&difference.step.change));
            }
            if difference.is_permitted(&comparison.reader) {
                has_permitted = true;
            } else {
                obstacles += 1;
                obstacle = (obstacles <= OBSTACLES_MAX).then_some(Obstacle::PermissionDenied);
            }
            // A client can leave out only the keys that are listed. One that may write none of them is only looking.
            if has_permitted && obstacles > OBSTACLES_MAX {
                return Err(Error::PermissionDenied.into());
            }
        }

        // A client warns of later changes, but it sees only those of the listed keys.
        let changed = last_change(comparison, &difference.step.change.key);
        let needs_warning = is_later(changed) && later_changes < LATER_CHANGES_MAX;
        later_changes += usize::from(needs_warning);

        let is_warning = obstacle.is_some() || needs_warning;
        let listed_bytes: &mut usize = if is_warning {
            &mut warning_bytes
        } else {
            &mut ordinary_bytes
        };

        let is_wanted = count(&mut plan, &difference) <= LISTED_KEYS || is_warning;
        if is_wanted && *listed_bytes < LISTED_KEY_BYTES {
            *listed_bytes += difference.step.change.key.len();
            let is_detailed = plan.keys.len() < DETAILED_KEYS;
            plan.keys
                .push(list(comparison, difference, obstacle, changed, is_detailed).await?);
        } else if difference.action != PlanAction::Keep {
            plan.unlisted = plan.unlisted + difference.step.size();
        }
    }

    plan.unmatched_exclusions = comparison
        .exclusions
        .unmatched()
        .map(ByteString::new)
        .collect();

    // Later changes come first, and what is left out comes last.
    plan.keys.sort_by_key(|key| {
        let is_left_out = key.obstacle.is_some() || key.action == PlanAction::Keep;
        let changed = key.last_change.as_ref().map(|change| change.revision);
        (is_left_out, !is_later(changed))
    });
    Ok(plan)
}

/// Warns if a change writes a Kubernetes namespace that is marked for deletion.
fn doomed_namespace(change: &KeyChange) -> Option<String> {
    let name = ObjectKey::namespace_at(&change.key)?;
    let name = escaped(truncate_utf8(name.as_bytes(), SHOWN_KEY_BYTES));
    let is_doomed = Object::read(change.value.as_ref()?)?.is_terminating();

    is_doomed.then(|| {
        format!(
            "The namespace {name} was already marked for deletion, so Kubernetes would delete it again. Use `kvorum keys \
             rollback --namespace {name}` instead."
        )
    })
}

fn name_omitted(named: &mut Vec<ByteString>, key: &[u8]) {
    let named_bytes = || named.iter().map(|key| key.base64.len()).sum::<usize>();
    if named.len() < OMITTED_KEYS_MAX && named_bytes() < NAMED_KEY_BYTES {
        named.push(ByteString::new(key));
    }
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

/// Returns the revision of a key's last put or deletion before the comparison.
fn last_change(comparison: &Comparison<'_>, key: &[u8]) -> Option<i64> {
    let store = comparison.reader.store.member.store();
    store.look_up(|index| index.last_change(key, comparison.revision))
}

async fn list(
    comparison: &Comparison<'_>,
    difference: Box<Difference>,
    obstacle: Option<Obstacle>,
    changed: Option<i64>,
    is_detailed: bool,
) -> Result<PlannedKey, AdminError> {
    let key = &difference.step.change.key;
    let is_masked = comparison.mask.is_masked(key);
    let value_bytes = if is_detailed {
        DETAILED_BYTES
    } else {
        PREVIEW_BYTES
    };

    let stamps = comparison.reader.store.stamps(Vec::from_iter(changed));
    let stamp = stamps.await?.pop().flatten();
    render(move || {
        let change = &difference.step.change;
        let current = difference.current.as_ref().map(|kv| &kv.value[..]);
        let values = [current, change.value.as_deref()];

        PlannedKey {
            diff: key_diff(&change.key, values, is_masked, value_bytes),
            action: difference.action,
            obstacle,
            last_change: changed.map(|revision| LastChange {
                revision,
                unix_ms: stamps::unix_ms(stamp.as_ref()),
                author: stamps::author(stamp.as_ref()),
            }),
            size: difference.step.size(),
        }
    })
    .await
}
