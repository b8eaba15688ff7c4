//! Lockout of a stolen host.
//!
//! The thief has every key of the cluster, and may have used them already. So one rule decides who keeps access: **only
//! what an administrator has confirmed**, by a fingerprint of its exact content. The state machine withdraws all else in
//! the entry that replaces the keys, which leaves the thief no time to add more. It does so again once the members reject
//! forged certificates. `ca::lockout` has the steps and the CA's part; this module has users, roles and settings.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use kvorum_proto::AuditOperation;
use kvorum_proto::authpb::{Role, User};
use kvorum_proto::kvorumpb::{
    AuditEvent, ClusterSetting, ConsoleOp, LockoutStage, SessionKey, SettingsUpdate,
    cluster_setting::Value, console_op::Op,
};
use prost::Message as _;

use crate::auth::{AuthApplyResult, AuthStore};
use crate::backend::MetadataWrite;
use crate::ca::CaState;
use crate::console::ConsoleStore;
use crate::fingerprint::fingerprint;

/// Returns the fingerprint of a user's name, password and roles.
#[must_use]
pub fn user_fingerprint(user: &User) -> Bytes {
    fingerprint("user", &[&user.encode_to_vec()])
}

/// Returns the fingerprint of a role's name and permissions.
#[must_use]
pub fn role_fingerprint(role: &Role) -> Bytes {
    fingerprint("role", &[&role.encode_to_vec()])
}

/// Returns the fingerprint of a setting's name and value.
#[must_use]
pub fn setting_fingerprint(setting: &ClusterSetting) -> Bytes {
    let value = match &setting.value {
        Some(Value::Text(text)) => text.as_bytes(),
        Some(Value::Sealed(sealed)) => sealed,
        None => &[],
    };
    fingerprint("setting", &[setting.name.as_bytes(), value])
}

fn password_fingerprint(user: &User) -> Option<Bytes> {
    (!user.password.is_empty()).then(|| fingerprint("password", &[&user.name, &user.password]))
}

/// Secrets that were on the stolen host, and that only a person can change.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExposedSecrets {
    /// Users whose password hash the thief has.
    pub users: Vec<String>,
    /// Settings whose credentials the thief has.
    pub settings: Vec<String>,
}

/// Returns the secrets that have not changed since the last lockout.
#[must_use]
pub fn exposed_secrets(ca: &CaState, auth: &AuthStore, console: &ConsoleStore) -> ExposedSecrets {
    let exposed: BTreeSet<_> = ca
        .lockout()
        .iter()
        .flat_map(|lockout| &lockout.exposed)
        .collect();
    let users = auth
        .users()
        .filter(|user| password_fingerprint(user).is_some_and(|hash| exposed.contains(&hash)));
    let settings = console
        .settings()
        .values()
        .filter(|setting| exposed.contains(&setting_fingerprint(setting)));

    ExposedSecrets {
        users: users.map(|user| name(&user.name)).collect(),
        settings: settings.map(|setting| setting.name.clone()).collect(),
    }
}

fn name(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// Withdraws the users, roles and settings that were not confirmed, and ends all sessions, tokens and login links.
/// Call it only after `ca` has accepted a `LockoutAdvance`.
pub(crate) fn withdraw_unconfirmed(
    ca: &mut CaState,
    auth: &mut Arc<AuthStore>,
    console: &mut ConsoleStore,
    (session_key, now_unix_s): (&Bytes, i64),
    writes: &mut Vec<MetadataWrite>,
) -> AuthApplyResult {
    let lockout = ca
        .lockout()
        .cloned()
        .expect("a successful `LockoutAdvance` has just stored the lockout");
    let confirmed: BTreeSet<_> = lockout.confirmed.iter().collect();
    let users: Vec<_> = auth
        .users()
        .filter(|user| !confirmed.contains(&user_fingerprint(user)))
        .map(|user| name(&user.name))
        .collect();
    let roles: Vec<_> = auth
        .roles()
        .filter(|role| !confirmed.contains(&role_fingerprint(role)))
        .map(|role| name(&role.name))
        .collect();
    let settings: Vec<_> = console
        .settings()
        .values()
        .filter(|setting| !confirmed.contains(&setting_fingerprint(setting)))
        .map(|setting| setting.name.clone())
        .collect();

    let result = AuthStore::withdraw(auth, &users, &roles, writes);
    console.remove_links(auth, writes);

    let by = &lockout.started_by;
    let unset = |name: &String| ClusterSetting {
        name: name.clone(),
        ..ClusterSetting::default()
    };
    let mut changes = vec![
        Op::Settings(SettingsUpdate {
            settings: settings.iter().map(unset).collect(),
            by: by.clone(),
            ..SettingsUpdate::default()
        }),
        Op::SessionKey(SessionKey {
            key: session_key.clone(),
            replace: true,
            by: by.clone(),
        }),
    ];
    changes.extend((lockout.stage() == LockoutStage::Finished).then(|| {
        Op::Audit(AuditEvent {
            actor: by.clone(),
            operation: AuditOperation::LockoutFinished.into(),
            result: "ok".into(),
            detail: lockout.member_name.clone(),
            ..AuditEvent::default()
        })
    }));
    for op in changes {
        let change = ConsoleOp {
            now_unix_ms: now_unix_s.saturating_mul(1000),
            op: Some(op),
        };
        let applied = console.apply(&change, auth, writes);
        assert!(
            applied.is_ok(),
            "the session key was validated: {applied:?}"
        );
    }

    let ids = [("user", users), ("role", roles), ("setting", settings)]
        .into_iter()
        .flat_map(|(kind, names)| names.into_iter().map(move |name| format!("{kind}/{name}")));
    let secrets = console
        .settings()
        .values()
        .filter(|setting| matches!(setting.value, Some(Value::Sealed(_))));
    let exposed = auth
        .users()
        .filter_map(password_fingerprint)
        .chain(secrets.map(setting_fingerprint));
    ca.record_lockout_result(ids.collect(), exposed.collect(), writes);
    result
}

#[cfg(test)]
mod tests;
