//! Answer to "may this user read or write these keys?", with the permissions that decide. For administrators; requests
//! are checked by `AuthStore::authorize`, which decides alike while authentication is enabled.

use kvorum_proto::authpb::{Permission, permission::Type};

use super::interval_set::OwnedInterval;
use super::store::{AuthStore, ROOT_ROLE};
use crate::mvcc::interval::Interval;

/// Access to keys.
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

/// Permission with the role that has it.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct RolePermission<'a> {
    /// Name of the role.
    pub role: &'a str,
    /// Its permission.
    pub permission: &'a Permission,
}

/// Decision about the access of a user to an interval of keys.
#[derive(Clone, Debug, PartialEq)]
pub enum AccessDecision<'a> {
    /// Allowed by the role `root`, which permits everything.
    Root,
    /// Allowed by these permissions: one that covers all keys, or as few as cover them together.
    Allowed(Vec<RolePermission<'a>>),
    /// Denied. These permissions of the user come nearest: they cover some of the keys, or are for the other access.
    Denied(Vec<RolePermission<'a>>),
}

impl AuthStore {
    /// Decides whether the roles of a user allow the access to all keys of an interval, whether or not authentication is
    /// enabled. Returns `None` if the user does not exist.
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

        let wanted = first_key_if_empty(keys);
        let roles = user.roles.iter().filter_map(|name| {
            let role = self.role(name)?;
            Some((name.as_str(), &role.key_permission))
        });
        let permissions = roles.flat_map(|(role, permissions)| {
            let of_role = move |permission| RolePermission { role, permission };
            permissions.iter().map(of_role)
        });
        let near = permissions.filter_map(|it| {
            let granted = Interval::new(&it.permission.key, &it.permission.range_end);
            let granted = OwnedInterval::from_interval(granted)?;
            granted.overlaps(&wanted).then_some((granted, it))
        });

        let near: Vec<_> = near.collect();
        Some(match find_cover(&near, access, &wanted) {
            Some(cover) => AccessDecision::Allowed(cover),
            None => AccessDecision::Denied(near.into_iter().map(|(_, it)| it).collect()),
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

/// Returns the fewest permissions that cover all wanted keys together, or `None` if some keys are not covered.
fn find_cover<'a>(
    near: &[(OwnedInterval, RolePermission<'a>)],
    access: KeyAccess,
    wanted: &OwnedInterval,
) -> Option<Vec<RolePermission<'a>>> {
    let granted = near
        .iter()
        .filter(|(_, it)| access.is_granted_by(it.permission));
    let mut cover = Vec::new();

    // First key that is not covered yet.
    let mut next = &*wanted.begin;
    loop {
        let at_next = granted.clone().filter(|(keys, _)| {
            &*keys.begin <= next && keys.end.as_deref().is_none_or(|end| next < end)
        });
        let farthest = at_next.max_by(|(a, _), (b, _)| reach(a).cmp(&reach(b)));
        let (keys, permission) = farthest?;
        cover.push(*permission);

        match (keys.end.as_deref(), wanted.end.as_deref()) {
            (Some(end), None) => next = end,
            (Some(end), Some(wanted_end)) if end < wanted_end => next = end,
            _ => return Some(cover),
        }
    }
}

/// Returns what to compare ends by: no end is the greatest.
fn reach(keys: &OwnedInterval) -> (bool, Option<&[u8]>) {
    (keys.end.is_none(), keys.end.as_deref())
}
