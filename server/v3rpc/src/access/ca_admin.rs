//! Identifies administrators of the cluster CA. They need a certificate or the `root` role, even while authentication
//! is disabled.

use http::HeaderMap;
use kvorum_member::{AuthInfo, MemberHandle, RequiredPermission};

use crate::access::client_identity::ClientIdentity;
use crate::access::credentials::{has_token, is_from_gateway};
use crate::error::{Code, Status};

/// Advice at the end of the error text.
const HELP: &str = "pass --cert and --key with a member's pki/admin.crt and pki/admin.key, or with a certificate from \
                    `kvorum cert client NAME --admin`";

/// Returns the name of the calling administrator, for the audit log.
///
/// As for other calls, a token takes precedence over the connection's certificate while authentication is enabled.
/// The error contains the reason and advice.
pub(crate) fn admin_name(
    handle: &MemberHandle,
    auth_info: &AuthInfo,
    identity: &ClientIdentity,
    headers: &HeaderMap,
) -> Result<String, Status> {
    let is_auth_enabled = handle.auth().is_enabled();
    let by_token = is_auth_enabled && has_token(headers);
    let forwarded = is_from_gateway(headers);
    if !by_token
        && !forwarded
        && let Some(administrator) = identity.administrator()
    {
        return Ok(administrator.user);
    }
    if let Some(user) = auth_info.user_name()
        && is_auth_enabled
        && handle
            .authorize(auth_info, &[RequiredPermission::RootRole])
            .is_ok()
    {
        return Ok(user.to_owned());
    }

    let reason = match (auth_info.user_name(), identity) {
        (Some(user), _) => {
            format!("user {user:?} has neither the root role nor an administrator certificate")
        }
        (None, ClientIdentity::Certificate(_) | ClientIdentity::Gateway(_)) if forwarded => {
            "client certificates are ignored through a gateway".to_owned()
        }
        (None, ClientIdentity::Certificate(_)) => match identity.user() {
            Some(user) => {
                format!("the certificate of {user:?} is not an administrator certificate")
            }
            None => "the client certificate contains no user name".to_owned(),
        },
        (None, _) => "no client certificate was presented".to_owned(),
    };

    let login_hint = if is_auth_enabled {
        ", or log in as a user with the root role"
    } else {
        ""
    };

    Err(Status::new(
        Code::PermissionDenied,
        format!("kvorum: only administrators may do this, but {reason}: {HELP}{login_hint}"),
    ))
}
