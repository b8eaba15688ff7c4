//! Auth service: users, roles and authentication tokens.

use std::time::Instant;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use kvorum_core::Error;
use kvorum_member::{
    AdminError, AuthInfo, AuthenticateError, Credential, ErrorCode, MemberHandle, PasswordError,
    RequiredPermission,
};
use kvorum_proto::{
    AuditOperation,
    etcdserverpb::*,
    kvorumpb::{
        AuthDisable, AuthEnable, RoleGrant, RoleInterval, UserAdd, UserPassword, UserRole,
        auth_op::Op,
    },
};
use kvorum_telemetry::clients::instances::{AttemptKind, Outcome};
use tonic::{Request, Response};
use zeroize::Zeroizing;

use crate::error::{Code, Status};
use crate::generated::etcdserverpb::auth_server::Auth;
use crate::options::{AccountRules, AdminApi};
use crate::services::caller::{Caller, Reply, to_reply, to_status, unpack};
use crate::services::service_context::ServiceContext;

impl ServiceContext {
    /// Applies a change to users or roles. Returns the header of the response.
    async fn change_auth(
        &self,
        caller: &Caller,
        description: (AuditOperation, impl Into<String>),
        op: Op,
    ) -> Result<Option<ResponseHeader>, Status> {
        self.run_audited(caller, description, async move |handle, by| {
            handle.auth().change(&by, op).await
        })
        .await?;
        Ok(self.header())
    }
}

/// Returns the control plane's rules, once the member has caught up and the caller is still an administrator. They make
/// their changes with all rights.
async fn account_rules<'a>(
    admin_api: Option<&'a AdminApi>,
    handle: &MemberHandle,
    caller: &AuthInfo,
) -> Result<Option<&'a dyn AccountRules>, Error> {
    let Some(admin_api) = admin_api else {
        return Ok(None);
    };
    let rules = admin_api.accounts.wait().await;

    handle.read_barrier().await?;
    handle.authorize(caller, &[RequiredPermission::RootRole])?;
    Ok(Some(rules.as_ref()))
}

/// Returns `true` if a login has failed for its name or its password, or for too many such failures.
const fn is_wrong_login(error: &AuthenticateError) -> bool {
    matches!(
        error,
        AuthenticateError::Rejected(Error::AuthFailed | Error::NoPasswordUser)
            | AuthenticateError::TooMany
    )
}

#[tonic::async_trait]
impl Auth for ServiceContext {
    async fn auth_enable(&self, request: Request<AuthEnableRequest>) -> Reply<AuthEnableResponse> {
        let (caller, AuthEnableRequest {}) = unpack(request)?;
        let description = (AuditOperation::AuthenticationEnabled, "");
        let op = Op::Enable(AuthEnable {});
        let header = self.change_auth(&caller, description, op).await?;
        Ok(Response::new(AuthEnableResponse { header }))
    }

    async fn auth_disable(
        &self,
        request: Request<AuthDisableRequest>,
    ) -> Reply<AuthDisableResponse> {
        let (caller, AuthDisableRequest {}) = unpack(request)?;
        let description = (AuditOperation::AuthenticationDisabled, "");
        let admin_api = self.admin_api.clone();

        let disable = async move |handle: MemberHandle, by: AuthInfo| {
            if let Some(rules) = account_rules(admin_api.as_ref(), &handle, &by).await? {
                rules.check_auth_disable().await?;
            }
            handle
                .auth()
                .change(&by, Op::Disable(AuthDisable {}))
                .await?;
            Ok::<_, Status>(())
        };
        self.run_audited(&caller, description, disable).await?;

        let header = self.header();
        Ok(Response::new(AuthDisableResponse { header }))
    }

    async fn auth_status(&self, request: Request<AuthStatusRequest>) -> Reply<AuthStatusResponse> {
        let (_, AuthStatusRequest {}) = unpack(request)?;
        to_reply(self.handle.auth().status().await)
    }

    async fn authenticate(
        &self,
        request: Request<AuthenticateRequest>,
    ) -> Reply<AuthenticateResponse> {
        let (caller, request) = unpack(request)?;
        let password = Zeroizing::new(request.password);
        let auth = self.handle.auth();
        let reject_login = || caller.connection.reject_login(&request.name);
        let token = auth
            .authenticate(caller.from, &request.name, password)
            .await
            .inspect_err(|error| {
                if is_wrong_login(error) {
                    reject_login();
                }
            })
            .map_err(to_status)?;

        // Checked after the password, so that only the user learns of the revocation.
        auth.identify(&Credential::Login(request.name.as_str().into()))
            .inspect_err(|_| reject_login())
            .map_err(to_status)?;

        let outcome = Outcome::Succeeded(AttemptKind::Connection);
        caller
            .connection
            .record(&request.name, outcome, Instant::now());

        Ok(Response::new(AuthenticateResponse {
            header: self.header(),
            token,
        }))
    }

    /// Hashes the password. As in etcd 3.6, `hashed_password` in the request is ignored.
    async fn user_add(&self, request: Request<AuthUserAddRequest>) -> Reply<AuthUserAddResponse> {
        let (caller, request) = unpack(request)?;
        let password = Zeroizing::new(request.password);
        let no_password = request.options.is_some_and(|options| options.no_password);
        let password_hash = if no_password {
            Bytes::new()
        } else {
            self.handle
                .auth()
                .hash_password(password)
                .await
                .map_err(to_status)?
        };

        let op = Op::UserAdd(UserAdd {
            name: request.name.clone(),
            password_hash,
            no_password,
        });
        let header = self
            .change_auth(&caller, (AuditOperation::UserAdded, request.name), op)
            .await?;
        Ok(Response::new(AuthUserAddResponse { header }))
    }

    async fn user_get(&self, request: Request<AuthUserGetRequest>) -> Reply<AuthUserGetResponse> {
        let (caller, request) = unpack(request)?;
        to_reply(
            self.handle
                .auth()
                .user_get(caller.auth_info(), &request.name)
                .await,
        )
    }

    async fn user_list(
        &self,
        request: Request<AuthUserListRequest>,
    ) -> Reply<AuthUserListResponse> {
        let (caller, AuthUserListRequest {}) = unpack(request)?;
        to_reply(self.handle.auth().user_list(caller.auth_info()).await)
    }

    async fn user_delete(
        &self,
        request: Request<AuthUserDeleteRequest>,
    ) -> Reply<AuthUserDeleteResponse> {
        let (caller, AuthUserDeleteRequest { name }) = unpack(request)?;
        let description = (AuditOperation::UserDeleted, name.clone());
        let admin_api = self.admin_api.clone();

        let delete = async move |handle: MemberHandle, by: AuthInfo| {
            let is_deleted = match account_rules(admin_api.as_ref(), &handle, &by).await? {
                Some(rules) => rules.delete_user(&name).await?,
                None => false,
            };
            if !is_deleted {
                handle.auth().change(&by, Op::UserDelete(name)).await?;
            }
            Ok::<_, Status>(())
        };
        self.run_audited(&caller, description, delete).await?;

        let header = self.header();
        Ok(Response::new(AuthUserDeleteResponse { header }))
    }

    /// Hashes the password. If it is empty, `hashed_password` of the request is used; if both are empty, the user can
    /// no longer log in with a password.
    async fn user_change_password(
        &self,
        request: Request<AuthUserChangePasswordRequest>,
    ) -> Reply<AuthUserChangePasswordResponse> {
        let (caller, request) = unpack(request)?;
        let password = Zeroizing::new(request.password);

        let password_hash: Bytes = if password.is_empty() {
            STANDARD
                .decode(&request.hashed_password)
                .map_err(|_| to_status(Error::NoPasswordUser))?
                .into()
        } else {
            self.handle
                .auth()
                .hash_password(password)
                .await
                .map_err(to_status)?
        };

        // etcd discards the password of a user that was created without one, and reports success.
        let name = request.name.clone();
        let op = if caller.rejects_discarded_password {
            self.handle.read_barrier().await.map_err(to_status)?;
            let op = self.handle.auth().setting_password(name, password_hash);
            op.map_err(to_status)?
        } else {
            Op::UserChangePassword(UserPassword {
                name,
                password_hash,
            })
        };
        let description = (AuditOperation::UserPasswordChanged, request.name);
        let header = self.change_auth(&caller, description, op).await?;
        Ok(Response::new(AuthUserChangePasswordResponse { header }))
    }

    async fn user_grant_role(
        &self,
        request: Request<AuthUserGrantRoleRequest>,
    ) -> Reply<AuthUserGrantRoleResponse> {
        let (caller, AuthUserGrantRoleRequest { user, role }) = unpack(request)?;
        let description = (
            AuditOperation::RoleGranted,
            format!("{role} to user {user}"),
        );
        let op = Op::UserGrantRole(UserRole { user, role });
        let header = self.change_auth(&caller, description, op).await?;
        Ok(Response::new(AuthUserGrantRoleResponse { header }))
    }

    async fn user_revoke_role(
        &self,
        request: Request<AuthUserRevokeRoleRequest>,
    ) -> Reply<AuthUserRevokeRoleResponse> {
        let (caller, AuthUserRevokeRoleRequest { name, role }) = unpack(request)?;
        let description = (
            AuditOperation::RoleRevoked,
            format!("{role} from user {name}"),
        );
        let op = Op::UserRevokeRole(UserRole { user: name, role });
        let header = self.change_auth(&caller, description, op).await?;
        Ok(Response::new(AuthUserRevokeRoleResponse { header }))
    }

    async fn role_add(&self, request: Request<AuthRoleAddRequest>) -> Reply<AuthRoleAddResponse> {
        let (caller, AuthRoleAddRequest { name }) = unpack(request)?;
        let op = Op::RoleAdd(name.clone());
        let header = self
            .change_auth(&caller, (AuditOperation::RoleAdded, name), op)
            .await?;
        Ok(Response::new(AuthRoleAddResponse { header }))
    }

    async fn role_get(&self, request: Request<AuthRoleGetRequest>) -> Reply<AuthRoleGetResponse> {
        let (caller, request) = unpack(request)?;
        to_reply(
            self.handle
                .auth()
                .role_get(caller.auth_info(), &request.role)
                .await,
        )
    }

    async fn role_list(
        &self,
        request: Request<AuthRoleListRequest>,
    ) -> Reply<AuthRoleListResponse> {
        let (caller, AuthRoleListRequest {}) = unpack(request)?;
        to_reply(self.handle.auth().role_list(caller.auth_info()).await)
    }

    async fn role_delete(
        &self,
        request: Request<AuthRoleDeleteRequest>,
    ) -> Reply<AuthRoleDeleteResponse> {
        let (caller, AuthRoleDeleteRequest { role }) = unpack(request)?;
        let op = Op::RoleDelete(role.clone());
        let header = self
            .change_auth(&caller, (AuditOperation::RoleDeleted, role), op)
            .await?;
        Ok(Response::new(AuthRoleDeleteResponse { header }))
    }

    /// The audit record has no keys, as they may be confidential; the role shows them.
    async fn role_grant_permission(
        &self,
        request: Request<AuthRoleGrantPermissionRequest>,
    ) -> Reply<AuthRoleGrantPermissionResponse> {
        let (caller, request) = unpack(request)?;
        let description = (AuditOperation::PermissionGranted, request.name.clone());
        let op = Op::RoleGrantPermission(RoleGrant {
            role: request.name,
            permission: request.perm,
        });
        let header = self.change_auth(&caller, description, op).await?;
        Ok(Response::new(AuthRoleGrantPermissionResponse { header }))
    }

    async fn role_revoke_permission(
        &self,
        request: Request<AuthRoleRevokePermissionRequest>,
    ) -> Reply<AuthRoleRevokePermissionResponse> {
        let (caller, request) = unpack(request)?;
        let description = (AuditOperation::PermissionRevoked, request.role.clone());
        let op = Op::RoleRevokePermission(RoleInterval {
            role: request.role,
            key: request.key,
            range_end: request.range_end,
        });
        let header = self.change_auth(&caller, description, op).await?;
        Ok(Response::new(AuthRoleRevokePermissionResponse { header }))
    }
}

impl From<AdminError> for Status {
    fn from(error: AdminError) -> Self {
        let code = match error.code {
            ErrorCode::Forbidden => Code::PermissionDenied,
            ErrorCode::Unavailable => Code::Unavailable,
            _ => Code::FailedPrecondition,
        };
        Self::new(code, format!("kvorum: {error}"))
    }
}

/// etcd returns these texts, some of them from Go's bcrypt, without a status code.
impl From<PasswordError> for Status {
    fn from(error: PasswordError) -> Self {
        match error {
            PasswordError::TooLong => Self::new(Code::Unknown, error.to_string()),
            PasswordError::Busy => Error::Timeout.into(),
            PasswordError::System => Self::internal(format!("kvorum: {error}")),
        }
    }
}

impl From<AuthenticateError> for Status {
    fn from(error: AuthenticateError) -> Self {
        match error {
            AuthenticateError::Rejected(error) => error.into(),
            AuthenticateError::Password(error) => error.into(),
            // etcd's text for too many requests, with the matching code.
            AuthenticateError::TooMany => Self::new(Code::ResourceExhausted, error.to_string()),
            AuthenticateError::VerifyOnly => Self::new(Code::Unknown, error.to_string()),
            AuthenticateError::Key => Self::internal(format!("kvorum: {error}")),
        }
    }
}
