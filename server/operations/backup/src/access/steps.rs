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
        let grant = |permission: Permission| {
            Op::RoleGrantPermission(RoleGrant {
                role: name.clone(),
                permission: Some(permission),
            })
        };
        for permission in new.iter().filter(|new| !old.contains(new)) {
            if !has_range(old, permission) {
                grants.push(grant(permission.clone()));
                continue;
            }

            // A grant replaces the permission for the same range, so it can also remove a right.
            let both = Permission {
                perm_type: Type::Readwrite.into(),
                ..permission.clone()
            };
            removals.extend((*permission != both).then(|| grant(permission.clone())));
            grants.extend((!old.contains(&both)).then(|| grant(both)));
        }

        for permission in old.iter().filter(|old| !has_range(new, old)) {
            removals.push(Op::RoleRevokePermission(RoleInterval {
                role: name.clone(),
                key: permission.key.clone(),
                range_end: permission.range_end.clone(),
            }));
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

fn has_range(permissions: &[Permission], wanted: &Permission) -> bool {
    permissions
        .iter()
        .any(|each| (&each.key, &each.range_end) == (&wanted.key, &wanted.range_end))
}
