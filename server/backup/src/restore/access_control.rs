//! Users, roles and certificates in a restore from continuous backups.
//!
//! Users and roles are those of the restored moment. The CA state is always the newest known one: a certificate that
//! was revoked later must not become valid again, and one that was issued later is valid anyway and must be listed.

use bytes::Bytes;
use kvorum_core::auth::AuthStore;
use kvorum_core::backend::MetadataWrite;
use kvorum_core::ca::CaState;
use kvorum_proto::authpb::Permission;

use crate::handle::MemberHandle;

/// Rows of the meta table with users, roles and the CA state.
pub type AccessRows = Vec<(String, Bytes)>;

/// Access control state that the backups have besides the snapshot.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct LaterAccess {
    /// Last state up to the restored moment, if there is one.
    pub at_moment: Option<AccessRows>,
    /// Newest state.
    pub newest: AccessRows,
}

impl MemberHandle {
    /// Returns the current users, roles and CA state, as far as a restored cluster uses them.
    #[must_use]
    pub fn access_rows(&self) -> AccessRows {
        let ca = self.shared.ca_state.borrow().clone();
        let mut writes = self.auth().to_metadata_writes();
        writes.extend(ca.for_restored_cluster().to_metadata_writes());

        let row = |write| match write {
            MetadataWrite::MetaPut(key, value) => Some((key, value)),
            _ => None,
        };
        writes.into_iter().filter_map(row).collect()
    }
}

impl LaterAccess {
    /// Updates the state from the snapshot. Returns a description of each access right that this brings back.
    pub(super) fn apply(&self, auth: &mut AuthStore, ca: &mut CaState) -> Vec<String> {
        let at_moment = self.at_moment.as_deref().map(|rows| decode(rows).0);
        if let Some(later) = at_moment.filter(|it| it.revision() >= auth.revision()) {
            *auth = later;
        }

        let (newest_auth, newest_ca) = decode(&self.newest);
        if newest_ca.is_initialized() {
            *ca = newest_ca;
        }

        if newest_auth.revision() >= auth.revision() {
            removed_later(auth, &newest_auth)
        } else {
            Vec::new()
        }
    }
}

fn decode(rows: &[(String, Bytes)]) -> (AuthStore, CaState) {
    let mut auth = AuthStore::default();
    let mut ca = CaState::default();
    for (key, value) in rows {
        if !auth.restore(key, value) {
            ca.restore(key, value);
        }
    }
    (auth, ca)
}

/// Describes what `restored` permits and `newest` does not.
fn removed_later(restored: &AuthStore, newest: &AuthStore) -> Vec<String> {
    let mut found = Vec::new();
    if newest.is_enabled() && !restored.is_enabled() {
        found.push("authentication is disabled; it was enabled later".to_owned());
    }

    for user in restored.users() {
        let name = String::from_utf8_lossy(&user.name);
        let Some(later) = newest.user(&name) else {
            found.push(format!("user {name:?}, who was deleted later"));
            continue;
        };

        if later.password != user.password {
            found.push(format!(
                "the password of user {name:?}, which was changed later"
            ));
        }

        for role in user.roles.iter().filter(|role| !later.roles.contains(role)) {
            found.push(format!(
                "role {role:?} of user {name:?}, which was revoked later"
            ));
        }
    }

    for role in restored.roles() {
        let name = String::from_utf8_lossy(&role.name);
        let Some(later) = newest.role(&name) else {
            found.push(format!("role {name:?}, which was deleted later"));
            continue;
        };

        for permission in role
            .key_permission
            .iter()
            .filter(|it| !later.key_permission.contains(it))
        {
            let permission = describe(permission);
            found.push(format!(
                "permission {permission} of role {name:?}, which was revoked or changed later"
            ));
        }
    }

    found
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
