//! Users and console tables in memory, with a clock set by tests.

use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use futures_util::future::{BoxFuture, ready};
use kvorum_core::auth::{AuthInfo, AuthStore, ROOT_USER};
use kvorum_core::console::{ConsoleError, ConsoleStore, RULES};
use kvorum_member::console_changes::{ConsoleRequestError, digest};
use kvorum_member::{AuthenticateError, Error, PasswordError};
use kvorum_proto::authpb::{Permission, permission::Type};
use kvorum_proto::kvorumpb::{
    AuthOp, ConsoleOp, RoleGrant, SetupLinkCreate, UserAdd, UserRole, auth_op, console_op::Op,
};

use crate::users::store::{Password, UserStore};

/// Replicated tables without a log.
#[derive(Default)]
pub(super) struct InMemoryUsers {
    users: Mutex<Arc<AuthStore>>,
    console: Mutex<Arc<ConsoleStore>>,
    now_ms: AtomicI64,
    /// Number of changes, which would have been log entries.
    changes: AtomicU64,
    /// Text of all changes.
    told: Mutex<String>,
}

impl InMemoryUsers {
    pub(super) fn new() -> Arc<Self> {
        let users = Self::default();
        users.pass(1_700_000_000_000);
        Arc::new(users)
    }

    /// Advances the clock.
    pub(super) fn pass(&self, ms: i64) {
        self.now_ms.fetch_add(ms, Ordering::SeqCst);
    }

    pub(super) fn changes(&self) -> u64 {
        self.changes.load(Ordering::SeqCst)
    }

    /// Returns the text of all changes, to search it for secrets.
    pub(super) fn told(&self) -> String {
        self.told.lock().expect("no panic under it").clone()
    }

    /// Creates a setup link for root with this code.
    pub(super) fn link(&self, code: &str, first_run: bool) -> Result<(), ConsoleError> {
        self.run(Op::LinkCreate(SetupLinkCreate {
            code: digest(code.as_bytes()),
            lifetime_ms: 15 * 60 * 1000,
            first_run,
            user: ROOT_USER.into(),
            ..Default::default()
        }))
    }

    /// Adds a user with a role, which may read and write the keys under a prefix.
    pub(super) fn add(&self, user: &str, password: &str, (role, prefix): (&str, &str)) {
        self.change_auth(auth_op::Op::UserAdd(UserAdd {
            name: user.into(),
            password_hash: hash(password),
            no_password: password.is_empty(),
        }));

        if role != "root" {
            let mut end = prefix.as_bytes().to_vec();
            *end.last_mut().expect("a prefix") += 1;
            self.change_auth(auth_op::Op::RoleAdd(role.into()));
            self.change_auth(auth_op::Op::RoleGrantPermission(RoleGrant {
                role: role.into(),
                permission: Some(Permission {
                    perm_type: Type::Readwrite.into(),
                    key: prefix.to_owned().into(),
                    range_end: end.into(),
                }),
            }));
        }

        self.change_auth(auth_op::Op::UserGrantRole(UserRole {
            user: user.into(),
            role: role.into(),
        }));
    }

    pub(super) fn change_auth(&self, op: auth_op::Op) {
        let change = AuthOp { op: Some(op) };
        let mut users = self.users.lock().expect("no panic under it");
        AuthStore::apply(&mut users, &change, 1, &mut Vec::new()).expect("a valid change");
    }

    pub(super) fn run(&self, op: Op) -> Result<(), ConsoleError> {
        self.changes.fetch_add(1, Ordering::SeqCst);
        *self.told.lock().expect("no panic under it") += &format!("{op:?}\n");
        let change = ConsoleOp {
            now_unix_ms: self.now_ms(),
            rules: RULES,
            op: Some(op),
        };

        let mut users = self.users.lock().expect("no panic under it");
        let mut console = self.console.lock().expect("no panic under it");
        let console = Arc::make_mut(&mut console);
        console.apply(&change, &users, &mut Vec::new())?;

        let password = match &change.op {
            Some(Op::LinkUse(used)) => Some((&used.user, &used.password_hash)),
            Some(Op::Password(new)) => Some((&new.user, &new.password_hash)),
            _ => None,
        };
        if let Some((user, hash)) = password {
            AuthStore::set_password(&mut users, user, hash, &mut Vec::new());
        }

        Ok(())
    }
}

/// Hash that is fast and does not contain the password.
fn hash(password: &str) -> Bytes {
    [b"$2a$", &*digest(password.as_bytes())].concat().into()
}

impl UserStore for InMemoryUsers {
    fn users(&self) -> Arc<AuthStore> {
        self.users.lock().expect("no panic under it").clone()
    }

    fn console(&self) -> Arc<ConsoleStore> {
        self.console.lock().expect("no panic under it").clone()
    }

    fn change(&self, op: Op) -> BoxFuture<'_, Result<(), ConsoleRequestError>> {
        Box::pin(ready(self.run(op).map_err(Into::into)))
    }

    fn check_password(
        &self,
        _from: std::net::IpAddr,
        user: String,
        password: Password,
    ) -> BoxFuture<'_, Result<Bytes, AuthenticateError>> {
        let users = self.users();
        let known = users.password_hash(&user);
        let checked = match known {
            Ok(known) if *known == hash(&password) => Ok(known.clone()),
            _ => Err(Error::AuthFailed.into()),
        };
        Box::pin(ready(checked))
    }

    fn hash_password(&self, password: Password) -> BoxFuture<'_, Result<Bytes, PasswordError>> {
        Box::pin(ready(Ok(hash(&password))))
    }

    fn change_users(&self, _: AuthInfo, op: auth_op::Op) -> BoxFuture<'_, Result<(), Error>> {
        let change = AuthOp { op: Some(op) };
        let mut users = self.users.lock().expect("no panic under it");
        let changed = AuthStore::apply(&mut users, &change, 1, &mut Vec::new());
        Box::pin(ready(changed.map(drop)))
    }

    fn now_ms(&self) -> i64 {
        self.now_ms.load(Ordering::SeqCst)
    }
}
