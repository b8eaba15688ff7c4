//! Operations that list users and roles, and explain a user's access.

use std::sync::Arc;

use kvorum_admin_api::{
    AccessDecision, AccessResponse, ByteString, ErrorCode, GrantedAccess, KeyPermission, KeyRange,
    RolePermission, RoleSummary, UserSummary, UsersResponse,
};
use kvorum_core::auth::{self, AuthStore, KeyAccess};
use kvorum_core::mvcc::Interval;
use kvorum_keys::store::key_range::KeyInterval;
use kvorum_member::{AdminError, Error, MemberHandle, RequiredPermission};
use kvorum_proto::authpb::{Permission, permission::Type};

use crate::audit::Actor;
use crate::context::Admin;

/// Returns all users and roles.
pub fn list(admin: &Admin, actor: &Actor) -> Result<UsersResponse, AdminError> {
    let store = auth_store(&admin.member, actor)?;
    let users = store.users().map(|user| UserSummary {
        name: text(&user.name),
        has_password: !user.password.is_empty(),
        roles: user.roles.clone(),
    });

    let roles = store.roles().map(|role| RoleSummary {
        name: text(&role.name),
        permissions: role.key_permission.iter().filter_map(summary).collect(),
    });

    Ok(UsersResponse {
        auth_enabled: store.is_enabled(),
        is_enforced: admin.enforces_roles(),
        users: users.collect(),
        roles: roles.collect(),
    })
}

/// Explains whether a user may read and write a key range.
pub fn access(
    admin: &Admin,
    actor: &Actor,
    user: String,
    range: &KeyInterval,
) -> Result<AccessResponse, AdminError> {
    let store = auth_store(&admin.member, actor)?;
    let keys = Interval::new(&range.key, &range.range_end);
    let decide = |access| {
        let decision = store.decide_access(&user, access, keys);
        decision
            .map(view)
            .ok_or_else(|| api_error(Error::UserNotFound))
    };
    let read = decide(KeyAccess::Read)?;
    let write = decide(KeyAccess::Write)?;

    Ok(AccessResponse {
        keys: key_range(&range.key, &range.range_end),
        read,
        write,
        is_enforced: admin.enforces_roles(),
        user,
    })
}

/// Returns the users and roles after checking that the caller has the root role.
pub(crate) fn auth_store(
    member: &MemberHandle,
    actor: &Actor,
) -> Result<Arc<AuthStore>, AdminError> {
    let store = member.auth().store();
    let needed = [RequiredPermission::RootRole];
    store
        .authorize(&actor.auth_info, &needed)
        .map_err(api_error)?;
    Ok(store)
}

/// Converts an auth error to an API error with etcd's message, followed by advice.
pub(crate) fn api_error(error: Error) -> AdminError {
    let (code, advice) = match error {
        Error::UserExists | Error::RoleExists => (ErrorCode::Conflict, "choose another one"),
        Error::UserNotFound => (ErrorCode::NotFound, "check the name in the list of users"),
        Error::RoleNotFound => (ErrorCode::NotFound, "add the role first"),
        Error::UserEmpty | Error::RoleEmpty => (ErrorCode::Unprocessable, "enter one"),
        Error::RoleNotGranted | Error::PermissionNotGranted => {
            (ErrorCode::Conflict, "it may already have been revoked")
        }
        Error::RootUserNotExist => (ErrorCode::Conflict, "add the user root first"),
        Error::RootRoleNotExist => (ErrorCode::Conflict, "grant it first"),
        Error::InvalidAuthMgmt => (
            ErrorCode::Conflict,
            "the root user must keep the root role while authentication is enabled",
        ),
        Error::PermissionDenied => (ErrorCode::Forbidden, "the root role is required"),
        Error::AuthOldRevision => (
            ErrorCode::Conflict,
            "users or roles were modified concurrently; review them and try again",
        ),
        Error::Ca(_) => return error.into(),
        other => return AdminError::unavailable(other.to_string()),
    };
    AdminError::new(code, format!("{error}: {advice}"))
}

fn view(decision: auth::AccessDecision<'_>) -> AccessDecision {
    let named = |permissions: Vec<auth::RolePermission<'_>>| {
        let named = permissions.into_iter().filter_map(|granted| {
            Some(RolePermission {
                role: granted.role.to_owned(),
                permission: summary(granted.permission)?,
            })
        });
        named.collect()
    };
    match decision {
        auth::AccessDecision::Root => AccessDecision::Root,
        auth::AccessDecision::Allowed(by) => AccessDecision::Allowed(named(by)),
        auth::AccessDecision::Denied(closest) => AccessDecision::Denied(named(closest)),
    }
}

/// Returns `None` for a permission type from a later version, which grants nothing here.
pub(crate) fn summary(permission: &Permission) -> Option<KeyPermission> {
    let access = match Type::try_from(permission.perm_type).ok()? {
        Type::Read => GrantedAccess::Read,
        Type::Write => GrantedAccess::Write,
        Type::Readwrite => GrantedAccess::ReadWrite,
    };
    let keys = key_range(&permission.key, &permission.range_end);
    Some(KeyPermission { keys, access })
}

fn key_range(key: &[u8], end: &[u8]) -> KeyRange {
    KeyRange {
        key: ByteString::new(key),
        range_end: (!end.is_empty()).then(|| ByteString::new(end)),
    }
}

fn text(name: &[u8]) -> String {
    String::from_utf8_lossy(name).into_owned()
}
