//! Connects etcd's Auth service to the control plane.

use std::fmt;

use kvorum_admin::{Admin, applications, user_changes};
use kvorum_v3rpc::{AccountFuture, AccountRules};

pub(super) struct Accounts(pub(super) Admin);

impl fmt::Debug for Accounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Accounts").finish_non_exhaustive()
    }
}

impl AccountRules for Accounts {
    fn delete_user<'a>(&'a self, name: &'a str) -> AccountFuture<'a, bool> {
        Box::pin(user_changes::delete_for_etcd_api(&self.0, name))
    }

    fn check_auth_disable(&self) -> AccountFuture<'_, ()> {
        Box::pin(applications::check_auth_disable(&self.0))
    }
}
