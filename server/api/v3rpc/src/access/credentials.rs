//! Credentials of a call: a token, or else the certificate of the connection.

use std::future::pending;
use std::sync::Arc;

use http::{HeaderMap, HeaderValue};
use kvorum_core::Error;
use kvorum_member::{AuthInfo, CallerIdentity, Credential, MemberHandle};
use kvorum_telemetry::clients::instances::{ClientConnection, UnidentifiedReason};

use crate::access::client_identity::ClientIdentity;
use crate::error::{Code, Status};
use crate::options::ServerOptions;

/// Metadata keys of a token, in etcd's order.
const TOKEN_KEYS: [&str; 2] = ["token", "authorization"];
/// Optional prefix of a token.
const BEARER: &str = "Bearer ";
/// Header that marks calls forwarded by an external JSON gateway. The connection's certificate then belongs to the
/// gateway.
const GATEWAY_HEADER: &str = "grpcgateway-accept";

/// Credentials of a call. Streams and blocking calls keep them, to check the user again with each step.
#[derive(Clone, Default)]
pub(crate) struct Credentials {
    /// The token, and the connection for which its rejection is recorded.
    token: Option<(HeaderValue, Arc<ClientConnection>)>,
    /// What the connection proves.
    connection: Credential,
    has_cluster_ca: bool,
}

impl Credentials {
    /// Reads the credentials from the headers of a call.
    pub(crate) fn read(
        options: &ServerOptions,
        identity: &ClientIdentity,
        client: &Arc<ClientConnection>,
        headers: &HeaderMap,
    ) -> Self {
        let is_forwarded = headers.contains_key(GATEWAY_HEADER);
        let token = TOKEN_KEYS.iter().find_map(|key| headers.get(*key));
        Self {
            token: token.map(|token| (token.clone(), Arc::clone(client))),
            connection: identity.credential(is_forwarded, options.certificate_users),
            has_cluster_ca: options.client_authenticator.is_some(),
        }
    }

    /// Identifies the caller. A token takes precedence over the certificate, even if it is invalid. While
    /// authentication is disabled, tokens are ignored. An invalid token is recorded as an attempt of the client.
    pub(crate) async fn identify(&self, handle: &MemberHandle) -> Result<CallerIdentity, Error> {
        let result = self.verify(handle).await;
        if let (Err(Error::InvalidAuthToken), Some((_, client))) = (&result, &self.token) {
            client.reject_unidentified(UnidentifiedReason::InvalidToken);
        }
        result
    }

    /// Like [`Self::identify`], for a check that no request has caused. It records nothing.
    async fn verify(&self, handle: &MemberHandle) -> Result<CallerIdentity, Error> {
        let auth = handle.auth();
        let Some((token, _)) = self.token.as_ref().filter(|_| auth.is_enabled()) else {
            return auth.identify(&self.connection);
        };

        let header = token.to_str().map_err(|_| Error::InvalidAuthToken)?;
        let text = header.strip_prefix(BEARER).unwrap_or(header);
        auth.identify(&Credential::Token {
            // Boxed, as most calls have no token.
            user: Box::pin(auth.auth_info_from_token(text)).await?,
            has_cluster_ca: self.has_cluster_ca,
        })
    }

    /// Returns the caller's identity for permission checks.
    pub(crate) async fn auth_info(&self, handle: &MemberHandle) -> Result<AuthInfo, Error> {
        Ok(self.identify(handle).await?.auth_info)
    }

    /// Waits until the user has been revoked, or the key has lost the rights of its own with which the call has begun.
    pub(crate) async fn wait_revoked(&self, handle: &MemberHandle) -> Status {
        if self.token.is_none() && self.connection == Credential::None {
            return pending().await;
        }

        let has_own_rights = || {
            let caller = handle.auth().identify(&self.connection);
            caller.is_ok_and(|caller| caller.auth_info.is_internal())
        };
        let mut changes = handle.watch_ca_state();
        let had_own_rights = has_own_rights();

        // An error means that the member has stopped.
        while changes.changed().await.is_ok() {
            // Other errors, such as an expired token, do not end a call.
            if let Err(error @ Error::Ca(_)) = self.verify(handle).await {
                return error.into();
            }
            // etcd's clients resume a watch after this code, and the user's roles then apply to it.
            if had_own_rights && !has_own_rights() {
                let text =
                    "kvorum: this certificate now has the rights of its user; repeat the call";
                return Status::new(Code::Unavailable, text);
            }
        }

        pending().await
    }
}
