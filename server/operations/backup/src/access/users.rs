//! Takes from users and roles what a later state has ended.

use bytes::Bytes;
use kvorum_core::auth::{AuthStore, DISABLED_PASSWORD, ROOT_ROLE, ROOT_USER, withhold_password};
use kvorum_proto::authpb::{Role, User};

use super::rights::{self, has_root_role};

/// Start of the name of a role with the rights that a user has in both states, but through different roles.
const KEPT_ROLE_PREFIX: &str = "restored/";

pub(super) fn name_of(name: &[u8]) -> String {
    String::from_utf8_lossy(name).into_owned()
}

/// Returns `current` without the access that `base` has and `later` lacks, and without the passwords that `later` has changed.
///
/// `base` is the state to which the cluster went back, and `current` is what it has become since. During a restore they are
/// the same, so each user gets the rights that it has in both `current` and `later`.
pub(super) fn withhold(
    current: &AuthStore,
    base: &AuthStore,
    later: &AuthStore,
    has_cluster_ca: bool,
) -> AuthStore {
    let was_enabled_later = later.is_enabled() && !base.is_enabled();
    let is_enabled = current.is_enabled() || was_enabled_later;

    // Without authentication and certificates, every client has all rights, so the later ones are in both states.
    if was_enabled_later && !current.is_enabled() && !has_cluster_ca {
        let mut next = later.clone();
        next.import_state(true, current.revision());
        for new in later.users().filter(|user| has_root_role(user)) {
            let old = base.user(&name_of(&new.name));
            if old.is_some_and(|old| old.password != new.password) {
                let mut kept = new.clone();
                take_password(&mut kept, new);
                next.import_user(kept);
            }
        }
        next.finish_restore();
        return next;
    }

    let mut next = AuthStore::default();
    next.import_state(is_enabled, current.revision());
    for role in current.roles() {
        if let Some(role) = remaining_role(role, base, later) {
            next.import_role(role);
        }
    }

    for user in current.users() {
        let name = name_of(&user.name);
        let mut kept = user.clone();
        kept.roles
            .retain(|role| role == ROOT_ROLE || next.role(role).is_some());

        match (base.user(&name), later.user(&name)) {
            (None, _) => {}
            (Some(_), None) => continue,
            (Some(old), Some(new)) => {
                kept.roles
                    .retain(|role| new.roles.contains(role) || !old.roles.contains(role));
                if user.password == old.password && new.password != old.password {
                    take_password(&mut kept, new);
                }

                let wanted = rights::remaining(
                    &rights::of_user(current, user),
                    &rights::of_user(base, old),
                    &rights::of_user(later, new),
                );
                let role = Role {
                    name: unused_role_name(&name, [current, later, &next]).into(),
                    key_permission: rights::difference(&wanted, &rights::of_user(&next, &kept)),
                };
                if !role.key_permission.is_empty() {
                    grant(&mut kept, &name_of(&role.name));
                    next.import_role(role);
                }
            }
        }
        next.import_user(kept);
    }

    if is_enabled {
        ensure_root(&mut next);
    }
    next.finish_restore();
    next
}

/// Withholds the passwords of `later` that `base` lacks, so that [`withhold`] grants none even if authentication was disabled.
pub(super) fn withhold_new_passwords(later: &mut AuthStore, base: &AuthStore) {
    for user in later.clone().users() {
        let password = match base.user(&name_of(&user.name)) {
            // A user without a password has none to end.
            Some(old) if old.password.is_empty() => Bytes::new(),
            Some(old) if old.password == user.password => continue,
            _ => withhold_password(&user.password),
        };
        later.import_user(User {
            password,
            ..user.clone()
        });
    }
    later.finish_restore();
}

/// Returns `None` if the role was deleted.
fn remaining_role(role: &Role, base: &AuthStore, later: &AuthStore) -> Option<Role> {
    let name = name_of(&role.name);
    let Some(old) = base.role(&name).filter(|_| name != ROOT_ROLE) else {
        return Some(role.clone());
    };

    let new = later.role(&name)?;
    Some(Role {
        name: role.name.clone(),
        key_permission: rights::remaining(
            &role.key_permission,
            &old.key_permission,
            &new.key_permission,
        ),
    })
}

/// The earlier password may have leaked, and a thief may have set the later one. So neither works, and an administrator can accept
/// the later.
fn take_password(user: &mut User, later: &User) {
    user.options = later.options;
    user.password = withhold_password(&later.password);
}

fn unused_role_name(user: &str, stores: [&AuthStore; 3]) -> String {
    let mut name = format!("{KEPT_ROLE_PREFIX}{user}");
    while stores.iter().any(|store| store.role(&name).is_some()) {
        name.push('+');
    }
    name
}

fn grant(user: &mut User, role: &str) {
    user.roles.push(role.to_owned());
    user.roles.sort();
}

/// Authentication needs the user `root` with the root role. If the chosen state lacks them, no password opens that account.
fn ensure_root(store: &mut AuthStore) {
    if store.user(ROOT_USER).is_some_and(has_root_role) {
        return;
    }

    let mut root = User {
        name: ROOT_USER.into(),
        password: DISABLED_PASSWORD,
        ..User::default()
    };
    grant(&mut root, ROOT_ROLE);
    store.import_user(root);
}
