//! Operations that change users and roles. Every attempted change is recorded in the audit log, without passwords.

use bytes::Bytes;
use kvorum_admin_api::{
    ByteString, ErrorCode, GrantedAccess, KeyRange, Secret, UserChange, base64,
};
use kvorum_core::auth::ROOT_USER;
use kvorum_keys::store::input::{decode_bytes, not_empty};
use kvorum_keys::text::quote;
use kvorum_member::{AdminError, Error, MemberHandle, PasswordError};
use kvorum_pki::check_subject_name;
use kvorum_proto::AuditOperation;
use kvorum_proto::authpb::{Permission, permission::Type};
use kvorum_proto::kvorumpb::{
    AuthDisable, AuthEnable, RoleGrant, RoleInterval, UserAdd, UserRole, auth_op::Op,
};
use zeroize::Zeroizing;

use crate::applications::check_auth_disable;
use crate::audit::Actor;
use crate::context::Admin;
use crate::users::{api_error, auth_store};
use crate::{password, removal, session_epoch};

/// Changes a user or a role, or turns authentication on or off.
pub async fn change(admin: Admin, actor: Actor, change: UserChange) -> Result<(), AdminError> {
    let (operation, detail) = describe(&change);
    let apply = async move |admin, actor| apply(&admin, &actor, change).await;
    admin.audited(actor, operation, detail, apply).await
}

async fn delete(admin: &Admin, actor: &Actor, name: &str) -> Result<(), AdminError> {
    admin.require_quorum().await?;
    auth_store(&admin.member, actor)?;
    if !removal::is_in_use(admin, name) {
        return Err(api_error(Error::UserNotFound));
    }
    admin.check_not_declared(name, "remove")?;

    removal::remove(admin, name).await
}

/// Deletes a user for etcd's API, as *Delete user* does. The caller has caught up with the cluster, and has checked the
/// permissions. Returns `false` if etcd's deletion is to follow instead, which gives etcd's response: for root, for an unknown
/// name, and without the cluster CA.
pub async fn delete_for_etcd_api(admin: &Admin, name: &str) -> Result<bool, AdminError> {
    if name == ROOT_USER || !removal::is_in_use(admin, name) {
        return Ok(false);
    }
    if !admin.member.ca_state().is_initialized() {
        // A link would set the password of a later user of that name.
        session_epoch::end_links(&admin.member, name).await?;
        return Ok(false);
    }

    admin.check_not_declared(name, "remove")?;
    removal::remove(admin, name).await?;
    Ok(true)
}

async fn apply(admin: &Admin, actor: &Actor, change: UserChange) -> Result<(), AdminError> {
    let member = &admin.member;
    match &change {
        UserChange::DeleteUser { name } => return delete(admin, actor, name).await,
        UserChange::SetAuthentication { enabled: false } => {
            admin.require_quorum().await?;
            auth_store(member, actor)?;
            check_auth_disable(admin).await?;
        }
        _ => {}
    }

    let op = operation(member, change).await?;
    let changed = member.auth().change(&actor.auth_info, op).await;
    changed.map(drop).map_err(api_error)
}

/// Converts a request to an auth operation. Rejects new names that do not fit in a certificate, which only the etcd API
/// can create.
async fn operation(member: &MemberHandle, change: UserChange) -> Result<Op, AdminError> {
    if let UserChange::AddUser { name, .. } | UserChange::AddRole { name } = &change {
        check_subject_name(name).map_err(|error| AdminError::unprocessable(error.to_string()))?;
    }
    Ok(match change {
        UserChange::AddUser { name, password } => Op::UserAdd(UserAdd {
            no_password: password.is_none(),
            password_hash: match password {
                Some(password) => hash(member, password).await?,
                None => Bytes::new(),
            },
            name,
        }),
        UserChange::DeleteUser { .. } => unreachable!("a removal has several steps"),
        UserChange::SetPassword { name, password } => {
            let password_hash = hash(member, password).await?;
            member.read_barrier().await?;
            member.auth().setting_password(name, password_hash)?
        }
        UserChange::GrantRole { user, role } => Op::UserGrantRole(UserRole { user, role }),
        UserChange::RevokeRole { user, role } => Op::UserRevokeRole(UserRole { user, role }),
        UserChange::AddRole { name } => Op::RoleAdd(name),
        UserChange::DeleteRole { name } => Op::RoleDelete(name),
        UserChange::GrantPermission { role, permission } => {
            let (key, range_end) = interval(&permission.keys)?;
            let permission = Permission {
                perm_type: match permission.access {
                    GrantedAccess::Read => Type::Read.into(),
                    GrantedAccess::Write => Type::Write.into(),
                    GrantedAccess::ReadWrite => Type::Readwrite.into(),
                },
                key,
                range_end,
            };

            Op::RoleGrantPermission(RoleGrant {
                role,
                permission: Some(permission),
            })
        }
        UserChange::RevokePermission { role, keys } => {
            let (key, range_end) = interval(&keys)?;
            Op::RoleRevokePermission(RoleInterval {
                role,
                key,
                range_end,
            })
        }
        UserChange::SetAuthentication { enabled: true } => Op::Enable(AuthEnable {}),
        UserChange::SetAuthentication { enabled: false } => Op::Disable(AuthDisable {}),
    })
}

async fn hash(member: &MemberHandle, Secret(password): Secret) -> Result<Bytes, AdminError> {
    let password = Zeroizing::new(password);
    password::check(&password)?;
    let hash = member.auth().hash_password(password).await;
    hash.map_err(|error| match error {
        PasswordError::TooLong => {
            AdminError::unprocessable("the password is too long: the limit is 72 bytes")
        }
        PasswordError::Busy => {
            AdminError::unavailable("too many passwords are being checked: try again in a moment")
        }
        PasswordError::System => AdminError::new(ErrorCode::Internal, error.to_string()),
    })
}

/// Decodes and validates a key range.
fn interval(keys: &KeyRange) -> Result<(Bytes, Bytes), AdminError> {
    let key = not_empty(decode_bytes("key", &keys.key)?)?;
    let end = keys
        .range_end
        .as_ref()
        .map_or(Ok(Vec::new()), |end| decode_bytes("range_end", end))?;
    match end[..] {
        [] | [0] => {}
        _ if key < end => {}
        _ => {
            return Err(AdminError::unprocessable(
                "the range is empty: its end must come after its first key",
            ));
        }
    }

    Ok((key.into(), end.into()))
}

/// Describes a change for the audit log, without its password.
fn describe(change: &UserChange) -> (AuditOperation, String) {
    let name = |name: &String| quote(name.as_bytes());
    // Only the base64 is authoritative; a client could send different text.
    let raw = |encoded: &ByteString| quote(&base64::decode(&encoded.base64).unwrap_or_default());
    let range = |keys: &KeyRange| match &keys.range_end {
        None => raw(&keys.key),
        Some(end) => format!("{} to {}", raw(&keys.key), raw(end)),
    };

    match change {
        UserChange::AddUser { name: user, .. } => (AuditOperation::UserAdded, name(user)),
        UserChange::DeleteUser { name: user } => (AuditOperation::UserDeleted, name(user)),
        UserChange::SetPassword { name: user, .. } => {
            (AuditOperation::UserPasswordChanged, name(user))
        }
        UserChange::GrantRole { user, role } => (
            AuditOperation::RoleGranted,
            format!("{} to user {}", name(role), name(user)),
        ),
        UserChange::RevokeRole { user, role } => (
            AuditOperation::RoleRevoked,
            format!("{} from user {}", name(role), name(user)),
        ),
        UserChange::AddRole { name: role } => (AuditOperation::RoleAdded, name(role)),
        UserChange::DeleteRole { name: role } => (AuditOperation::RoleDeleted, name(role)),
        UserChange::GrantPermission { role, permission } => {
            let access = match permission.access {
                GrantedAccess::Read => "read",
                GrantedAccess::Write => "write",
                GrantedAccess::ReadWrite => "read and write",
            };
            let keys = range(&permission.keys);
            let detail = format!("{access} {keys}, to role {}", name(role));
            (AuditOperation::PermissionGranted, detail)
        }
        UserChange::RevokePermission { role, keys } => (
            AuditOperation::PermissionRevoked,
            format!("{}, from role {}", range(keys), name(role)),
        ),
        UserChange::SetAuthentication { enabled: true } => {
            (AuditOperation::AuthenticationEnabled, String::new())
        }
        UserChange::SetAuthentication { enabled: false } => {
            (AuditOperation::AuthenticationDisabled, String::new())
        }
    }
}
