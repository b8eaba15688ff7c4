//! Applies the changes of a form so that it can be submitted again after a failure.

use std::sync::{Arc, Mutex, PoisonError};

use kvorum_admin_api::{ErrorCode, UserChange};

use super::changes::{command, commands};
use crate::api::ApiError;
use crate::components::dialogs::confirm::SendChange;
use crate::components::dialogs::confirm::form::FormOutcome;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Applied,
    /// The response was lost, or the cluster lost its leader.
    Unknown,
}

/// The changes that one open form has sent. Clones share them.
#[derive(Clone)]
pub(super) struct Attempts {
    send: SendChange<UserChange>,
    sent: Arc<Mutex<Vec<(UserChange, Outcome)>>>,
}

impl Attempts {
    pub(super) fn new(send: SendChange<UserChange>) -> Self {
        Self {
            send,
            sent: Arc::default(),
        }
    }

    /// Applies changes in order, and stops at the first failure. Those that an earlier attempt has applied are skipped.
    pub(super) async fn apply(self, changes: Vec<UserChange>) -> Result<FormOutcome, ApiError> {
        self.check_nothing_withdrawn(&changes)?;

        for (index, change) in changes.iter().enumerate() {
            if let Err(mut error) = self.apply_one(change).await {
                if index > 0 {
                    error.message +=
                        &format!(" (already applied: {})", commands(&changes[..index]));
                }
                return Err(error);
            }
        }
        Ok(FormOutcome::Close)
    }

    /// If the user has edited the form so that it lacks a change of an earlier attempt, a success would hide that this change
    /// stays. Only a role without permissions is harmless.
    fn check_nothing_withdrawn(&self, changes: &[UserChange]) -> Result<(), ApiError> {
        let sent = self.sent.lock().unwrap_or_else(PoisonError::into_inner);
        let withdrawn = sent.iter().find(|(sent, _)| {
            !matches!(sent, UserChange::AddRole { .. }) && !changes.contains(sent)
        });
        let Some((change, _)) = withdrawn else {
            return Ok(());
        };

        Err(ApiError::invalid_input(&format!(
            "an earlier attempt may have applied this: {}. Close the form, and review the list",
            command(change)
        )))
    }

    async fn apply_one(&self, change: &UserChange) -> Result<(), ApiError> {
        let earlier = self.outcome_of(change);
        if earlier == Some(Outcome::Applied) {
            return Ok(());
        }

        match (self.send)(change.clone()).await {
            Ok(()) => {}
            // The repetition conflicts with the attempt whose response was lost.
            Err(error) if earlier.is_some() && error.code == Some(ErrorCode::Conflict) => {}
            Err(error) => {
                if error.has_unknown_outcome() {
                    self.record(change, Outcome::Unknown);
                }
                return Err(error);
            }
        }

        self.record(change, Outcome::Applied);
        Ok(())
    }

    fn outcome_of(&self, change: &UserChange) -> Option<Outcome> {
        let sent = self.sent.lock().unwrap_or_else(PoisonError::into_inner);
        let latest = sent.iter().rfind(|(sent, _)| sent == change);
        latest.map(|(_, outcome)| *outcome)
    }

    fn record(&self, change: &UserChange, outcome: Outcome) {
        let mut sent = self.sent.lock().unwrap_or_else(PoisonError::into_inner);
        sent.push((change.clone(), outcome));
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::future::ready;

    use super::*;
    use crate::api::now;
    use crate::components::dialogs::confirm::ChangeFuture;

    thread_local! {
        static ROLES: RefCell<Vec<String>> = RefCell::default();
    }

    /// Adds a role. The role `invalid` is rejected, and the response for `lost` does not arrive.
    fn send(change: UserChange) -> ChangeFuture {
        let UserChange::AddRole { name } = change else {
            unreachable!("the tests only add roles");
        };
        let result = ROLES.with_borrow_mut(|roles| {
            if name == "invalid" {
                return Err(ApiError::unprocessable("invalid"));
            }
            if roles.contains(&name) {
                return Err(ApiError {
                    code: Some(ErrorCode::Conflict),
                    ..ApiError::unprocessable("exists")
                });
            }

            roles.push(name.clone());
            if name == "lost" {
                return Err(ApiError::unreachable());
            }
            Ok(())
        });
        Box::pin(ready(result))
    }

    fn submit(attempts: &Attempts, names: &[&str]) -> Result<(), String> {
        let add = |name: &&str| UserChange::AddRole {
            name: (*name).to_owned(),
        };
        let result = now(attempts.clone().apply(names.iter().map(add).collect()));
        result.map(drop).map_err(|error| error.message)
    }

    #[test]
    fn repetition_continues_after_the_applied_changes() {
        let attempts = Attempts::new(send);
        assert_eq!(
            submit(&attempts, &["a", "invalid"]),
            Err("invalid (already applied: etcdctl role add a)".to_owned())
        );
        submit(&attempts, &["a", "lost", "b"]).expect_err("a response is lost");
        assert_eq!(submit(&attempts, &["a", "lost", "b"]), Ok(()));
        assert_eq!(ROLES.take(), ["a", "lost", "b"]);
    }

    #[test]
    fn does_not_hide_a_grant_that_the_form_has_lost() {
        let attempts = Attempts::new(send);
        let grant = UserChange::GrantRole {
            user: "ada".into(),
            role: "root".into(),
        };
        attempts.record(&grant, Outcome::Unknown);

        let error = submit(&attempts, &[]).expect_err("the grant may stay");
        assert!(error.contains("user grant-role ada root"), "{error}");
    }

    #[test]
    fn conflict_with_another_form_stays_a_conflict() {
        assert_eq!(submit(&Attempts::new(send), &["taken"]), Ok(()));

        let attempts = Attempts::new(send);
        for _ in 0..2 {
            assert_eq!(submit(&attempts, &["taken"]), Err("exists".to_owned()));
        }
    }
}
