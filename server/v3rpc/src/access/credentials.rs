//! Credentials of a call: a token, or else the certificate of the connection.

use std::{future::pending, sync::Arc};

use http::{HeaderMap, HeaderValue};
use kvorum_core::Error;
use kvorum_member::{AuthInfo, MemberHandle};

use crate::access::client_identity::ClientIdentity;
use crate::options::ServerOptions;

/// Metadata keys of a token, in etcd's order.
const TOKEN_KEYS: [&str; 2] = ["token", "authorization"];
/// Optional prefix of a token.
const BEARER: &str = "Bearer ";
/// Header that marks calls forwarded by a JSON gateway.
const GATEWAY_HEADER: &str = "grpcgateway-accept";

/// Returns `true` if the call carries a token.
pub(crate) fn has_token(headers: &HeaderMap) -> bool {
    TOKEN_KEYS.iter().any(|key| headers.contains_key(*key))
}

/// Returns `true` if a JSON gateway, ours or an external one, forwarded the call. The connection's certificate then
/// belongs to the gateway.
pub(crate) fn is_from_gateway(headers: &HeaderMap) -> bool {
    headers.contains_key(GATEWAY_HEADER)
}

/// Credentials of a call. Streams and blocking calls keep them, to check the user again with each step.
#[derive(Clone, Default)]
pub(crate) struct Credentials {
    token: Option<HeaderValue>,
    /// User from the certificate of the connection.
    cert_user: Option<Arc<str>>,
}

impl Credentials {
    /// Reads the credentials from the headers of a call.
    pub(crate) fn read(
        options: &ServerOptions,
        identity: &ClientIdentity,
        headers: &HeaderMap,
    ) -> Self {
        let token = TOKEN_KEYS.iter().find_map(|key| headers.get(*key)).cloned();
        let use_certificate =
            (options.certificate_users || identity.is_local()) && !is_from_gateway(headers);
        let cert_user = identity.user().filter(|_| use_certificate).cloned();
        Self { token, cert_user }
    }

    /// Authenticates the user. A token takes precedence over the certificate, even if it is invalid.
    ///
    /// While authentication is disabled, tokens are ignored, but the certificate's user is still returned, so that a
    /// watch can continue after authentication is enabled if that user may read its keys.
    pub(crate) async fn auth_info(&self, handle: &MemberHandle) -> Result<AuthInfo, Error> {
        let is_enabled = handle.auth().is_enabled();
        if let Some(token) = &self.token {
            if !is_enabled {
                return Ok(AuthInfo::anonymous());
            }
            let text = token.to_str().map_err(|_| Error::InvalidAuthToken)?;
            let text = text.strip_prefix(BEARER).unwrap_or(text);
            // Boxed, as it is not needed while authentication is disabled.
            let auth_info = Box::pin(handle.auth().auth_info_from_token(text)).await?;
            handle.ca().check_user_not_revoked(&auth_info)?;
            return Ok(auth_info);
        }

        let Some(name) = &self.cert_user else {
            return Ok(AuthInfo::anonymous());
        };
        let auth_info = AuthInfo::user(name.clone(), handle.auth().store().revision());
        if is_enabled {
            handle.ca().check_user_not_revoked(&auth_info)?;
        }

        Ok(auth_info)
    }

    /// Waits until the user has been revoked.
    pub(crate) async fn wait_revoked(&self, handle: &MemberHandle) -> Error {
        if self.token.is_none() && self.cert_user.is_none() {
            return pending().await;
        }

        let mut changes = handle.ca().watch_state();
        // An error means that the member has stopped.
        while changes.changed().await.is_ok() {
            // Other errors, such as an expired token, do not end a call.
            if let Err(error @ Error::Ca(_)) = self.auth_info(handle).await {
                return error;
            }
        }

        pending().await
    }
}
