//! Identifies administrators of the cluster CA. They need a certificate or the role `root`, also while authentication
//! is disabled.

use http::HeaderMap;
use kvorum_member::{AuthInfo, MemberHandle, RequiredPermission};

use crate::access::client_identity::ClientIdentity;
use crate::access::credentials::{came_through_gateway, has_token};
use crate::error::{Code, Status};

/// Advice at the end of the error text.
const HELP: &str = "use --cert and --key with pki/admin.crt and pki/admin.key of a member, or with what \
                    `kvorum cert client NAME --admin` makes";

/// Returns the name of the administrator who makes a call, for the audit log.
///
/// As for other calls, a token takes precedence over the connection's certificate while authentication is enabled.
/// The error has the reason and advice.
pub(crate) fn admin_name(
    handle: &MemberHandle,
    auth_info: &AuthInfo,
    identity: &ClientIdentity,
    headers: &HeaderMap,
) -> Result<String, Status> {
    let auth = handle.is_auth_enabled();
    let by_token = auth && has_token(headers);
    let forwarded = came_through_gateway(headers);
    if !by_token
        && !forwarded
        && let Some(administrator) = identity.administrator()
    {
        return Ok(administrator.user);
    }
    if let Some(user) = auth_info.user_name()
        && auth
        && handle
            .authorize(auth_info, &[RequiredPermission::RootRole])
            .is_ok()
    {
        return Ok(user.to_owned());
    }

    let reason = match (auth_info.user_name(), identity) {
        (Some(user), _) => {
            format!("user {user:?} has not the role root, and shows no administrator's certificate")
        }
        (None, ClientIdentity::Certified(_) | ClientIdentity::Gateway(_)) if forwarded => {
            "through a gateway, a certificate counts for nothing".to_owned()
        }
        (None, ClientIdentity::Certified(_)) => match identity.user() {
            Some(user) => format!("the certificate of {user:?} is not an administrator's"),
            None => "the certificate of this connection names nobody".to_owned(),
        },
        (None, _) => "this connection shows no certificate".to_owned(),
    };

    let root = if auth {
        ", or log in as a user who has the role root"
    } else {
        ""
    };

    Err(Status::new(
        Code::PermissionDenied,
        format!("kvorum: only administrators may do this, and {reason}: {HELP}{root}"),
    ))
}
