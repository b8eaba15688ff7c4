//! Sets of rights on key ranges, as lists of permissions.

use std::collections::BTreeSet;

use bytes::Bytes;
use kvorum_core::auth::{AuthStore, ROOT_ROLE};
use kvorum_core::mvcc::interval::Interval;
use kvorum_proto::authpb::permission::Type;
use kvorum_proto::authpb::{Permission, User};

/// The smallest key. As the end of a range, it means that there is none.
const FIRST_KEY: &[u8] = &[0];

pub(super) fn has_root_role(user: &User) -> bool {
    user.roles.iter().any(|role| role == ROOT_ROLE)
}

/// Returns what all roles of a user permit.
pub(super) fn of_user(store: &AuthStore, user: &User) -> Vec<Permission> {
    if has_root_role(user) {
        return vec![permission(Type::Readwrite, FIRST_KEY, None)];
    }

    let roles = user.roles.iter().filter_map(|role| store.role(role));
    roles.flat_map(|role| role.key_permission.clone()).collect()
}

/// Returns the rights that `first` has and `second` lacks.
pub(super) fn difference(first: &[Permission], second: &[Permission]) -> Vec<Permission> {
    if first == second {
        return Vec::new();
    }

    // No right changes between two neighboring bounds, so the first key of such a range stands for all of it.
    let bounds: BTreeSet<Vec<u8>> = first.iter().chain(second).flat_map(bounds).collect();
    let mut ranges: Vec<(&[u8], Option<Type>)> = Vec::new();
    for key in &bounds {
        let remains = |right| permits(first, key, right) && !permits(second, key, right);
        let rights = match (remains(Type::Read), remains(Type::Write)) {
            (true, true) => Some(Type::Readwrite),
            (true, false) => Some(Type::Read),
            (false, true) => Some(Type::Write),
            (false, false) => None,
        };
        if ranges.last().and_then(|(_, last)| *last) != rights {
            ranges.push((key, rights));
        }
    }

    let ends = ranges.iter().skip(1).map(|(key, _)| Some(*key));
    let with_ends = ranges.iter().zip(ends.chain([None]));
    with_ends
        .filter_map(|((key, rights), end)| Some(permission((*rights)?, key, end)))
        .collect()
}

/// Returns the rights of `current`, except for those that `base` has and `later` lacks. If it loses none, the list is unchanged.
pub(super) fn remaining(
    current: &[Permission],
    base: &[Permission],
    later: &[Permission],
) -> Vec<Permission> {
    let ended = difference(base, later);
    if ended.is_empty() {
        return current.to_vec();
    }

    let remaining = difference(current, &ended);
    if difference(current, &remaining).is_empty() {
        current.to_vec()
    } else {
        remaining
    }
}

pub(super) fn permits(permissions: &[Permission], key: &[u8], right: Type) -> bool {
    permissions.iter().any(|permission| {
        [right as i32, Type::Readwrite as i32].contains(&permission.perm_type)
            && Interval::new(&permission.key, &permission.range_end).contains(key)
    })
}

/// Returns the first key of a permission, and the first one after it.
fn bounds(permission: &Permission) -> impl Iterator<Item = Vec<u8>> {
    let end = match Interval::new(&permission.key, &permission.range_end) {
        Interval::Key(key) => Some(successor(key)),
        Interval::FromKey(_) => None,
        Interval::Range(_, end) => Some(end.to_vec()),
    };
    let start = FIRST_KEY.max(&permission.key).to_vec();
    std::iter::once(start).chain(end)
}

fn successor(key: &[u8]) -> Vec<u8> {
    [key, &[0]].concat()
}

fn permission(rights: Type, key: &[u8], end: Option<&[u8]>) -> Permission {
    let range_end = match end {
        None => FIRST_KEY,
        Some(end) if end == successor(key) => &[],
        Some(end) => end,
    };
    Permission {
        perm_type: rights.into(),
        key: Bytes::copy_from_slice(key),
        range_end: Bytes::copy_from_slice(range_end),
    }
}
