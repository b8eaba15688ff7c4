//! Applies changes to the console tables atomically.

use kvorum_proto::AuditOperation;
use kvorum_proto::kvorumpb::{
    AuditEvent, ConsoleOp, LoginFailed, PasswordChange, Requester, SessionEnd, SessionKey,
    SetupLink, console_op::Op,
};

use super::persistence::ConsoleTxn;
use super::{ConsoleError, ConsoleStore, EventKind, SESSION_KEY_BYTES};
use crate::auth::AuthStore;
use crate::backend::MetadataWrite;

impl ConsoleStore {
    /// Applies a change. Appends the metadata writes to persist to `writes`. After a setup link or a password change,
    /// the caller sets the password of the user in `auth`.
    ///
    /// # Errors
    /// Returns `Malformed` if the operation is missing or invalid, and `RecordChanged` if a record does not have the
    /// expected version. An operation on a setup link or a password also fails if the link cannot be used, the user
    /// does not exist or has no password, or the password has changed in the meantime.
    pub fn apply(
        &mut self,
        change: &ConsoleOp,
        auth: &AuthStore,
        writes: &mut Vec<MetadataWrite>,
    ) -> Result<(), ConsoleError> {
        let mut txn = ConsoleTxn {
            console_store: self,
            writes,
            auth,
            now_ms: change.now_unix_ms,
        };

        match change.op.as_ref() {
            Some(Op::LoginFailed(fail)) => txn.record_failed_login(fail),
            Some(Op::LinkCreate(create)) => return txn.create_link(create, auth),
            Some(Op::LinkRedeem(redeem)) => return txn.redeem_link(redeem, auth),
            Some(Op::SessionKey(change)) => return txn.change_session_key(change),
            Some(Op::Password(change)) => return txn.check_password_change(change, auth),
            Some(Op::Settings(update)) => txn.update_settings(update),
            Some(Op::Record(put)) => return txn.swap_record(put),
            Some(Op::SessionEnd(end)) => txn.end_session(end),
            // Anyone can cause rejected attempts, so they only evict each other.
            Some(Op::Audit(event)) if !event.result.is_empty() && event.result != "ok" => {
                txn.push(EventKind::Rejected, event.clone());
            }
            Some(Op::Audit(event)) => txn.push_event(event.clone()),
            None => return Err(ConsoleError::Malformed),
        }

        Ok(())
    }

    /// Deletes all setup links.
    pub(crate) fn remove_links(&mut self, auth: &AuthStore, writes: &mut Vec<MetadataWrite>) {
        let digests: Vec<_> = self.links.keys().cloned().collect();
        for digest in digests {
            self.delete_link(&digest, auth, writes);
        }
    }

    pub(crate) fn delete_link(
        &mut self,
        digest: &[u8],
        auth: &AuthStore,
        writes: &mut Vec<MetadataWrite>,
    ) {
        self.without_events(auth, writes).remove_link(digest);
    }

    /// Records who has requested a setup link.
    pub(crate) fn set_link_requester(
        &mut self,
        digest: &[u8],
        requester: &Requester,
        auth: &AuthStore,
        writes: &mut Vec<MetadataWrite>,
    ) {
        if let Some(link) = self.links.get(digest) {
            let link = SetupLink {
                requester: Some(Box::new(requester.clone())),
                ..SetupLink::clone(link)
            };
            self.without_events(auth, writes).put_link(link);
        }
    }

    /// Begins a change that records no event, and so needs no time.
    fn without_events<'a>(
        &'a mut self,
        auth: &'a AuthStore,
        writes: &'a mut Vec<MetadataWrite>,
    ) -> ConsoleTxn<'a> {
        ConsoleTxn {
            console_store: self,
            writes,
            auth,
            now_ms: 0,
        }
    }
}

impl ConsoleTxn<'_> {
    fn record_failed_login(&mut self, fail: &LoginFailed) {
        let event = AuditEvent {
            actor: fail.user.clone(),
            from: fail.source.clone(),
            operation: AuditOperation::SignInFailed.into(),
            result: "rejected".into(),
            ..Default::default()
        };
        self.push(EventKind::Rejected, event);
    }

    fn check_password_change(
        &mut self,
        change: &PasswordChange,
        auth: &AuthStore,
    ) -> Result<(), ConsoleError> {
        let user = auth.user(&change.user).ok_or(ConsoleError::NoUser)?;
        if user.password.is_empty() || user.password != change.old_hash {
            return Err(ConsoleError::PasswordChanged);
        }

        self.push_event(AuditEvent {
            actor: change.user.clone(),
            from: change.source.clone(),
            operation: AuditOperation::PasswordChanged.into(),
            result: "ok".into(),
            detail: "other sessions ended".into(),
            ..Default::default()
        });
        Ok(())
    }

    fn change_session_key(&mut self, change: &SessionKey) -> Result<(), ConsoleError> {
        if change.key.len() != SESSION_KEY_BYTES {
            return Err(ConsoleError::Malformed);
        }

        // Two members may propose the first key concurrently.
        if self.console_store.session_key.is_some() && !change.replace {
            return Ok(());
        }

        self.put_session_key(change.key.clone());
        if change.replace {
            self.push_event(AuditEvent {
                actor: change.by.clone(),
                operation: AuditOperation::AllSessionsEnded.into(),
                result: "ok".into(),
                ..Default::default()
            });
        }

        Ok(())
    }

    fn end_session(&mut self, end: &SessionEnd) {
        if self.console_store.has_ended(&end.id) {
            return;
        }

        self.put_ended_session(end.clone());
        self.push_event(AuditEvent {
            actor: end.user.clone(),
            from: end.source.clone(),
            operation: AuditOperation::UserSignedOut.into(),
            result: "ok".into(),
            ..Default::default()
        });
    }
}
