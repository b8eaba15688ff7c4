//! Users, roles, the CA and the settings in a restore.
//!
//! Users and roles are restored as of the restore point. The CA and the settings are always the latest known ones: a
//! certificate revoked later must not become valid again, and backups must go where they went last.

use kvorum_core::auth::AuthStore;
use kvorum_member::{SiteState, StateRows};
use kvorum_proto::authpb::Permission;

/// State that was backed up separately from the snapshot.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct LaterAccess {
    /// Last state at or before the restore point, unless the snapshot is newer.
    pub(super) at_restore_point: Option<StateRows>,
    pub(super) latest: StateRows,
}

impl LaterAccess {
    /// Overrides the snapshot's users and roles. Returns a description of each later-removed access right that the
    /// restore revives.
    pub(super) fn apply(&self, auth: &mut AuthStore) -> Vec<String> {
        if let Some(rows) = &self.at_restore_point {
            *auth = SiteState::decode(rows).auth;
        }
        removed_later(auth, &SiteState::decode(&self.latest).auth)
    }
}

/// Describes the access that `restored` grants and `latest` does not.
fn removed_later(restored: &AuthStore, latest: &AuthStore) -> Vec<String> {
    let mut revived = Vec::new();
    if latest.is_enabled() && !restored.is_enabled() {
        revived.push("authentication is disabled; it was enabled later".to_owned());
    }

    for user in restored.users() {
        let name = String::from_utf8_lossy(&user.name);
        let Some(later) = latest.user(&name) else {
            revived.push(format!("user {name:?}, who was deleted later"));
            continue;
        };

        if later.password != user.password {
            revived.push(format!(
                "the password of user {name:?}, which was changed later"
            ));
        }

        for role in user.roles.iter().filter(|role| !later.roles.contains(role)) {
            revived.push(format!(
                "role {role:?} of user {name:?}, which was revoked later"
            ));
        }
    }

    for role in restored.roles() {
        let name = String::from_utf8_lossy(&role.name);
        let Some(later) = latest.role(&name) else {
            revived.push(format!("role {name:?}, which was deleted later"));
            continue;
        };

        for permission in role
            .key_permission
            .iter()
            .filter(|permission| !later.key_permission.contains(permission))
        {
            let permission = describe(permission);
            revived.push(format!(
                "permission {permission} of role {name:?}, which was revoked or changed later"
            ));
        }
    }

    revived
}

fn describe(permission: &Permission) -> String {
    let kind = permission.perm_type().as_str_name();
    let key = permission.key.escape_ascii();
    if permission.range_end.is_empty() {
        format!("{kind} on \"{key}\"")
    } else {
        format!(
            "{kind} on [\"{key}\", \"{}\")",
            permission.range_end.escape_ascii()
        )
    }
}
