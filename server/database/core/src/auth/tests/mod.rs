//! Tests of the rules for users, roles and permissions.

mod access_decision;
mod advisories;
mod rules;

use std::sync::Arc;

use kvorum_proto::authpb::{Permission, permission::Type};
use kvorum_proto::kvorumpb::{self, auth_op::Op};

use super::{AuthApplyResult, AuthEvent, AuthInfo, AuthStore, RequiredPermission};
use crate::error::Error;

/// Auth tables that are changed the way log entries change them.
#[derive(Clone, Debug, Default)]
pub(super) struct Tables {
    pub(super) auth: Arc<AuthStore>,
    /// Persisted rows, as in a state store.
    rows: std::collections::BTreeMap<String, bytes::Bytes>,
    index: u64,
}

impl Tables {
    pub(super) fn change(&mut self, op: Op) -> Result<AuthApplyResult, Error> {
        self.index += 1;
        let mut writes = Vec::new();
        let op = kvorumpb::AuthOp { op: Some(op) };
        let changed = AuthStore::apply(&mut self.auth, &op, self.index, &mut writes);
        assert!(changed.is_ok() || writes.is_empty(), "{writes:?}");

        for write in writes {
            match write {
                crate::backend::MetadataWrite::MetaPut(key, value) => {
                    self.rows.insert(key, value);
                }
                crate::backend::MetadataWrite::MetaDelete(key) => {
                    self.rows.remove(&key).expect("deleted row exists");
                }
                lease => panic!("unexpected write: {lease:?}"),
            }
        }

        changed
    }

    pub(super) fn must_change(&mut self, op: Op) {
        self.change(op).expect("change succeeds");
    }

    /// Adds a user with a password and these roles, and creates missing roles.
    pub(super) fn with_user(mut self, name: &str, roles: &[&str]) -> Self {
        self.must_change(add(name));
        for role in roles {
            if *role != "root" && self.auth.role(role).is_none() {
                self.must_change(Op::RoleAdd((*role).into()));
            }
            self.must_change(grant_role(name, role));
        }
        self
    }

    pub(super) fn with_grant(mut self, role: &str, kind: Type, key: &[u8], end: &[u8]) -> Self {
        if self.auth.role(role).is_none() {
            self.must_change(Op::RoleAdd(role.into()));
        }
        self.must_change(grant(role, kind, key, end));
        self
    }

    /// Enables authentication, with a root user.
    pub(super) fn enabled(self) -> Self {
        let mut tables = self.with_user("root", &["root"]);
        tables.must_change(Op::Enable(kvorumpb::AuthEnable {}));
        tables
    }

    pub(super) fn caller(&self, user: &str) -> AuthInfo {
        AuthInfo::user(user, self.auth.revision())
    }

    pub(super) fn authorize(
        &self,
        user: &str,
        required: RequiredPermission<'_>,
    ) -> Result<(), Error> {
        self.auth.authorize(&self.caller(user), &[required])
    }
}

pub(super) fn add(name: &str) -> Op {
    Op::UserAdd(kvorumpb::UserAdd {
        name: name.into(),
        password_hash: bytes::Bytes::from_static(b"$2a$10$hash"),
        no_password: false,
    })
}

pub(super) fn grant_role(user: &str, role: &str) -> Op {
    Op::UserGrantRole(kvorumpb::UserRole {
        user: user.into(),
        role: role.into(),
    })
}

fn revoke_role(user: &str, role: &str) -> Op {
    Op::UserRevokeRole(kvorumpb::UserRole {
        user: user.into(),
        role: role.into(),
    })
}

pub(super) fn grant(role: &str, kind: Type, key: &[u8], end: &[u8]) -> Op {
    Op::RoleGrantPermission(kvorumpb::RoleGrant {
        role: role.into(),
        permission: Some(Permission {
            perm_type: kind as i32,
            key: key.to_vec().into(),
            range_end: end.to_vec().into(),
        }),
    })
}

fn revoke(role: &str, key: &[u8], end: &[u8]) -> Op {
    Op::RoleRevokePermission(kvorumpb::RoleInterval {
        role: role.into(),
        key: key.to_vec().into(),
        range_end: end.to_vec().into(),
    })
}

fn token(user: &str, auth_revision: u64) -> Op {
    Op::TokenIssued(kvorumpb::TokenIssued {
        user: user.into(),
        token_sha256: vec![7; 32].into(),
        auth_revision,
    })
}

fn tokens_revoked(user: &str) -> Option<AuthEvent> {
    Some(AuthEvent::UserTokensRevoked(user.into()))
}
