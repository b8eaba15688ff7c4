//! Which users share the store, and which keys count as theirs.

use super::store::{AuthStore, UserPermissions, name_to_string};
use crate::mvcc::interval::Interval;
use crate::mvcc::interval_set::IntervalSet;

/// User without the root role who may write some keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Writer {
    /// Name of the user.
    pub name: String,
    keys: IntervalSet,
}

impl Writer {
    /// Returns the disjoint ranges that the user may write: the first key of each, and the key after it if it has an end.
    pub fn ranges(&self) -> impl Iterator<Item = (&[u8], Option<&[u8]>)> {
        let intervals = self.keys.intervals().iter();
        intervals.map(|interval| (&*interval.begin, interval.end.as_deref()))
    }
}

impl AuthStore {
    /// Returns the users without the root role who may write some keys, sorted by name.
    #[must_use]
    pub fn writers(&self) -> Vec<Writer> {
        let writers = self.users().filter_map(|user| {
            let name = name_to_string(&user.name);
            let permissions = self.user_permissions(&name)?;
            let is_writer = !permissions.root && !permissions.write.is_empty();
            is_writer.then(|| Writer {
                keys: permissions.write.clone(),
                name,
            })
        });
        writers.collect()
    }

    /// Returns `true` if a user must leave space for others. That excludes root, a user who may write all keys, and a user
    /// beside whom only root may write.
    #[must_use]
    pub fn has_share(&self, user: &str) -> bool {
        let owns_store = |permissions: &UserPermissions| {
            permissions.root || permissions.write.covers(Interval::FromKey(&[0]))
        };
        let is_neighbor = |(name, permissions): (&str, &UserPermissions)| {
            name != user && !permissions.root && !permissions.write.is_empty()
        };

        !self.user_permissions(user).is_some_and(owns_store)
            && self.all_permissions().any(is_neighbor)
    }
}
