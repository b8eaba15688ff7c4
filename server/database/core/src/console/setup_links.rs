//! One-time setup links, which set the first administrator's password, reset a lost one, or sign in a declared user.

use kvorum_proto::AuditOperation;
use kvorum_proto::kvorumpb::{AuditEvent, SetupLink, SetupLinkCreate, SetupLinkRedeem};

use super::persistence::ConsoleTxn;
use super::{ConsoleError, ConsoleStore};
use crate::auth::{AuthStore, ROOT_USER};

/// Length of a SHA-256 digest.
const DIGEST_BYTES: usize = 32;
/// Maximum number of links. The one that expires first is removed first.
const LINKS_MAX: usize = 16;
/// Maximum lifetime of a link, in milliseconds.
const LIFETIME_MAX_MS: i64 = 24 * 60 * 60 * 1000;

impl ConsoleStore {
    /// Returns all links, including expired ones.
    pub fn links(&self) -> impl Iterator<Item = &SetupLink> {
        self.links.values().map(|link| &**link)
    }

    /// Returns the link with this code digest, if it can be used now.
    ///
    /// # Errors
    /// Returns `LinkUnknown` if the link was used or never existed, `LinkExpired` if it has expired at `now_ms` (Unix
    /// milliseconds), and `LinkNotNeeded` if it is for the first administrator and one already exists.
    pub fn link(
        &self,
        digest: &[u8],
        auth: &AuthStore,
        now_ms: i64,
    ) -> Result<&SetupLink, ConsoleError> {
        let link = self.links.get(digest).ok_or(ConsoleError::LinkUnknown)?;
        if now_ms >= link.expires_unix_ms {
            return Err(ConsoleError::LinkExpired);
        }
        if link.first_run && auth.has_administrator() {
            return Err(ConsoleError::LinkNotNeeded);
        }
        Ok(link)
    }
}

impl ConsoleTxn<'_> {
    pub(super) fn create_link(
        &mut self,
        create: &SetupLinkCreate,
        auth: &AuthStore,
    ) -> Result<(), ConsoleError> {
        if create.code.len() != DIGEST_BYTES {
            return Err(ConsoleError::Malformed);
        }

        self.check_link_user(&create.user, &create.key_binding, auth)?;
        if create.first_run && auth.has_administrator() {
            return Err(ConsoleError::LinkNotNeeded);
        }

        // Every declared user can create links, and must not be able to evict those of others.
        let is_replaced =
            |link: &&SetupLink| !link.key_binding.is_empty() && link.user == create.user;
        let replaced = self.console_store.links().find(is_replaced);
        if let Some(digest) = replaced.map(|link| link.digest.clone()) {
            self.remove_link(&digest);
        }

        while self.console_store.links.len() >= LINKS_MAX {
            let links = self.console_store.links.values();
            let oldest = links.min_by_key(|link| (link.expires_unix_ms, link.digest.clone()));
            let Some(digest) = oldest.map(|link| link.digest.clone()) else {
                break;
            };
            self.remove_link(&digest);
        }

        let lifetime_ms = create.lifetime_ms.clamp(0, LIFETIME_MAX_MS);
        self.put_link(SetupLink {
            digest: create.code.clone(),
            expires_unix_ms: self.now_ms.saturating_add(lifetime_ms),
            first_run: create.first_run,
            user: create.user.clone(),
            key_binding: create.key_binding.clone(),
            requester: None,
        });
        self.push_event(AuditEvent {
            actor: create.by.clone(),
            operation: AuditOperation::SetupLinkCreated.into(),
            result: "ok".into(),
            detail: format!("for {}", create.user),
            ..Default::default()
        });
        Ok(())
    }

    /// Redeems a link. The caller sets the password.
    pub(super) fn redeem_link(
        &mut self,
        redeem: &SetupLinkRedeem,
        auth: &AuthStore,
    ) -> Result<(), ConsoleError> {
        let result = self.check_redeem(redeem, auth);
        if result.is_ok() {
            self.remove_link(&redeem.code);
        }

        self.push_event(AuditEvent {
            actor: redeem.user.clone(),
            from: redeem.source.clone(),
            operation: AuditOperation::SetupLinkUsed.into(),
            result: match &result {
                Ok(()) => "ok".to_owned(),
                Err(error) => error.to_string(),
            },
            ..Default::default()
        });
        result
    }

    fn check_redeem(&self, redeem: &SetupLinkRedeem, auth: &AuthStore) -> Result<(), ConsoleError> {
        let link = self.console_store.link(&redeem.code, auth, self.now_ms)?;
        let has_valid_hash = if link.key_binding.is_empty() {
            redeem.password_hash.starts_with(b"$2")
        } else {
            redeem.password_hash.is_empty()
        };
        if link.user != redeem.user || !has_valid_hash {
            return Err(ConsoleError::Malformed);
        }
        // The user may have been deleted since.
        self.check_link_user(&redeem.user, &link.key_binding, auth)
    }

    /// Checks that a link may set a user's password. This is always allowed for root, which is created if necessary:
    /// anyone who can create links controls the host and must be able to regain access.
    fn check_link_user(
        &self,
        user: &str,
        key_binding: &[u8],
        auth: &AuthStore,
    ) -> Result<(), ConsoleError> {
        match auth.user(user) {
            _ if !key_binding.is_empty() => auth
                .is_declared(user)
                .then_some(())
                .ok_or(ConsoleError::NoUser),
            _ if user == ROOT_USER => Ok(()),
            None => Err(ConsoleError::NoUser),
            Some(user) if user.password.is_empty() => Err(ConsoleError::NoPassword),
            Some(_) => Ok(()),
        }
    }
}
