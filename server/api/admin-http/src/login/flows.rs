//! Login by password, certificate or one-time link, and password changes.

use std::time::Duration;

use axum::http::HeaderMap;
use bytes::Bytes;
use data_encoding::HEXLOWER;
use kvorum_admin::{password, session_epoch};
use kvorum_admin_api::{
    ChangePasswordRequest, ErrorCode, Secret, SetupLinkCheckResponse, SetupRequest,
};
use kvorum_core::console::{ConsoleError, SESSION_KEY_BYTES};
use kvorum_member::console_tables::{ConsoleRequestError, LINK_LIFETIME_MS, digest};
use kvorum_member::{AdminError, AuthenticateError, ConnectionInfo, Error, PasswordError};
use kvorum_proto::AuditOperation;
use kvorum_proto::kvorumpb::{
    AuditEvent, LoginFailed, PasswordChange, SessionEnd, SessionKey, SetupLink, SetupLinkRedeem,
    console_op::Op,
};
use kvorum_types::Timestamp;
use sha2::{Digest, Sha256};
use zeroize::Zeroizing;

use super::session::{IDLE_TIMEOUT, LoginMethod, Session, SessionSigner};
use super::{Gate, Login};

/// Maximum remaining lifetime of a valid setup link: its full lifetime plus an hour of clock skew.
const LINK_REMAINING_MAX: Duration =
    Duration::from_millis(LINK_LIFETIME_MS.unsigned_abs() + 3_600_000);

/// How long a login waits for its audit event. After that it proceeds, so that logins work without a quorum.
const AUDIT_TIMEOUT: Duration = Duration::from_secs(1);

fn invalid_credentials(message: &str) -> AdminError {
    AdminError::new(ErrorCode::InvalidCredentials, message)
}

fn api_error(error: ConsoleRequestError) -> AdminError {
    let (code, advice) = match error {
        ConsoleRequestError::Rejected(rejection) => match rejection {
            ConsoleError::LinkUnknown | ConsoleError::LinkExpired => (
                ErrorCode::InvalidSetupLink,
                "create a new one on the member's host: kvorum admin login-link",
            ),
            ConsoleError::LinkNotNeeded => (
                ErrorCode::InvalidSetupLink,
                "sign in, or create a password reset link on the member's host: kvorum admin login-link",
            ),
            ConsoleError::NoUser => (ErrorCode::NotFound, "it was deleted"),
            ConsoleError::NoPassword => (ErrorCode::InvalidSetupLink, "then create another link"),
            ConsoleError::PasswordChanged => (ErrorCode::InvalidCredentials, "try again"),
            ConsoleError::Malformed => (ErrorCode::Unprocessable, "check the request"),
            ConsoleError::RecordChanged => (ErrorCode::Conflict, "try again"),
        },
        ConsoleRequestError::Cluster(_) | ConsoleRequestError::NoRandom => {
            (ErrorCode::Unavailable, "try again in a moment")
        }
    };
    AdminError::new(code, format!("{error}; {advice}"))
}

fn too_many_attempts() -> AdminError {
    let text = "too many failed logins; try again in a minute, or create a link on a member's host: kvorum \
        admin login-link";
    AdminError::new(ErrorCode::TooManyAttempts, text)
}

/// Returns a short digest of a user name.
fn name_digest(user: &str) -> String {
    let digest = Sha256::digest(user.as_bytes());
    HEXLOWER.encode(&digest[..6])
}

fn hashing_failed(error: PasswordError) -> AdminError {
    AdminError::unavailable(error.to_string())
}

impl Gate {
    /// Returns an error if the console has no login.
    fn require_login(&self) -> Result<(), AdminError> {
        match self.login {
            Login::Required => Ok(()),
            Login::Off => Err(AdminError::conflict("this console has no login")),
        }
    }

    /// Returns an error if the user is revoked. Call it after verifying the credentials, so that only the user learns
    /// of the revocation.
    fn require_accepted(&self, user: &str) -> Result<(), AdminError> {
        let identified = self.identify(user).map(drop);
        identified.map_err(|_| invalid_credentials("this user is revoked: ask an administrator"))
    }

    async fn change(&self, op: Op) -> Result<(), AdminError> {
        self.member.console_change(op).await.map_err(api_error)
    }

    /// Replicates a change on a best-effort basis. Signing in and out must not depend on it.
    async fn replicate(&self, op: Op) {
        let member = self.member.clone();
        let replicated = tokio::spawn(async move {
            if let Err(error) = member.console_change(op).await {
                tracing::warn!(%error, "failed to replicate login or logout");
            }
        });
        // After a timeout, the task continues in the background.
        let _ = tokio::time::timeout(AUDIT_TIMEOUT, replicated).await;
    }

    /// Returns the session signer. The cluster's first login creates the signing key.
    async fn get_or_create_signer(&self) -> Result<SessionSigner, AdminError> {
        if let Some(signer) = self.signer() {
            return Ok(signer);
        }

        let mut key = [0; SESSION_KEY_BYTES];
        getrandom::fill(&mut key).map_err(|_| api_error(ConsoleRequestError::NoRandom))?;
        let key = SessionKey {
            key: Bytes::copy_from_slice(&key),
            ..SessionKey::default()
        };
        self.change(Op::SessionKey(key)).await?;
        self.signer()
            .ok_or_else(|| api_error(ConsoleRequestError::Cluster(Error::Timeout)))
    }

    /// Opens and audits a session, ending the browser's previous one.
    async fn open(
        &self,
        user: &str,
        password_hash: &[u8],
        via: LoginMethod,
        headers: &HeaderMap,
        peer: &ConnectionInfo,
    ) -> Result<Session, AdminError> {
        self.require_accepted(user)?;

        let detail = match via {
            LoginMethod::Password => kvorum_admin::access_list::BY_PASSWORD,
            LoginMethod::SetupLink => "by setup link",
            LoginMethod::Certificate(_) => "by certificate",
            LoginMethod::DeclaredKey(_) => "by the link of a declared key",
        };
        let signer = self.get_or_create_signer().await?;
        let epoch = session_epoch::current(&self.member, user);
        let session = signer.open(user.to_owned(), password_hash, via, epoch, self.now())?;
        self.sign_out(headers, peer).await;
        self.replicate(Op::Audit(AuditEvent {
            actor: user.to_owned(),
            from: peer.rate_limit_key(),
            operation: AuditOperation::UserSignedIn.into(),
            result: "ok".into(),
            detail: detail.into(),
            ..AuditEvent::default()
        }))
        .await;
        Ok(session)
    }

    /// Verifies a password and returns the stored hash. An unknown user takes the same steps and time as a known one.
    /// `error_message` is returned for invalid credentials.
    async fn check_password(
        &self,
        user: &str,
        password: Zeroizing<String>,
        peer: &ConnectionInfo,
        error_message: &str,
    ) -> Result<Bytes, AdminError> {
        match self
            .member
            .auth()
            .check_password(peer.address, user, password)
            .await
        {
            Ok(hash) => Ok(hash),
            Err(AuthenticateError::Rejected(Error::AuthFailed)) => {
                let fail = LoginFailed {
                    user: self.recorded_name(user),
                    source: peer.rate_limit_key(),
                };
                self.replicate(Op::LoginFailed(fail)).await;
                Err(invalid_credentials(error_message))
            }
            Err(AuthenticateError::TooMany) => Err(too_many_attempts()),
            Err(error) => Err(AdminError::unavailable(error.to_string())),
        }
    }

    /// Returns the name for the audit log. An unknown name may be a password typed into the wrong field, so only its
    /// digest is stored.
    fn recorded_name(&self, user: &str) -> String {
        match self.member.auth().store().user(user) {
            Some(_) => user.to_owned(),
            None => format!("?{}", name_digest(user)),
        }
    }

    /// Opens a session by password.
    pub(crate) async fn sign_in(
        &self,
        user: String,
        secret: Secret,
        headers: &HeaderMap,
        peer: &ConnectionInfo,
    ) -> Result<Session, AdminError> {
        self.require_login()?;
        let password = Zeroizing::new(secret.0);
        let error_message = "invalid user name or password";
        let hash = self
            .check_password(&user, password, peer, error_message)
            .await?;
        self.open(&user, &hash, LoginMethod::Password, headers, peer)
            .await
    }

    /// Opens a session for the user of the connection's certificate.
    pub(crate) async fn sign_in_by_certificate(
        &self,
        headers: &HeaderMap,
        peer: &ConnectionInfo,
    ) -> Result<Session, AdminError> {
        self.require_login()?;
        let admin = peer.admin.as_ref().ok_or_else(|| {
            invalid_credentials("this connection has no administrator certificate")
        })?;
        let users = self.member.auth().store();
        let user = users.user(&admin.user).ok_or_else(|| {
            invalid_credentials(&format!(
                "the certificate is for {}, but no such user exists; create the user first, without a password",
                admin.user
            ))
        })?;

        let via = LoginMethod::Certificate(admin.serial.clone());
        self.open(&admin.user, &user.password, via, headers, peer)
            .await
    }

    /// Returns the user of a setup link if it is valid.
    pub(crate) fn link(&self, code: &Secret) -> Result<SetupLinkCheckResponse, AdminError> {
        let link = self.valid_link(code)?;
        Ok(SetupLinkCheckResponse {
            first_run: link.first_run,
            is_declared: !link.key_binding.is_empty(),
            user: link.user,
            expires_unix_ms: link.expires_unix_ms,
        })
    }

    fn valid_link(&self, code: &Secret) -> Result<SetupLink, AdminError> {
        self.require_login()?;
        let console = self.member.console();
        let users = self.member.auth().store();
        let link = console.link(&digest(code.0.as_bytes()), &users, self.now().unix_ms());

        // A link that is valid for longer was created while the clock was ahead.
        let link = link
            .and_then(|link| {
                let remaining = Timestamp::from_unix_ms(link.expires_unix_ms).since(self.now());
                if remaining <= LINK_REMAINING_MAX {
                    Ok(link)
                } else {
                    Err(ConsoleError::LinkExpired)
                }
            })
            .map_err(|error| api_error(error.into()))?;
        self.require_accepted(&link.user)?;

        let binding = HEXLOWER.encode(&link.key_binding);
        if !binding.is_empty() && !self.is_bound(&link.user, &binding) {
            let message =
                "the key that has requested this link has lost its access: ask an administrator";
            return Err(AdminError::new(ErrorCode::InvalidSetupLink, message));
        }
        Ok(link.clone())
    }

    /// Sets the password of a setup link's user, unless that user is declared, and opens a session.
    pub(crate) async fn set_up(
        &self,
        setup: SetupRequest,
        headers: &HeaderMap,
        peer: &ConnectionInfo,
    ) -> Result<Session, AdminError> {
        let SetupLink {
            user, key_binding, ..
        } = self.valid_link(&setup.code)?;
        let password = Zeroizing::new(setup.password.0);
        let (hash, via) = if key_binding.is_empty() {
            password::check(&password)?;
            let hash = self.member.auth().hash_password(password).await;
            (hash.map_err(hashing_failed)?, LoginMethod::SetupLink)
        } else if password.is_empty() {
            let binding = HEXLOWER.encode(&key_binding);
            (Bytes::new(), LoginMethod::DeclaredKey(binding))
        } else {
            return Err(AdminError::unprocessable(
                "a declared user has no password: omit it",
            ));
        };

        let redeem = SetupLinkRedeem {
            code: digest(setup.code.0.as_bytes()),
            user: user.clone(),
            password_hash: hash.clone(),
            source: peer.rate_limit_key(),
        };
        self.change(Op::LinkRedeem(redeem)).await?;
        self.open(&user, &hash, via, headers, peer).await
    }

    /// Changes the password of the signed-in user, which ends all other sessions.
    pub(crate) async fn change_password(
        &self,
        change: ChangePasswordRequest,
        user: &str,
        headers: &HeaderMap,
        peer: &ConnectionInfo,
    ) -> Result<Session, AdminError> {
        let current = Zeroizing::new(change.current.0);
        let new = Zeroizing::new(change.new.0);
        password::check(&new)?;
        let error_message = "the current password is incorrect";
        let old_hash = self
            .check_password(user, current, peer, error_message)
            .await?;
        let hash = self
            .member
            .auth()
            .hash_password(new)
            .await
            .map_err(hashing_failed)?;
        self.change(Op::Password(PasswordChange {
            user: user.to_owned(),
            old_hash,
            password_hash: hash.clone(),
            source: peer.rate_limit_key(),
        }))
        .await?;
        let via = LoginMethod::Password;
        self.open(user, &hash, via, headers, peer).await
    }

    /// Ends the request's session on the server, which also invalidates any copy of the cookie.
    pub(crate) async fn sign_out(&self, headers: &HeaderMap, peer: &ConnectionInfo) {
        let session = self.session_of(headers);
        let is_usable =
            |session: &Session| self.is_valid(session, peer) || self.may_idle(session, peer);
        let Some(session) = session.filter(is_usable) else {
            return;
        };

        self.remember_ended(&session.id);
        let end = SessionEnd {
            // The cookie can no longer be renewed, so every copy is idle within the timeout. An idle session is rejected
            // once its entry may have been evicted.
            expires_unix_ms: (self.now() + IDLE_TIMEOUT).unix_ms(),
            id: session.id.into(),
            user: session.user,
            source: peer.rate_limit_key(),
        };
        self.replicate(Op::SessionEnd(end)).await;
    }
}
