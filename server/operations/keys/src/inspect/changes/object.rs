//! What a change did to a Kubernetes object. The API server is the author of all, so the object has to say who asked.

use std::time::Duration;

use kvorum_admin_api::KUBERNETES_PREFIX;
use kvorum_admin_api::changes::{ObjectChange, RevisionRange};
use kvorum_admin_api::kubernetes::ObjectKey;
use kvorum_types::Timestamp;

use crate::text::{SHOWN_KEY_BYTES, truncate_utf8};
use crate::values::structured::object::{Manager, Object, is_encrypted};

/// Age from which a manager's time is not that of the change, but was copied from an earlier version, as in a rollback.
/// It allows for the difference between the API server's clock and ours.
const MANAGER_AGE_MAX: Duration = Duration::from_secs(60);
/// Number of managers that an entry names.
const MANAGERS_MAX: usize = 4;
/// Number of separate revisions from which an entry takes no more. A URL has to list them.
const RANGES_MAX: usize = 64;

/// One change of an object.
#[derive(Clone, Debug)]
pub(super) struct ObjectWrite {
    kind: String,
    name: String,
    manager: Option<String>,
    /// True if it changed the `spec`, or marked the object for deletion. That is never routine.
    pub(super) is_notable: bool,
}

impl ObjectWrite {
    /// Returns `true` if a key has the form of an object's, so that its values are worth reading.
    pub(super) fn is_possible(key: &[u8]) -> bool {
        ObjectKey::parse(KUBERNETES_PREFIX, key).is_some()
    }

    /// Describes the change between two values, unless they are no objects. Masked values are not decoded.
    pub(super) fn read(
        key: &[u8],
        [before, after]: [Option<&[u8]>; 2],
        is_masked: bool,
        unix_ms: Option<u64>,
    ) -> Option<Self> {
        let path = ObjectKey::parse(KUBERNETES_PREFIX, key)?;
        let shortened = |text: &str| {
            String::from_utf8_lossy(truncate_utf8(text.as_bytes(), SHOWN_KEY_BYTES)).into_owned()
        };
        let mut write = Self {
            kind: match path.resource {
                "secrets" => "Secret".to_owned(),
                resource => shortened(resource),
            },
            name: shortened(&path.qualified_name()),
            manager: None,
            is_notable: false,
        };
        if is_masked || after.or(before).is_some_and(is_encrypted) {
            return Some(write);
        }

        let [before, after] = [before, after].map(|value| value.and_then(Object::read));
        write
            .kind
            .clone_from(&after.as_ref().or(before.as_ref())?.kind);
        if let Some(after) = &after {
            let time = unix_ms.map(Timestamp::from_unsigned_ms);
            write.manager = acting_manager(before.as_ref(), after, time);
            write.is_notable = before.is_some_and(|before| {
                before.generation() != after.generation()
                    || before.is_terminating() != after.is_terminating()
            });
        }
        Some(write)
    }
}

/// Returns the manager whose item in `managedFields` a change at `time` has added or renewed.
fn acting_manager(
    before: Option<&Object<'_>>,
    after: &Object<'_>,
    time: Option<Timestamp>,
) -> Option<String> {
    let earlier = before.map(Object::managers).unwrap_or_default();
    let has_acted = |manager: &Manager| match manager.time {
        Some(acted) => {
            !earlier.contains(manager) && time.is_none_or(|time| acted + MANAGER_AGE_MAX >= time)
        }
        None => {
            manager.subresource == "scale"
                && before.is_some_and(|before| before.replicas() != after.replicas())
        }
    };

    let acting = after.managers().into_iter().filter(has_acted);
    Some(acting.max_by_key(|manager| manager.time)?.name)
}

/// Returns `true` if an object's entry can take another change.
pub(super) const fn has_space(entry: &ObjectChange) -> bool {
    entry.revisions.len() < RANGES_MAX
}

/// Adds a change to an object's entry, all of whose other changes are later.
pub(super) fn add_earlier(entry: &mut ObjectChange, write: &ObjectWrite, revision: i64) {
    if entry.revisions.is_empty() {
        (entry.kind, entry.name) = (write.kind.clone(), write.name.clone());
    }

    match entry.revisions.first_mut() {
        Some(range) if range.first == revision + 1 => range.first = revision,
        _ => {
            let (first, last) = (revision, revision);
            entry.revisions.insert(0, RevisionRange { first, last });
        }
    }

    if let Some(manager) = &write.manager {
        entry.managers.retain(|known| known != manager);
        entry.managers.insert(0, manager.clone());
    }
    entry.managers.truncate(MANAGERS_MAX);
}
