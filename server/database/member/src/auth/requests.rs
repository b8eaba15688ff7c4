//! Requests about users and roles. (etcd: server/etcdserver/v3_server.go)
//!
//! Changes go through the Raft log. Unlike in etcd, reads do not: they are served from the applied state after a read
//! barrier.

use std::sync::Arc;

use bytes::Bytes;
use kvorum_core::Error;
use kvorum_core::auth::{AuthInfo, AuthStore, OBSERVER_ROLE, RequiredPermission};
use kvorum_core::command_result::{AuthResult, CommandResult};
use kvorum_core::feature_level::FeatureLevel;
use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::kvorumpb::command::Op;
use kvorum_proto::kvorumpb::{AuthOp, TokenIssued, UserPassword, auth_op};

use crate::console::admin_error::AdminError;
use crate::handle::AuthHandle;
use crate::state::replica_channel::mismatched_response;

fn to_string_lossy(name: &[u8]) -> String {
    String::from_utf8_lossy(name).into_owned()
}

impl AuthHandle<'_> {
    /// Changes users or roles, or enables or disables authentication.
    ///
    /// # Errors
    /// Fails if the change is invalid, permission is denied, or the cluster is unavailable.
    pub async fn change(self, caller: &AuthInfo, change: auth_op::Op) -> Result<AuthResult, Error> {
        self.handle.check_auth_revision(caller)?;
        self.store().check_not_reserved(&change)?;

        // Like the root role, it can be granted without being created.
        if let auth_op::Op::UserGrantRole(grant) = &change
            && grant.role == OBSERVER_ROLE
            && self.store().role(OBSERVER_ROLE).is_none()
        {
            let role = auth_op::Op::RoleAdd(grant.role.clone());
            match self.propose_change(caller, role).await {
                Ok(_) | Err(Error::RoleExists) => {}
                Err(error) => return Err(error),
            }
        }

        self.propose_change(caller, change).await
    }

    /// Like [`change`](Self::change), also for declared users.
    ///
    /// # Errors
    /// Fails if the change is invalid, permission is denied, or the cluster is unavailable.
    pub async fn propose_change(
        self,
        caller: &AuthInfo,
        change: auth_op::Op,
    ) -> Result<AuthResult, Error> {
        let op = Op::Auth(AuthOp { op: Some(change) });
        match self.handle.propose(caller, op).await? {
            CommandResult::Auth(result) => Ok(result),
            _ => mismatched_response(),
        }
    }

    /// Returns the change that sets a user's password, also if the user was created without one. Call it after a read barrier.
    ///
    /// # Errors
    /// Fails for such a user if the password is empty, or the cluster's feature level is too low.
    pub fn setting_password(
        self,
        name: String,
        password_hash: Bytes,
    ) -> Result<auth_op::Op, AdminError> {
        let has_none = self.store().password_hash(&name) == Err(Error::NoPasswordUser);
        let password = UserPassword {
            name,
            password_hash,
        };

        if !has_none {
            Ok(auth_op::Op::UserChangePassword(password))
        } else if password.password_hash.is_empty() {
            Err(AdminError::unprocessable("the password is empty"))
        } else if self.handle.feature_level().level < FeatureLevel::V0_6 {
            Err(AdminError::conflict(
                "this user was created without a password, and can be given one from feature level 4 on: upgrade all \
                 members, and run `kvorum upgrade finalize`",
            ))
        } else {
            Ok(auth_op::Op::UserSetPassword(password))
        }
    }

    /// Replicates the digest of a newly issued token to all members. `checked_auth_revision` is the auth revision at
    /// which the password was verified.
    ///
    /// # Errors
    /// Returns `AuthOldRevision` if users or roles have changed since then; the caller must verify the password again.
    /// Also fails if authentication is disabled, the user does not exist, or the cluster is unavailable.
    pub async fn issue_token(
        self,
        user: &str,
        token_sha256: [u8; 32],
        checked_auth_revision: u64,
    ) -> Result<AuthResult, Error> {
        let issued = TokenIssued {
            user: user.to_owned(),
            token_sha256: token_sha256.to_vec().into(),
            auth_revision: checked_auth_revision,
        };
        let op = auth_op::Op::TokenIssued(issued);
        self.change(&AuthInfo::internal(), op).await
    }

    /// Returns the current users and roles if the caller holds the permission.
    async fn authorized_store(
        self,
        caller: &AuthInfo,
        permission: RequiredPermission<'_>,
    ) -> Result<Arc<AuthStore>, Error> {
        self.handle.read_barrier().await?;
        self.handle.authorize(caller, &[permission])?;
        Ok(self.store())
    }

    /// Returns the authentication status. As in etcd 3.7, this requires no permission.
    ///
    /// # Errors
    /// Returns the errors of `read_barrier`, as when the cluster has no quorum.
    pub async fn status(self) -> Result<pb::AuthStatusResponse, Error> {
        self.handle.read_barrier().await?;
        let auth = self.store();
        Ok(pb::AuthStatusResponse {
            header: Some(self.handle.header(0)),
            enabled: auth.is_enabled(),
            auth_revision: auth.revision(),
        })
    }

    /// Returns a user's roles. The caller must be that user or have the root role.
    ///
    /// # Errors
    /// Returns `UserNotFound` if the user does not exist, and the errors of `read_barrier` and `authorize`.
    pub async fn user_get(
        self,
        caller: &AuthInfo,
        name: &str,
    ) -> Result<pb::AuthUserGetResponse, Error> {
        let auth = self
            .authorized_store(caller, RequiredPermission::SelfOrRoot(name))
            .await?;
        let user = auth.user(name).ok_or(Error::UserNotFound)?;
        Ok(pb::AuthUserGetResponse {
            header: Some(self.handle.header(0)),
            roles: user.roles.clone(),
        })
    }

    /// Lists all users. Requires the root role.
    ///
    /// # Errors
    /// Returns an error if the caller lacks the root role or the cluster is unavailable.
    pub async fn user_list(self, caller: &AuthInfo) -> Result<pb::AuthUserListResponse, Error> {
        let auth = self
            .authorized_store(caller, RequiredPermission::RootRole)
            .await?;
        Ok(pb::AuthUserListResponse {
            header: Some(self.handle.header(0)),
            users: auth
                .users()
                .map(|user| to_string_lossy(&user.name))
                .collect(),
        })
    }

    /// Returns a role's permissions. The caller must have that role or the root role.
    ///
    /// # Errors
    /// Returns `RoleNotFound` if the role does not exist, and the errors of `read_barrier` and `authorize`.
    pub async fn role_get(
        self,
        caller: &AuthInfo,
        name: &str,
    ) -> Result<pb::AuthRoleGetResponse, Error> {
        let auth = self
            .authorized_store(caller, RequiredPermission::RoleHolderOrRoot(name))
            .await?;
        Ok(pb::AuthRoleGetResponse {
            header: Some(self.handle.header(0)),
            perm: auth.permissions(name)?,
        })
    }

    /// Lists all roles. Requires the root role.
    ///
    /// # Errors
    /// Returns an error if the caller lacks the root role or the cluster is unavailable.
    pub async fn role_list(self, caller: &AuthInfo) -> Result<pb::AuthRoleListResponse, Error> {
        let auth = self
            .authorized_store(caller, RequiredPermission::RootRole)
            .await?;
        Ok(pb::AuthRoleListResponse {
            header: Some(self.handle.header(0)),
            roles: auth
                .roles()
                .map(|role| to_string_lossy(&role.name))
                .collect(),
        })
    }
}
