//! The console's replicated tables: audit log, session key and setup links.

use std::sync::Arc;
use std::time::Duration;

use data_encoding::HEXLOWER;
use kvorum_core::Error;
use kvorum_core::auth::AuthInfo;
use kvorum_core::ca::login_binding;
use kvorum_core::command_result::CommandResult;
use kvorum_core::console::{ConsoleError, ConsoleStore, SESSION_KEY_BYTES};
use kvorum_proto::kvorumpb::command::Op as Command;
use kvorum_proto::kvorumpb::console_op::Op;
use kvorum_proto::kvorumpb::{AuditEvent, ConsoleOp, DeclaredKey, SessionKey, SetupLinkCreate};
use kvorum_types::Timestamp;
use sha2::{Digest, Sha256};

use crate::handle::MemberHandle;
use crate::state::replica_channel::mismatched_response;

/// Lifetime of a setup link, in milliseconds.
pub const LINK_LIFETIME_MS: i64 = 15 * 60 * 1000;
/// Length of a setup link's random code.
const CODE_BYTES: usize = 16;

/// Error from changing the console's tables.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConsoleRequestError {
    /// The state machine rejected the change.
    #[error(transparent)]
    Rejected(#[from] ConsoleError),
    /// The cluster is not available.
    #[error(transparent)]
    Cluster(#[from] Error),
    /// The system's random number generator failed.
    #[error("failed to generate random bytes")]
    NoRandom,
}

/// New setup link. Its code is shown once and not stored.
#[derive(Clone, PartialEq, Eq)]
pub struct SetupLink {
    /// Code, the part of the URL after `/setup#`.
    pub code: String,
    /// Expiry time.
    pub expires: Timestamp,
}

impl std::fmt::Debug for SetupLink {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SetupLink")
            .field("expires", &self.expires)
            .finish_non_exhaustive()
    }
}

impl MemberHandle {
    /// Returns the console's tables as applied by this member.
    #[must_use]
    pub fn console(&self) -> Arc<ConsoleStore> {
        self.shared.replicated.view().console.clone()
    }

    /// Creates the session signing key if there is none, so that later logins need no quorum.
    ///
    /// # Errors
    /// Returns `NoRandom` if no key can be generated, and the errors of `console_change`.
    pub async fn create_session_key(&self) -> Result<(), ConsoleRequestError> {
        if self.console().session_key().is_some() {
            return Ok(());
        }
        let key = SessionKey {
            key: random::<SESSION_KEY_BYTES>()?.to_vec().into(),
            ..SessionKey::default()
        };
        self.console_change(Op::SessionKey(key)).await
    }

    /// Appends an event to the audit log. It must not contain secrets.
    ///
    /// # Errors
    /// Returns `Cluster` if the event cannot be replicated, as without a quorum.
    pub async fn audit(&self, mut event: AuditEvent) -> Result<(), ConsoleRequestError> {
        // The event of a rejected request quotes it.
        for text in [&mut event.detail, &mut event.result] {
            *text = kvorum_pki::redact::message(text);
        }

        self.console_change(Op::Audit(event)).await
    }

    /// Replicates a change to the console's tables, stamped with the cluster time.
    ///
    /// # Errors
    /// Returns `Rejected` if the state machine rejects the change, and `Cluster` with the errors of `propose`.
    pub async fn console_change(&self, op: Op) -> Result<(), ConsoleRequestError> {
        self.console_change_as(&AuthInfo::internal(), op).await
    }

    /// Like `console_change`, on behalf of a user, who must have the root role when the change is applied.
    pub(crate) async fn console_change_as(
        &self,
        caller: &AuthInfo,
        op: Op,
    ) -> Result<(), ConsoleRequestError> {
        let change = ConsoleOp {
            now_unix_ms: self.time().now.unix_ms(),
            op: Some(op),
        };
        let command = Command::Console(Box::new(change));
        match self.propose(caller, command).await? {
            CommandResult::Console(result) => Ok(result?),
            _ => mismatched_response(),
        }
    }

    /// Creates a one-time link that sets the password of `user`. With `first_run`, it is only usable while no
    /// administrator exists. `by` is the requester recorded in the audit log.
    ///
    /// # Errors
    /// Returns an error if the user does not exist or, other than root, has no password; if `first_run` is requested
    /// and there is an administrator; or if the cluster is not available.
    pub async fn create_setup_link(
        &self,
        first_run: bool,
        user: &str,
        by: &str,
    ) -> Result<SetupLink, ConsoleRequestError> {
        self.create_link(SetupLinkCreate {
            first_run,
            user: user.to_owned(),
            by: by.to_owned(),
            ..SetupLinkCreate::default()
        })
        .await
    }

    /// Creates a one-time link that signs in the holder of a declared key.
    ///
    /// # Errors
    /// Returns an error if the user is no longer declared, or the cluster is not available.
    pub async fn create_key_link(
        &self,
        key: &DeclaredKey,
    ) -> Result<SetupLink, ConsoleRequestError> {
        self.create_link(SetupLinkCreate {
            user: key.user.clone(),
            by: key.user.clone(),
            key_binding: login_binding(key),
            ..SetupLinkCreate::default()
        })
        .await
    }

    async fn create_link(&self, link: SetupLinkCreate) -> Result<SetupLink, ConsoleRequestError> {
        let code = hex_code(&random::<CODE_BYTES>()?);
        let create = SetupLinkCreate {
            code: digest(code.as_bytes()),
            lifetime_ms: LINK_LIFETIME_MS,
            ..link
        };

        let expires = self.time().now + Duration::from_millis(LINK_LIFETIME_MS.unsigned_abs());
        self.console_change(Op::LinkCreate(create)).await?;
        Ok(SetupLink { code, expires })
    }

    /// Invalidates all console sessions by replacing the signing key.
    ///
    /// # Errors
    /// Returns `NoRandom` if no key can be generated, and the errors of `console_change`.
    pub async fn end_console_sessions(&self, by: &str) -> Result<(), ConsoleRequestError> {
        let change = SessionKey {
            key: random::<SESSION_KEY_BYTES>()?.to_vec().into(),
            replace: true,
            by: by.to_owned(),
        };
        self.console_change(Op::SessionKey(change)).await
    }
}

/// Returns the SHA-256 digest under which the code of a setup link is stored.
#[must_use]
pub fn digest(secret: &[u8]) -> prost::bytes::Bytes {
    prost::bytes::Bytes::copy_from_slice(&Sha256::digest(secret))
}

fn random<const BYTES: usize>() -> Result<[u8; BYTES], ConsoleRequestError> {
    let mut bytes = [0; BYTES];
    getrandom::fill(&mut bytes).map_err(|_| ConsoleRequestError::NoRandom)?;
    Ok(bytes)
}

/// Formats a code as hexadecimal, which needs no URL encoding and can be selected with a double click.
fn hex_code(code: &[u8]) -> String {
    HEXLOWER.encode(code)
}
