//! Access rules: who may call an RPC or an HTTP endpoint.
//!
//! There is no default rule. A table entry without one does not compile, and a path without an entry has no handler.

use bytes::Bytes;
use kvorum_core::auth::required_permissions;
use kvorum_member::{CallerIdentity, MemberHandle, RequiredPermission};

use crate::error::{Code, Status};
use crate::message_codec::decode;

/// The caller may be an application, so this must not read as advice to give it an administrator's key.
const CLUSTER_CA_ADVICE: &str = "an administrator can run it with `kvorum` on a member's host, without --endpoints. An \
    application should not send this request";

/// Permission that a call requires.
///
/// While authentication is disabled, etcd's rules allow every call. With the cluster CA, the rules apply regardless to
/// clients with a certificate, and other clients are never administrators.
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
    /// An administrator: the role `root`, an administrator certificate or the admin socket.
    Administrator,
    /// An administrator, except for reading, which any authenticated user may do.
    AdministratorExceptGet,
    /// An administrator or, with the cluster CA, a user with full access to the keys.
    Compaction,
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
        has_cluster_ca: bool,
        caller: &CallerIdentity,
        message: &Bytes,
    ) -> Result<(), Status> {
        let is_auth_enabled = handle.auth().is_enabled();
        let required = match self {
            Self::Public
            | Self::OptionalToken
            | Self::KeyPermissions
            | Self::SelfOrRoot
            | Self::RoleHolderOrRoot => {
                return Ok(());
            }
            _ if !is_auth_enabled && !has_cluster_ca => return Ok(()),
            Self::Authenticated | Self::AuthenticatedWithLeaseKeys => {
                RequiredPermission::Authenticated
            }
            Self::Administrator => RequiredPermission::RootRole,
            Self::AdministratorExceptGet => required_permissions::alarm(&decode(message.clone())?),
            Self::Compaction => RequiredPermission::Compaction,
        };

        let authorized = handle.authorize(&caller.auth_info, &[required]);
        let lacks_administrator = has_cluster_ca
            && required == RequiredPermission::RootRole
            && caller.administrator.is_none();
        match authorized {
            // Clients match etcd's errors.
            Err(error) if is_auth_enabled || !lacks_administrator => Err(error.into()),
            _ if lacks_administrator => Err(not_administrator(handle, has_cluster_ca, caller)),
            _ => Ok(()),
        }
    }
}

/// Returns the error for a caller that is no administrator, with the reason and advice.
pub(crate) fn not_administrator(
    handle: &MemberHandle,
    has_cluster_ca: bool,
    caller: &CallerIdentity,
) -> Status {
    let is_auth_enabled = handle.auth().is_enabled();

    let reason = match (
        caller.auth_info.user_name(),
        has_cluster_ca,
        is_auth_enabled,
    ) {
        (_, false, false) => "this cluster has neither its own CA nor authentication".to_owned(),
        (Some(user), ..) => {
            format!("user {user:?} does not have the root role")
        }
        (None, false, true) => "no user was specified".to_owned(),
        (None, true, _) => "no administrator certificate was presented".to_owned(),
    };
    let advice = match (has_cluster_ca, is_auth_enabled) {
        (true, _) => CLUSTER_CA_ADVICE,
        (false, true) => "log in as a user with the root role (--user)",
        (false, false) => {
            "run the command on a member's host without --endpoints, or enable authentication and log in \
            as a user with the root role (--user)"
        }
    };

    Status::new(
        Code::PermissionDenied,
        format!("kvorum: only administrators may do this, but {reason}: {advice}"),
    )
}
