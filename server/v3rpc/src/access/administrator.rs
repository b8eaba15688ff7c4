//! Identifies administrators. They need an administrator certificate or the `root` role, even while authentication is
//! disabled.

use http::HeaderMap;
use kvorum_member::{Administrator, AuthInfo, MemberHandle, RequiredPermission};

use crate::access::client_identity::ClientIdentity;
use crate::access::credentials::{has_token, is_from_gateway};
use crate::error::{Code, Status};

const CERTIFICATE_ADVICE: &str = "pass --cert and --key with a member's pki/admin.crt and pki/admin.key, or with a \
    certificate from `kvorum cert client NAME --admin`";

/// Returns the calling administrator. `has_cluster_ca` selects the advice.
///
/// As for other calls, a token takes precedence over the connection's certificate while authentication is enabled.
///
/// # Errors
/// Returns `PermissionDenied` with the reason and advice.
pub(crate) fn identify(
    handle: &MemberHandle,
    auth_info: &AuthInfo,
    identity: &ClientIdentity,
    headers: &HeaderMap,
    has_cluster_ca: bool,
) -> Result<Administrator, Status> {
    let is_auth_enabled = handle.auth().is_enabled();
    let by_token = is_auth_enabled && has_token(headers);
    let forwarded = is_from_gateway(headers);
    if !by_token
        && !forwarded
        && let Some(administrator) = identity.administrator()
    {
        return Ok(if identity.is_local() {
            Administrator::Local
        } else {
            Administrator::Certificate(administrator.user)
        });
    }
    if let Some(user) = auth_info.user_name()
        && is_auth_enabled
        && handle
            .authorize(auth_info, &[RequiredPermission::RootRole])
            .is_ok()
    {
        return Ok(Administrator::RootRole(user.to_owned()));
    }

    let reason = match (auth_info.user_name().filter(|_| is_auth_enabled), identity) {
        (None, _) if !has_cluster_ca && is_auth_enabled => "no user was specified".to_owned(),
        (None, _) if !has_cluster_ca => {
            "this cluster has neither its own CA nor authentication".to_owned()
        }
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

    let advice = match (has_cluster_ca, is_auth_enabled) {
        (true, false) => CERTIFICATE_ADVICE.to_owned(),
        (true, true) => format!("{CERTIFICATE_ADVICE}, or log in as a user with the root role"),
        (false, true) => "log in as a user with the root role (--user)".to_owned(),
        (false, false) => "run the command on a member's host without --endpoints, or enable authentication and log in \
            as a user with the root role (--user)".to_owned(),
    };

    Err(Status::new(
        Code::PermissionDenied,
        format!("kvorum: only administrators may do this, but {reason}: {advice}"),
    ))
}
