//! The commands that take a running cluster from one state of users and roles to another.

use kvorum_core::auth::AuthStore;
use kvorum_proto::authpb::Permission;
use kvorum_proto::authpb::permission::Type;
use kvorum_proto::kvorumpb::auth_op::Op;
use kvorum_proto::kvorumpb::{
    AuthEnable, RoleGrant, RoleInterval, UserAdd, UserPassword, UserRole,
};

use super::users::name_of;

/// Returns the commands in order. Grants come first: if the sequence is interrupted, the next attempt starts from the rights
/// that exist then, and must find all that are to remain.
pub(crate) fn steps(from: &AuthStore, to: &AuthStore) -> Vec<Op> {
    let mut grants = Vec::new();
    let mut removals = Vec::new();

    for role in to.roles() {
        let name = name_of(&role.name);
        let old = from.role(&name).map(|old| &old.key_permission[..]);
        grants.extend(old.is_none().then(|| Op::RoleAdd(name.clone())));

        let (old, new) = (old.unwrap_or_default(), &role.key_permission);
        if old != new {
            let (added, removed) = permission_steps(&name, old, new);
            grants.extend(added);
            removals.extend(removed);
        }
    }

    for user in to.users() {
        let name = name_of(&user.name);
        let old = from.user(&name);
        match old {
            None => grants.push(Op::UserAdd(UserAdd {
                name: name.clone(),
                password_hash: user.password.clone(),
                no_password: user.options.is_some_and(|options| options.no_password),
            })),
            Some(old) if old.password != user.password => {
                grants.push(Op::UserChangePassword(UserPassword {
                    name: name.clone(),
                    password_hash: user.password.clone(),
                }));
            }
            Some(_) => {}
        }

        let old_roles = old.map(|old| &old.roles[..]).unwrap_or_default();
        let membership = |role: &String| UserRole {
            user: name.clone(),
            role: role.clone(),
        };
        let added = user.roles.iter().filter(|role| !old_roles.contains(role));
        let removed = old_roles.iter().filter(|role| !user.roles.contains(role));
        grants.extend(added.map(membership).map(Op::UserGrantRole));
        removals.extend(removed.map(membership).map(Op::UserRevokeRole));
    }

    let users = from.users().map(|user| name_of(&user.name));
    let roles = from.roles().map(|role| name_of(&role.name));
    let deleted_users = users.filter(|name| to.user(name).is_none());
    let deleted_roles = roles.filter(|name| to.role(name).is_none());
    removals.extend(deleted_users.map(Op::UserDelete));
    removals.extend(deleted_roles.map(Op::RoleDelete));
    if to.is_enabled() && !from.is_enabled() {
        removals.push(Op::Enable(AuthEnable {}));
    }

    grants.extend(removals);
    grants
}

/// Returns the commands that change the permissions of a role: those that only add rights, and those that can remove some.
fn permission_steps(role: &str, old: &[Permission], new: &[Permission]) -> (Vec<Op>, Vec<Op>) {
    let grant = |permission: &Permission, perm_type: i32| {
        Op::RoleGrantPermission(RoleGrant {
            role: role.to_owned(),
            permission: Some(Permission {
                perm_type,
                ..permission.clone()
            }),
        })
    };
    let revoke = |permission: &Permission| {
        Op::RoleRevokePermission(RoleInterval {
            role: role.to_owned(),
            key: permission.key.clone(),
            range_end: permission.range_end.clone(),
        })
    };

    let (mut grants, mut removals) = (Vec::new(), Vec::new());
    for permission in new {
        // A grant replaces the permission for the same range. An unknown type permits nothing.
        let replaced = old.iter().filter(|old| is_same_range(old, permission));
        let old_types: Vec<_> = replaced.map(|old| Type::try_from(old.perm_type)).collect();
        let wanted = grant(permission, permission.perm_type);

        match (&old_types[..], Type::try_from(permission.perm_type)) {
            ([old_type], new_type) if *old_type == new_type => {}
            ([Ok(Type::Readwrite)], _) => removals.push(wanted),
            ([Ok(Type::Read)], Ok(Type::Write)) | ([Ok(Type::Write)], Ok(Type::Read)) => {
                grants.push(grant(permission, Type::Readwrite.into()));
                removals.push(wanted);
            }
            ([] | [_], _) => grants.push(wanted),
            // A role from etcd can have a range twice, and a grant replaces only the first.
            _ => removals.extend([revoke(permission), wanted]),
        }
    }

    // One revocation removes all permissions for its range, and a second one fails.
    for permission in old {
        let is_kept = new.iter().any(|new| is_same_range(new, permission));
        if !is_kept && !removals.contains(&revoke(permission)) {
            removals.push(revoke(permission));
        }
    }
    (grants, removals)
}

fn is_same_range(first: &Permission, second: &Permission) -> bool {
    (&first.key, &first.range_end) == (&second.key, &second.range_end)
}
