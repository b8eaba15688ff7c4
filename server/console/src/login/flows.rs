//! Login by password, certificate or one-time link, and password changes.

use std::sync::Arc;
use std::time::Duration;

use axum::http::{HeaderMap, header};
use bytes::Bytes;
use kvorum_console_api::{
    ChangePasswordRequest, ErrorCode, Secret, SetupLinkCheckResponse, SetupRequest,
};
use kvorum_core::console::{ConsoleError, SESSION_KEY_BYTES};
use kvorum_member::console_changes::{ConsoleRequestError, digest};
use kvorum_member::{AuthenticateError, ConnectionInfo, Error, PasswordError};
use kvorum_proto::kvorumpb::{
    AuditEvent, LoginFailed, PasswordChange, SessionEnd, SessionKey, SetupLinkRedeem,
    console_op::Op,
};
use sha2::{Digest, Sha256};

use super::session::{IDLE_MS, LoginMethod, Session, SessionSigner};
use super::{Gate, Login, password};
use crate::error::ApiError;
use crate::users::store::Password;

/// Longest remaining lifetime of a valid setup link: its own, and an hour for differences between clocks.
const LINK_REMAINING_MAX_MS: i64 = kvorum_member::console_changes::LINK_LIFE_MS + 3_600_000;

/// Time that a login waits for its record in the audit log. Without a quorum it goes on without.
const RECORD_PATIENCE: Duration = Duration::from_secs(1);

fn wrong_credentials(message: &str) -> ApiError {
    ApiError::new(ErrorCode::WrongCredentials, message)
}

fn refusal(error: ConsoleRequestError) -> ApiError {
    let (code, advice) = match error {
        ConsoleRequestError::Refused(refused) => match refused {
            ConsoleError::LinkUnknown | ConsoleError::LinkExpired => (
                ErrorCode::LinkUnusable,
                "create a new one on the member's machine: kvorum admin login-link",
            ),
            ConsoleError::LinkNotNeeded => (
                ErrorCode::LinkUnusable,
                "sign in, or create a link for a new password on the member's machine: kvorum admin login-link",
            ),
            ConsoleError::NoUser => (ErrorCode::NotFound, "it was deleted"),
            ConsoleError::NoPassword => (ErrorCode::LinkUnusable, "then create another link"),
            ConsoleError::PasswordChanged => (ErrorCode::WrongCredentials, "try again"),
            ConsoleError::Malformed => (ErrorCode::Unprocessable, "check what was sent"),
        },
        ConsoleRequestError::Cluster(_) | ConsoleRequestError::NoRandom => {
            (ErrorCode::Unavailable, "try again in a moment")
        }
    };
    ApiError::new(code, format!("{error}; {advice}"))
}

fn too_many() -> ApiError {
    let text = "too many wrong passwords; try again in a minute, or create a link on a member's host: kvorum admin login-link";
    let mut error = ApiError::new(ErrorCode::TooManyAttempts, text);
    error.header = Some((header::RETRY_AFTER, 60.into()));
    error
}

/// Returns a short digest of a user's name.
fn name_digest(user: &str) -> String {
    let digest = Sha256::digest(user.as_bytes());
    let short = digest.iter().take(6);
    short.fold(String::new(), |name, byte| format!("{name}{byte:02x}"))
}

fn hashing_failed(error: PasswordError) -> ApiError {
    ApiError::new(ErrorCode::Unavailable, error.to_string())
}

impl Gate {
    /// Returns an error if the console has no login.
    fn wanted(&self) -> Result<(), ApiError> {
        match self.login {
            Login::Required => Ok(()),
            Login::Off => Err(ApiError::new(
                ErrorCode::Conflict,
                "this console has no login",
            )),
        }
    }

    async fn change(&self, op: Op) -> Result<(), ApiError> {
        self.users.change(op).await.map_err(refusal)
    }

    /// Records an event of another module in the audit log.
    pub(crate) async fn note(&self, event: AuditEvent) -> Result<(), ConsoleRequestError> {
        self.users.change(Op::Audit(event)).await
    }

    /// Replicates a change that a login or its end does not depend on.
    async fn replicate(&self, op: Op) {
        let users = Arc::clone(&self.users);
        let replicated = tokio::spawn(async move {
            if let Err(error) = users.change(op).await {
                tracing::warn!(%error, "a login, or its end, could not be recorded on all members");
            }
        });
        // The task goes on by itself.
        let _ = tokio::time::timeout(RECORD_PATIENCE, replicated).await;
    }

    /// Returns the signer of sessions. The first login of a cluster creates its key.
    async fn signer_or_new(&self) -> Result<SessionSigner, ApiError> {
        if let Some(signer) = self.signer() {
            return Ok(signer);
        }

        let mut key = [0; SESSION_KEY_BYTES];
        getrandom::fill(&mut key).map_err(|_| refusal(ConsoleRequestError::NoRandom))?;
        let key = SessionKey {
            key: Bytes::copy_from_slice(&key),
            ..SessionKey::default()
        };
        self.change(Op::SessionKey(key)).await?;
        self.signer()
            .ok_or_else(|| refusal(ConsoleRequestError::Cluster(Error::Timeout)))
    }

    /// Opens a session, records it, and ends the browser's session before.
    async fn open(
        &self,
        user: &str,
        password_hash: &[u8],
        via: LoginMethod,
        (headers, peer): (&HeaderMap, &ConnectionInfo),
    ) -> Result<Session, ApiError> {
        let detail = match via {
            LoginMethod::Password => "by password",
            LoginMethod::SetupLink => "by setup link",
            LoginMethod::Certificate(_) => "by certificate",
        };
        let signer = self.signer_or_new().await?;
        let session = signer.open(user.to_owned(), password_hash, via, self.users.now_ms())?;
        self.sign_out(headers, peer).await;
        self.replicate(Op::Audit(AuditEvent {
            who: user.to_owned(),
            from: peer.rate_limit_key(),
            what: "sign in".into(),
            result: "ok".into(),
            detail: detail.into(),
            ..AuditEvent::default()
        }))
        .await;
        Ok(session)
    }

    /// Checks a password, and returns the hash that it matches. An unknown user takes the same steps and time as a
    /// known one. `wrong` is the message for a wrong password.
    async fn check_password(
        &self,
        user: &str,
        password: Password,
        peer: &ConnectionInfo,
        wrong: &str,
    ) -> Result<Bytes, ApiError> {
        match self
            .users
            .check_password(peer.address, user.to_owned(), password)
            .await
        {
            Ok(hash) => Ok(hash),
            Err(AuthenticateError::Rejected(Error::AuthFailed)) => {
                let fail = LoginFailed {
                    user: self.recorded_name(user),
                    source: peer.rate_limit_key(),
                    ..LoginFailed::default()
                };
                self.replicate(Op::Fail(fail)).await;
                Err(wrong_credentials(wrong))
            }
            Err(AuthenticateError::TooMany) => Err(too_many()),
            Err(error) => Err(ApiError::new(ErrorCode::Unavailable, error.to_string())),
        }
    }

    /// Returns the name for the audit log. An unknown name may be a password typed into the wrong field, so only its
    /// digest is stored.
    fn recorded_name(&self, user: &str) -> String {
        match self.users.users().user(user) {
            Some(_) => user.to_owned(),
            None => format!("?{}", name_digest(user)),
        }
    }

    /// Opens a session by password.
    pub(super) async fn sign_in(
        &self,
        user: String,
        secret: Secret,
        headers: &HeaderMap,
        peer: &ConnectionInfo,
    ) -> Result<Session, ApiError> {
        self.wanted()?;
        let password = Password::new(secret.0);
        let from = (headers, peer);
        let wrong = "the name or the password is wrong";
        let hash = self.check_password(&user, password, peer, wrong).await?;
        self.open(&user, &hash, LoginMethod::Password, from).await
    }

    /// Opens a session for the user of the connection's certificate.
    pub(super) async fn sign_in_by_certificate(
        &self,
        headers: &HeaderMap,
        peer: &ConnectionInfo,
    ) -> Result<Session, ApiError> {
        self.wanted()?;
        let admin = peer
            .admin
            .as_ref()
            .ok_or_else(|| wrong_credentials("this connection has no administrator certificate"))?;
        let users = self.users.users();
        let user = users.user(&admin.user).ok_or_else(|| {
            wrong_credentials(&format!(
                "the certificate is for {}, and there is no such user; create the user first, without a password",
                admin.user
            ))
        })?;

        let via = LoginMethod::Certificate(admin.serial.clone());
        self.open(&admin.user, &user.password, via, (headers, peer))
            .await
    }

    /// Returns the user of a setup link if it is valid.
    pub(super) fn link(&self, code: &Secret) -> Result<SetupLinkCheckResponse, ApiError> {
        self.wanted()?;
        let console = self.users.console();
        let users = self.users.users();
        let link = console.link(&digest(code.0.as_bytes()), &users, self.users.now_ms());

        // A clock that was ahead has dated a link that lasts this long.
        let link =
            link.and_then(
                |link| match link.expires_unix_ms.saturating_sub(self.users.now_ms()) {
                    ..=LINK_REMAINING_MAX_MS => Ok(link),
                    _ => Err(kvorum_core::console::ConsoleError::LinkExpired),
                },
            );
        let link = link.map_err(|error| refusal(error.into()))?;
        Ok(SetupLinkCheckResponse {
            first_run: link.first_run,
            user: link.user.clone(),
            expires_unix_ms: link.expires_unix_ms,
        })
    }

    /// Sets the password of a setup link's user, and opens a session.
    pub(super) async fn set_up(
        &self,
        setup: SetupRequest,
        headers: &HeaderMap,
        peer: &ConnectionInfo,
    ) -> Result<Session, ApiError> {
        let user = self.link(&setup.code)?.user;
        let password = Password::new(setup.password.0);
        password::check(&password, &user)?;
        let hash = self.users.hash_password(password).await;
        let hash = hash.map_err(hashing_failed)?;
        let redeem = SetupLinkRedeem {
            code: digest(setup.code.0.as_bytes()),
            user: user.clone(),
            password_hash: hash.clone(),
            source: peer.rate_limit_key(),
        };
        self.change(Op::LinkUse(redeem)).await?;
        let via = LoginMethod::SetupLink;
        self.open(&user, &hash, via, (headers, peer)).await
    }

    /// Changes the password of the signed-in user, which ends all other sessions.
    pub(super) async fn change_password(
        &self,
        change: ChangePasswordRequest,
        user: &str,
        (headers, peer): (&HeaderMap, &ConnectionInfo),
    ) -> Result<Session, ApiError> {
        let current = Password::new(change.current.0);
        let new = Password::new(change.new.0);
        password::check(&new, user)?;
        let wrong = "the current password is wrong";
        let old_hash = self.check_password(user, current, peer, wrong).await?;
        let hash = self.users.hash_password(new).await;
        let hash = hash.map_err(hashing_failed)?;
        self.change(Op::Password(PasswordChange {
            user: user.to_owned(),
            old_hash,
            password_hash: hash.clone(),
            source: peer.rate_limit_key(),
        }))
        .await?;
        let via = LoginMethod::Password;
        self.open(user, &hash, via, (headers, peer)).await
    }

    /// Ends the session of a request, so that a copy of its cookie is worthless, too.
    pub(super) async fn sign_out(&self, headers: &HeaderMap, peer: &ConnectionInfo) {
        let session = self.session_of(headers);
        let Some(session) = session.filter(|session| self.is_valid(session, peer)) else {
            return;
        };

        self.remember_ended(&session.id);
        let end = SessionEnd {
            // A copy of the cookie cannot be renewed any more.
            expires_unix_ms: self.users.now_ms().saturating_add(IDLE_MS),
            id: session.id.into(),
            user: session.user,
            source: peer.rate_limit_key(),
        };
        self.replicate(Op::SessionEnd(end)).await;
    }
}
