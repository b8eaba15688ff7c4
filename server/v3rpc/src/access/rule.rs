//! Access rules: who may call an RPC or an HTTP endpoint.
//!
//! There is no default rule. A table entry without one does not compile, and a path without an entry has no handler.

use bytes::Bytes;
use kvorum_core::auth::required_permissions;
use kvorum_member::{AuthInfo, MemberHandle, RequiredPermission};

use crate::error::Status;
use crate::message_codec::decode;

/// Permission that a call requires while authentication is enabled. While it is disabled every call is allowed, except
/// for [`AccessRule::RootOrAdministrator`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AccessRule {
    /// No authentication: health probes, scrapers and `Authenticate` itself.
    Public,
    /// Anonymous clients too, but a token that is sent must be valid.
    OptionalToken,
    /// Any authenticated user.
    Authenticated,
    /// Any authenticated user. The handler also checks the permissions for the keys of the lease.
    AuthenticatedWithLeaseKeys,
    /// The role `root`.
    Root,
    /// The role `root`. That role may also use the admin API, so while authentication is disabled and the listener
    /// verifies cluster certificates, only administrators may make these calls.
    RootOrAdministrator,
    /// The role `root`, except for reading, which any authenticated user may do.
    RootExceptGet,
    /// Permission for the keys in the request. The member checks it when it receives the request and again when it
    /// applies the command.
    KeyPermissions,
    /// The user that the request names, or the role `root`. Checked by the member.
    SelfOrRoot,
    /// The role that the request names, or the role `root`. Checked by the member.
    RoleHolderOrRoot,
}

impl AccessRule {
    /// Checks the part of the rule that does not depend on the content of the request; the member checks the rest.
    pub(crate) fn check(
        self,
        handle: &MemberHandle,
        auth_info: &AuthInfo,
        message: &Bytes,
    ) -> Result<(), Status> {
        let required = match self {
            Self::Public
            | Self::OptionalToken
            | Self::KeyPermissions
            | Self::SelfOrRoot
            | Self::RoleHolderOrRoot => {
                return Ok(());
            }
            _ if !handle.auth().is_enabled() => return Ok(()),
            Self::Authenticated | Self::AuthenticatedWithLeaseKeys => {
                RequiredPermission::Authenticated
            }
            Self::Root | Self::RootOrAdministrator => RequiredPermission::RootRole,
            Self::RootExceptGet => required_permissions::alarm(&decode(message.clone())?),
        };
        Ok(handle.authorize(auth_info, &[required])?)
    }
}
