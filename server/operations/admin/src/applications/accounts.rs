//! Users and roles of applications.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use kvorum_admin_api::ErrorCode;
use kvorum_admin_api::applications::{Application, KeyScope, OtherRole, ROLE_PREFIX};
use kvorum_core::auth::{AuthStore, ROOT_ROLE, ROOT_USER};
use kvorum_core::ca::{CaState, access_end};
use kvorum_keys::text::quote;
use kvorum_member::{AdminError, AuthInfo, MemberHandle};
use kvorum_proto::authpb::Permission;
use kvorum_proto::authpb::permission::Type;
use kvorum_proto::kvorumpb::auth_op::Op;
use kvorum_proto::kvorumpb::{
    ClientKey, RoleGrant, RoleInterval, TokenRole, UserAdd, UserPassword, UserRole,
};
use kvorum_proto::{AuditOperation, prefix_range_end};
use kvorum_types::is_invisible;

use crate::context::Admin;
use crate::{removal, users};

const NAME_BYTES_MAX: usize = 63;
const PREFIX_BYTES_MAX: usize = 256;
const PREFIXES_MAX: usize = 32;
/// Names that would be mistaken for an administrator or a part of the cluster. `ca` would overwrite `ca.crt`.
const RESERVED_NAMES: [&str; 7] = [
    ROOT_USER,
    "admin",
    "administrator",
    "superuser",
    "ca",
    "etcd",
    "kvorum",
];

pub(super) fn role_name(name: &str) -> String {
    format!("{ROLE_PREFIX}{name}")
}

/// Checks that a name is safe as a user name, as a file name and in source code.
pub(crate) fn check_name(name: &str) -> Result<(), AdminError> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    if !name.starts_with(|first: char| first.is_ascii_alphanumeric())
        || name.len() > NAME_BYTES_MAX
        || !name.bytes().all(is_allowed)
    {
        return Err(AdminError::unprocessable(format!(
            "invalid name: use up to {NAME_BYTES_MAX} letters, digits, hyphens, underscores and dots, starting with a \
             letter or digit"
        )));
    }

    if RESERVED_NAMES
        .iter()
        .any(|reserved| name.eq_ignore_ascii_case(reserved))
    {
        return Err(AdminError::unprocessable(format!(
            "the name {name} is reserved: choose one that says who or what it is, such as billing"
        )));
    }

    Ok(())
}

/// Returns the permissions of an application's role, sorted by key.
pub(crate) fn permissions(
    keys: &KeyScope,
    is_read_only: bool,
) -> Result<Vec<Permission>, AdminError> {
    let access = if is_read_only {
        Type::Read
    } else {
        Type::Readwrite
    };
    let permission = |key: Vec<u8>, range_end: Vec<u8>| Permission {
        perm_type: access.into(),
        key: key.into(),
        range_end: range_end.into(),
    };

    let Some(prefixes) = keys.prefixes() else {
        // etcd's notation for the whole keyspace.
        return Ok(vec![permission(vec![0], vec![0])]);
    };
    if !(1..=PREFIXES_MAX).contains(&prefixes.len()) {
        return Err(AdminError::unprocessable(format!(
            "specify 1 to {PREFIXES_MAX} prefixes"
        )));
    }

    let prefixes = prefixes.iter().collect::<BTreeSet<_>>().into_iter();
    prefixes
        .map(|prefix| Ok(permission(prefix.clone().into(), prefix_end(prefix)?)))
        .collect()
}

/// Returns the permissions for these keys, without allowing anything new on a prefix that is `granted` already. Another
/// prefix gets the type of access that all granted ones have, or else read access.
pub(super) fn with_same_access(
    keys: &KeyScope,
    granted: &[Permission],
) -> Result<Vec<Permission>, AdminError> {
    let types: BTreeSet<i32> = granted.iter().map(|granted| granted.perm_type).collect();
    let common = types.first().copied().filter(|_| types.len() == 1);

    let mut wanted = permissions(keys, true)?;
    for permission in &mut wanted {
        let same = granted.iter().find(|granted| {
            (&granted.key, &granted.range_end) == (&permission.key, &permission.range_end)
        });
        let kept = same.map(|granted| granted.perm_type).or(common);
        permission.perm_type = kept.unwrap_or(permission.perm_type);
    }
    Ok(wanted)
}

/// Returns the next change that takes a role from the `granted` permissions to the `wanted` ones. Grants come first, so
/// that a key that both cover is never denied in between.
pub(super) fn permission_step(
    role: &str,
    granted: &[Permission],
    wanted: &[Permission],
) -> Option<(Op, AuditOperation)> {
    let role = role.to_owned();
    if let Some(missing) = wanted.iter().find(|wanted| !granted.contains(wanted)) {
        let permission = Some(missing.clone());
        return Some((
            Op::RoleGrantPermission(RoleGrant { role, permission }),
            AuditOperation::PermissionGranted,
        ));
    }

    let surplus = granted.iter().find(|granted| !wanted.contains(granted));
    let Permission { key, range_end, .. } = surplus?.clone();
    let interval = RoleInterval {
        role,
        key,
        range_end,
    };
    Some((
        Op::RoleRevokePermission(interval),
        AuditOperation::PermissionRevoked,
    ))
}

/// Describes an application's access for the audit log.
pub(super) fn describe_access(keys: &KeyScope, is_read_only: bool) -> String {
    let access = if is_read_only {
        "read"
    } else {
        "read and write"
    };
    let keys = keys.prefixes().map(|prefixes| {
        let quoted = prefixes
            .iter()
            .take(PREFIXES_MAX)
            .map(|prefix| quote(prefix.as_bytes()));
        quoted.collect::<Vec<_>>().join(", ")
    });
    format!("{access} {}", keys.as_deref().unwrap_or("all keys"))
}

/// Describes permissions for the audit log, like [`describe_access`] for each type of access.
pub(super) fn describe_permissions(permissions: &[Permission]) -> String {
    let describe_keys = |permission: &Permission| match &permission.key[..] {
        [0] => "all keys".to_owned(),
        prefix => quote(prefix),
    };
    let describe_type = |(access, name): (Type, &str)| {
        let matching = permissions.iter().filter(|one| one.perm_type() == access);
        let keys: Vec<_> = matching.map(describe_keys).collect();
        (!keys.is_empty()).then(|| format!("{name} {}", keys.join(", ")))
    };

    let types = [
        (Type::Readwrite, "read and write"),
        (Type::Read, "read"),
        (Type::Write, "write"),
    ];
    let parts: Vec<_> = types.into_iter().filter_map(describe_type).collect();
    parts.join("; ")
}

fn prefix_end(prefix: &str) -> Result<Vec<u8>, AdminError> {
    let is_valid = prefix.len() <= PREFIX_BYTES_MAX
        && prefix.trim() == prefix
        && !prefix.contains(is_invisible);
    let range_end = prefix_range_end(prefix.as_bytes()).filter(|_| is_valid);
    range_end.ok_or_else(|| {
        AdminError::unprocessable(format!(
            "invalid prefix: use 1 to {PREFIX_BYTES_MAX} bytes without control characters or surrounding spaces, such \
             as /billing/"
        ))
    })
}

/// Returns the keys of each user.
pub(super) fn keys_by_user(ca_state: &CaState) -> BTreeMap<&str, Vec<&ClientKey>> {
    let mut keys = BTreeMap::<_, Vec<_>>::new();
    for key in ca_state.client_keys.values() {
        keys.entry(key.user.as_str()).or_default().push(key);
    }
    keys
}

/// Returns all applications, sorted by name.
pub(super) fn list(store: &AuthStore, ca_state: &CaState) -> Vec<Application> {
    let keys = keys_by_user(ca_state);
    let applications = store.roles().filter_map(|role| {
        let role_name = str::from_utf8(&role.name).ok()?;
        let name = role_name.strip_prefix(ROLE_PREFIX)?;
        check_name(name).ok()?;

        let user = store
            .user(name)
            .filter(|user| user.roles.iter().any(|role| role == role_name));
        let summaries = |name: &str| {
            let permissions = store
                .role(name)
                .into_iter()
                .flat_map(|role| &role.key_permission);
            permissions.filter_map(users::summary).collect()
        };
        let roles = user.iter().flat_map(|user| &user.roles);
        let other_roles = roles
            .filter(|other| *other != role_name)
            .map(|other| OtherRole {
                name: other.clone(),
                is_root: other == ROOT_ROLE,
                permissions: summaries(other),
            });

        // An expired key counts, because it can still be renewed.
        let keys = keys.get(name).into_iter().flatten().copied();
        let keys = keys.filter(|key| !ca_state.is_key_revoked(key));

        Some(Application {
            name: name.to_owned(),
            permissions: summaries(role_name),
            other_roles: other_roles.collect(),
            has_user: user.is_some(),
            has_password: user.is_some_and(|user| !user.password.is_empty()),
            expires_unix_s: keys.map(access_end).max(),
            ..Application::default()
        })
    });
    applications.collect()
}

/// Explains that prefixes are not enforced and whom authentication would lock out. Returns `None` if they are enforced.
pub(super) fn auth_warning(admin: &Admin) -> Option<String> {
    const TEXT: &str = "Authentication is off, so prefixes are not enforced for clients without a certificate of the \
        cluster CA. This member accepts such clients, so anyone who reaches it can read and write all keys. Turning \
        authentication on locks out clients without a user and a role. Applications with certificates, the console, the \
        members and the kvorum command on their hosts keep working.";

    (!admin.enforces_roles()).then(|| TEXT.to_owned())
}

/// Changes users and roles on behalf of an administrator.
pub struct Accounts<'a> {
    pub member: &'a MemberHandle,
    pub caller: AuthInfo,
}

impl Accounts<'_> {
    async fn change(&self, op: Op) -> Result<(), AdminError> {
        // Each change advances the auth revision. The caller's role is still checked when the change is applied.
        let auth = self.member.auth();
        let caller = self.caller.clone().at_revision(auth.store().revision());
        let changed = auth.change(&caller, op).await;
        changed.map(drop).map_err(users::api_error)
    }

    /// Returns an application that exists.
    pub(super) fn find(&self, name: &str) -> Result<Application, AdminError> {
        check_name(name)?;
        let all = list(&self.member.auth().store(), &self.member.ca_state());
        let found = all.into_iter().find(|application| application.name == name);
        found.ok_or_else(|| {
            let text = format!(
                "application {name} does not exist: check the name in the list of applications. For a certificate \
                 without an application, use `kvorum cert revoke`"
            );
            AdminError::new(ErrorCode::NotFound, text)
        })
    }

    /// Returns `true` if the application exists and has exactly these permissions.
    pub(super) fn exists_with(&self, name: &str, wanted: &[Permission]) -> bool {
        let store = self.member.auth().store();
        let role = role_name(name);
        let has_only_role = store.user(name).is_some_and(|user| user.roles == [&*role]);
        let granted = store.role(&role).map(|role| &role.key_permission);
        has_only_role
            && granted.is_some_and(|granted| permission_step(&role, granted, wanted).is_none())
    }

    /// Returns the permissions of an application's role.
    pub(super) fn granted(&self, name: &str) -> Vec<Permission> {
        let store = self.member.auth().store();
        let role = store.role(&role_name(name));
        role.map(|role| role.key_permission.clone())
            .unwrap_or_default()
    }

    /// Replaces the permissions of an application's role. Can be repeated after a failure.
    pub(super) async fn set_permissions(
        &self,
        name: &str,
        wanted: &[Permission],
    ) -> Result<(), AdminError> {
        let role = role_name(name);
        let next_step = || {
            let store = self.member.auth().store();
            permission_step(&role, &store.role(&role)?.key_permission, wanted)
        };

        // Two concurrent updates would undo each other's steps forever.
        for _ in 0..4 * PREFIXES_MAX {
            let Some((op, _)) = next_step() else {
                return Ok(());
            };
            self.change(op).await?;
        }

        let text =
            "the role is being changed by someone else too: check `kvorum app list`, and try again";
        Err(AdminError::conflict(text))
    }

    /// Rejects the name of an existing application or user, or of a revoked one.
    pub(super) fn check_no_user(&self, name: &str) -> Result<(), AdminError> {
        let store = self.member.auth().store();
        let problem = if store.role(&role_name(name)).is_some() {
            format!(
                "application {name} already exists: change its access with `kvorum app update`, add a certificate with `kvorum app \
                 add {name}` and no flags for the access"
            )
        } else if store.user(name).is_some() {
            format!("user {name} already exists: manage it under Access")
        } else if self.member.ca_state().is_user_revoked(name) {
            format!("user {name} is revoked: run `kvorum cert unrevoke --user={name}`")
        } else {
            return Ok(());
        };
        Err(AdminError::conflict(format!(
            "{problem}, or choose another name"
        )))
    }

    /// Rejects a name whose existing credentials would gain the new application's permissions.
    pub(super) fn check_no_credentials(&self, name: &str) -> Result<(), AdminError> {
        let ca_state = self.member.ca_state();
        let now = self.member.time().now;
        let has_open_token = ca_state.tokens.values().any(|token| {
            matches!(token.role(), TokenRole::Client | TokenRole::Admin)
                && token.name == name
                && token.key_sha256.is_empty()
                && token.expires_unix_s > now.unix_s()
        });
        let mut keys = ca_state.client_keys.values();
        let has_key = keys.any(|key| key.user == name && !ca_state.is_key_revoked(key));
        if !has_open_token && !has_key {
            return Ok(());
        }

        let text = format!(
            "a certificate or token for {name} exists, and its holder would gain access: revoke it, or choose another \
             name. To give the holder access, add the user {name} and grant it a role"
        );
        Err(AdminError::conflict(text))
    }

    /// Creates the role and the user, and then awaits `finish`. If a step fails, the earlier ones are undone.
    ///
    /// Adding a role or user fails if it exists, so nothing that this call did not create is modified.
    pub async fn create<T>(
        &self,
        name: &str,
        permissions: Vec<Permission>,
        password_hash: Option<Bytes>,
        finish: impl Future<Output = Result<T, AdminError>>,
    ) -> Result<T, AdminError> {
        let role = role_name(name);
        let grants = permissions.into_iter().map(|permission| RoleGrant {
            role: role.clone(),
            permission: Some(permission),
        });
        let user = UserAdd {
            name: name.to_owned(),
            no_password: password_hash.is_none(),
            password_hash: password_hash.unwrap_or_default(),
        };
        let membership = UserRole {
            user: name.to_owned(),
            role: role.clone(),
        };
        let mut steps = vec![(
            Op::RoleAdd(role.clone()),
            Some(Op::RoleDelete(role.clone())),
        )];
        steps.extend(grants.map(|grant| (Op::RoleGrantPermission(grant), None)));
        steps.push((Op::UserAdd(user), Some(Op::UserDelete(name.to_owned()))));
        steps.push((Op::UserGrantRole(membership), None));

        let mut undo = Vec::new();
        let created = async {
            for (op, inverse) in steps {
                self.change(op).await?;
                undo.extend(inverse);
            }
            finish.await
        };
        let mut error = match created.await {
            Ok(value) => return Ok(value),
            Err(error) => error,
        };

        // The role goes last: while it exists, the application is listed and can be deleted.
        for op in undo.into_iter().rev() {
            if self
                .member
                .auth()
                .change(&AuthInfo::internal(), op)
                .await
                .is_err()
            {
                error.message +=
                    &format!("; application {name} is incomplete: delete it before you try again");
                break;
            }
        }

        Err(error)
    }

    pub(super) async fn set_password(
        &self,
        name: &str,
        password_hash: Bytes,
    ) -> Result<(), AdminError> {
        let name = name.to_owned();
        self.change(Op::UserChangePassword(UserPassword {
            name,
            password_hash,
        }))
        .await
    }

    /// Revokes an application's keys and tokens, and deletes its user and role. Can be repeated after a failure.
    pub(super) async fn delete(&self, admin: &Admin, name: &str) -> Result<(), AdminError> {
        let application = self.find(name)?;
        let store = self.member.auth().store();
        if store.is_root(name) {
            let text = format!("user {name} has the root role: revoke that role first");
            return Err(AdminError::conflict(text));
        }

        // A user that has only other roles does not belong to the application.
        let user = store.user(name);
        if application.has_user || user.is_none_or(|user| user.roles.is_empty()) {
            removal::remove(admin, name).await?;
        }

        self.change(Op::RoleDelete(role_name(name))).await
    }
}
