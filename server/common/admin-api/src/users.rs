//! Users, roles and access decisions.

use serde::{Deserialize, Serialize};

use crate::{ByteString, Secret};

/// Response of `ListUsers`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct UsersResponse {
    /// True if authentication is enabled for the etcd API. The console's login does not depend on it.
    pub auth_enabled: bool,
    /// True if roles limit all clients of this member: authentication is enabled, or each client needs a certificate of
    /// the cluster CA.
    pub is_enforced: bool,
    /// Users, sorted by name.
    pub users: Vec<UserSummary>,
    /// Roles, sorted by name.
    pub roles: Vec<RoleSummary>,
}

/// User of the store.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct UserSummary {
    /// User name.
    pub name: String,
    /// False for a user that signs in with a client certificate only.
    pub has_password: bool,
    /// Names of its roles, sorted. The root role permits everything.
    pub roles: Vec<String>,
}

/// Role with its permissions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct RoleSummary {
    /// Name of the role.
    pub name: String,
    /// Permissions, sorted by key.
    pub permissions: Vec<KeyPermission>,
}

/// Permission for a range of keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct KeyPermission {
    /// Keys that the permission covers.
    pub keys: KeyRange,
    /// Type of access.
    pub access: GrantedAccess,
}

/// Range of keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct KeyRange {
    /// The key, or the first one of the range.
    pub key: ByteString,
    /// End of the range, exclusive; `None` for a single key. One zero byte stands for all keys from `key` on.
    pub range_end: Option<ByteString>,
}

/// Access that a permission grants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum GrantedAccess {
    /// Reading and watching.
    Read,
    /// Writing and deleting.
    Write,
    /// Both.
    ReadWrite,
}

/// Request body of `ChangeUsers`: one change of users, roles or authentication, with etcd's rules.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum UserChange {
    /// Adds a user without roles.
    AddUser {
        /// User name.
        name: String,
        /// Password; `None` for a user that signs in with a client certificate only.
        password: Option<Secret>,
    },
    /// Deletes a user.
    DeleteUser {
        /// User name.
        name: String,
    },
    /// Sets a new password.
    SetPassword {
        /// User name.
        name: String,
        /// New password.
        password: Secret,
    },
    /// Grants a role to a user.
    GrantRole {
        /// User name.
        user: String,
        /// Name of the role.
        role: String,
    },
    /// Revokes a role from a user.
    RevokeRole {
        /// User name.
        user: String,
        /// Name of the role.
        role: String,
    },
    /// Adds a role without permissions.
    AddRole {
        /// Name of the role.
        name: String,
    },
    /// Deletes a role, and revokes it from all users.
    DeleteRole {
        /// Name of the role.
        name: String,
    },
    /// Grants a permission to a role. It replaces one for exactly the same keys.
    GrantPermission {
        /// Name of the role.
        role: String,
        /// The permission.
        permission: KeyPermission,
    },
    /// Revokes a permission from a role.
    RevokePermission {
        /// Name of the role.
        role: String,
        /// Keys of the permission, exactly as granted.
        keys: KeyRange,
    },
    /// Enables or disables authentication.
    SetAuthentication {
        /// True to enable.
        enabled: bool,
    },
}

/// Response of `ExplainAccess`: whether a user may read and write a key, or all keys with a prefix.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct AccessResponse {
    /// User name.
    pub user: String,
    /// The keys.
    pub keys: KeyRange,
    /// Decision for reads.
    pub read: AccessDecision,
    /// Decision for writes.
    pub write: AccessDecision,
    /// True if the decision is enforced for all clients of the etcd API.
    pub is_enforced: bool,
}

/// Access decision, with the permissions it is based on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum AccessDecision {
    /// Allowed by the root role, which permits everything.
    Root,
    /// Allowed by these permissions: one that covers all the keys, or a minimal set that covers them together.
    Allowed(Vec<RolePermission>),
    /// Denied. These are the user's closest permissions: they cover only some of the keys, or the other access type.
    Denied(Vec<RolePermission>),
}

/// Permission and the role that grants it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct RolePermission {
    /// Name of the role.
    pub role: String,
    /// Its permission.
    pub permission: KeyPermission,
}
