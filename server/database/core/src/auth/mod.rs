//! Users, roles and permissions. They are replicated, so all members reach the same decision at the same log index.
//!
//! A request is reduced to the permissions it requires (`required_permissions`), and `AuthStore::authorize` checks all
//! of them, whether the request is applied, read or watched. Passwords and tokens are not handled here: the API layer
//! compares passwords with the stored hash and passes digests of tokens.

mod access_decision;
mod apply;
mod auth_info;
mod authorize;
mod disabled_password;
pub mod required_permissions;
mod reserved_roles;
mod store;
mod writers;

#[cfg(test)]
mod tests;

pub use access_decision::{AccessDecision, KeyAccess, RolePermission};
pub use apply::{AuthApplyResult, AuthEvent};
pub use auth_info::AuthInfo;
pub use disabled_password::{
    DISABLED_PASSWORD, is_usable_password, withheld_password, withhold_password,
};
pub use required_permissions::RequiredPermission;
pub use reserved_roles::{DECLARED_ROLE_PREFIX, OBSERVER_ROLE, declared_role};
pub use store::{AuthStore, ROOT_ROLE, ROOT_USER};
pub use writers::Writer;
