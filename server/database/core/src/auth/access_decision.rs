//! Explains to administrators whether a user may read or write a key range, and which permissions decide that. Requests
//! are checked by `AuthStore::authorize`, which reaches the same decision while authentication is enabled.

use kvorum_proto::authpb::{Permission, permission::Type};

use super::store::{AuthStore, ROOT_ROLE};
use crate::mvcc::interval::Interval;
use crate::mvcc::interval_set::OwnedInterval;

/// Kind of access to keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyAccess {
    /// Read and watch.
    Read,
    /// Put and delete.
    Write,
}

impl KeyAccess {
    fn is_granted_by(self, permission: &Permission) -> bool {
        let kind = match self {
            Self::Read => Type::Read,
            Self::Write => Type::Write,
        };
        [kind as i32, Type::Readwrite as i32].contains(&permission.perm_type)
    }
}

/// Permission and the role that grants it.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct RolePermission<'a> {
    /// Name of the role.
    pub role: &'a str,
    /// Permission granted by the role.
    pub permission: &'a Permission,
}

/// Whether a user may access a key interval, and why.
#[derive(Clone, Debug, PartialEq)]
pub enum AccessDecision<'a> {
    /// Allowed by the role `root`, which permits everything.
    Root,
    /// Allowed by these permissions, the smallest set that covers all keys.
    Allowed(Vec<RolePermission<'a>>),
    /// Denied. Lists the user's closest permissions, which cover only some of the keys or grant the other kind of
    /// access.
    Denied(Vec<RolePermission<'a>>),
}

impl AuthStore {
    /// Decides whether the roles of a user allow the access to all keys of an interval, whether or not authentication
    /// is enabled. Returns `None` if the user does not exist.
    #[must_use]
    pub fn decide_access(
        &self,
        user: &str,
        access: KeyAccess,
        keys: Interval<'_>,
    ) -> Option<AccessDecision<'_>> {
        let user = self.user(user)?;
        if user.roles.iter().any(|role| role == ROOT_ROLE) {
            return Some(AccessDecision::Root);
        }

        let requested = first_key_if_empty(keys);
        let roles = user.roles.iter().filter_map(|name| {
            let role = self.role(name)?;
            Some((name.as_str(), &role.key_permission))
        });
        let permissions = roles.flat_map(|(role, permissions)| {
            let with_role = move |permission| RolePermission { role, permission };
            permissions.iter().map(with_role)
        });
        let overlapping = permissions.filter_map(|entry| {
            let granted = Interval::new(&entry.permission.key, &entry.permission.range_end);
            let granted = OwnedInterval::from_interval(granted)?;
            granted.overlaps(&requested).then_some((granted, entry))
        });

        let overlapping: Vec<_> = overlapping.collect();
        Some(match find_cover(&overlapping, access, &requested) {
            Some(cover) => AccessDecision::Allowed(cover),
            None => {
                AccessDecision::Denied(overlapping.into_iter().map(|(_, entry)| entry).collect())
            }
        })
    }
}

/// Returns the interval. An empty one is replaced by its first key, as in `IntervalSet::covers`.
fn first_key_if_empty(keys: Interval<'_>) -> OwnedInterval {
    OwnedInterval::from_interval(keys).unwrap_or_else(|| {
        let (Interval::Key(begin) | Interval::FromKey(begin) | Interval::Range(begin, _)) = keys;
        OwnedInterval {
            begin: begin.into(),
            end: Some([begin, &[0]].concat().into()),
        }
    })
}

/// Returns the fewest permissions that cover all requested keys together, or `None` if some keys are not covered.
fn find_cover<'a>(
    overlapping: &[(OwnedInterval, RolePermission<'a>)],
    access: KeyAccess,
    requested: &OwnedInterval,
) -> Option<Vec<RolePermission<'a>>> {
    let granted = overlapping
        .iter()
        .filter(|(_, entry)| access.is_granted_by(entry.permission));
    let mut cover = Vec::new();

    // First key that is not covered yet.
    let mut next = &*requested.begin;
    loop {
        let at_next = granted.clone().filter(|(keys, _)| {
            &*keys.begin <= next && keys.end.as_deref().is_none_or(|end| next < end)
        });
        let farthest = at_next.max_by(|(a, _), (b, _)| end_sort_key(a).cmp(&end_sort_key(b)));
        let (keys, permission) = farthest?;
        cover.push(*permission);

        match (keys.end.as_deref(), requested.end.as_deref()) {
            (Some(end), None) => next = end,
            (Some(end), Some(requested_end)) if end < requested_end => next = end,
            _ => return Some(cover),
        }
    }
}

/// Returns the sort key of an interval's end. An unbounded end sorts last.
fn end_sort_key(keys: &OwnedInterval) -> (bool, Option<&[u8]>) {
    (keys.end.is_none(), keys.end.as_deref())
}
