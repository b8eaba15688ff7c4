//! The rights of administrators' keys. **From feature level 5 on, they come from the root role of the key's user.**
//!
//! Such a key is recorded with all rights of its own, as earlier releases have it. [`convert`] then gives its user the root role,
//! and limits the key to that user's rights. It runs in the entry that records the key or raises the level, and on older
//! states before they are compared.
//!
//! Two kinds of keys keep their own rights: a member's own, and one whose name is also used for something that must not become
//! an administrator.

use std::sync::Arc;

use kvorum_proto::kvorumpb::{CertificateKind, ClientKey, TokenRole};

use crate::auth::AuthStore;
use crate::backend::MetadataWrite;
use crate::ca::{CaState, access_end, self_issuer};

/// Returns `true` if this key has all rights, whatever the roles of its user.
#[must_use]
pub fn has_own_rights(key: &ClientKey) -> bool {
    key.kind() == CertificateKind::Admin && !key.uses_role
}

fn is_accepted(ca: &CaState, key: &ClientKey, now_unix_s: i64) -> bool {
    !ca.is_key_revoked(key) && access_end(key) >= now_unix_s
}

/// Returns the accepted keys that have rights of their own, except for those of the members.
pub fn unconverted(ca: &CaState, now_unix_s: i64) -> impl Iterator<Item = &ClientKey> {
    ca.client_keys.values().filter(move |key| {
        has_own_rights(key) && self_issuer(key).is_none() && is_accepted(ca, key, now_unix_s)
    })
}

/// Returns `true` if the root role for `name` would give all rights to something other than the keys that have them now.
///
/// There is no record of the certificates of the operator's CA. So a user counts if it has roles, or if such a certificate could
/// be in use, which needs authentication to be enabled.
#[must_use]
pub fn has_conflict(name: &str, ca: &CaState, auth: &AuthStore, now_unix_s: i64) -> bool {
    if auth.is_root(name) {
        return false;
    }

    let has_account = auth.user(name).is_some_and(|user| {
        !user.password.is_empty() || !user.roles.is_empty() || auth.is_enabled()
    });
    let has_key = ca
        .client_keys
        .values()
        .any(|key| key.user == name && !has_own_rights(key) && is_accepted(ca, key, now_unix_s));
    let has_token = ca.tokens.values().any(|token| {
        token.name == name && token.role() == TokenRole::Client && token.expires_unix_s > now_unix_s
    });
    has_account || has_key || has_token
}

/// Returns the keys that [`convert`] has yet to convert. A lockout has confirmed the users as they are, so none while it runs.
#[must_use]
pub fn due(ca: &CaState, auth: &AuthStore, now_unix_s: i64) -> Vec<ClientKey> {
    let keys = unconverted(ca, now_unix_s).filter(|_| !ca.is_locking_out());
    keys.filter(|key| !has_conflict(&key.user, ca, auth, now_unix_s))
        .cloned()
        .collect()
}

/// Gives the users of the [`due`] keys the root role, and limits the keys to their users' rights. Returns the names of the users
/// that this has created.
pub fn convert(
    due: Vec<ClientKey>,
    ca: &mut CaState,
    auth: &mut Arc<AuthStore>,
    writes: &mut Vec<MetadataWrite>,
) -> Vec<String> {
    let mut added = Vec::new();
    for key in due {
        if auth.user(&key.user).is_none() {
            added.push(key.user.clone());
        }
        AuthStore::grant_root_role(auth, &key.user, writes);
        writes.push(ca.tie_to_role(key));
    }
    added
}
