//! Login state of this page, which decides between app and login page.

use kvorum_console_api::{ByteString, ErrorCode, SessionState};
use leptos::ev;
use leptos::prelude::*;
use leptos::task::spawn_local;

use crate::api::{self, ApiError};
use crate::{settings, tab_storage};

/// Interval at which user input is reported to the server, to keep the session alive.
const PRESENCE_EVERY_MS: u64 = 4 * 60 * 1000;

/// Storage key of the signed-in user's name, for the other tabs.
const USER: &str = "kvorum.user";

/// Login state.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) enum AuthStatus {
    /// Request in progress.
    #[default]
    Loading,
    /// The request failed.
    Failed(ApiError),
    /// State returned by the server.
    Known(SessionState),
}

/// Login, shared by context.
#[derive(Clone, Copy)]
pub(crate) struct AuthContext {
    pub(crate) standing: RwSignal<AuthStatus>,
    /// The session ended while this page was open.
    pub(crate) expired: RwSignal<bool>,
    /// No session has been used on this page yet.
    fresh: StoredValue<bool>,
}

impl AuthContext {
    /// Requests the login state, and updates it after rejected requests.
    pub(crate) fn provide() -> Self {
        let access = Self {
            standing: RwSignal::default(),
            expired: RwSignal::new(false),
            fresh: StoredValue::new(true),
        };
        provide_context(access);
        api::on_signed_out(move || access.lost());
        access.refresh();
        access.tell_presence();
        access.follow_other_tabs();
        access
    }

    /// Loads the page again when another tab of the browser, which shares the session, signs out or in as somebody else.
    fn follow_other_tabs(self) {
        let stored = window_event_listener(ev::storage, move |event| {
            let user = settings::load(USER).unwrap_or_default();
            let is_about_users = event.key().as_deref() == Some(USER);
            if is_about_users && self.user().unwrap_or_default() != user {
                // Fails only where scripts may not navigate.
                let _ = window().location().reload();
            }
        });
        on_cleanup(move || stored.remove());
    }

    /// Requests the login state again.
    pub(crate) fn refresh(self) {
        spawn_local(async move {
            let told = match api::session().await {
                Ok(state) => AuthStatus::Known(state),
                Err(failure) => AuthStatus::Failed(failure),
            };
            self.take(told);
        });
    }

    /// Stores a new login state.
    pub(crate) fn take(self, told: AuthStatus) {
        if let AuthStatus::Known(SessionState::SignedOut { .. }) = &told
            && self.user().is_some()
        {
            self.expired.set(true);
        }

        if let AuthStatus::Known(SessionState::SignedIn { user, .. }) = &told {
            tab_storage::set_owner(user);
            settings::keep(USER, user);
            self.expired.set(false);
            self.fresh.set_value(false);
        }

        self.standing.set(told);
    }

    /// Signs out, without showing the message for an expired session.
    pub(crate) fn sign_out(self) {
        spawn_local(async move {
            match api::sign_out().await {
                Ok(state) => {
                    tab_storage::clear();
                    settings::keep(USER, "");
                    self.standing.set(AuthStatus::Known(state));
                    self.expired.set(false);
                }
                Err(failure) => self.standing.set(AuthStatus::Failed(failure)),
            }
        });
    }

    /// Called when a request was rejected because it needs a session.
    fn lost(self) {
        if self.admitted_now() {
            self.refresh();
        }
    }

    /// Returns `true` if no session has been used since this page was opened.
    pub(crate) fn is_fresh(self) -> bool {
        self.fresh.get_value()
    }

    /// Returns `true` if the pages may be shown.
    pub(crate) fn can_view(self) -> Memo<bool> {
        Memo::new(move |_| self.standing.with(is_admitted))
    }

    fn admitted_now(self) -> bool {
        self.standing.with_untracked(is_admitted)
    }

    /// Returns the signed-in user.
    fn user(self) -> Option<String> {
        self.standing.with_untracked(user_of)
    }

    /// Returns the signed-in user; `None` if the console has no login.
    pub(crate) fn who(self) -> Memo<Option<String>> {
        Memo::new(move |_| self.standing.with(user_of))
    }

    /// Returns `true` if the signed-in user has the role root.
    pub(crate) fn is_root(self) -> Memo<bool> {
        let is_root = |it: &AuthStatus| {
            matches!(
                it,
                AuthStatus::Known(SessionState::SignedIn { is_root: true, .. })
            )
        };
        Memo::new(move |_| self.standing.with(is_root))
    }

    /// Returns `true` if every key may be read. What names keys of all users is only for those who may.
    pub(crate) fn reads_all(self) -> bool {
        self.may_list(b"")
    }

    /// Returns `true` if the keys under a prefix may be listed.
    pub(crate) fn may_list(self, prefix: &[u8]) -> bool {
        self.standing.with_untracked(|it| match it {
            AuthStatus::Known(SessionState::SignedIn {
                is_root, readable, ..
            }) => *is_root || readable.iter().any(|it| prefix.starts_with(&it.bytes())),
            _ => true,
        })
    }

    /// Returns the error of a request that reads the keys under a prefix, or one key, if the server would refuse it. What
    /// is known here needs no request, which the browser would report as an error.
    pub(crate) fn check_read(self, prefix: &[u8]) -> Result<(), ApiError> {
        if self.may_list(prefix) {
            Ok(())
        } else {
            Err(ApiError {
                code: Some(ErrorCode::Forbidden),
                message: "your roles do not allow you to read these keys".to_owned(),
                request_id: None,
            })
        }
    }

    /// Returns the prefixes and keys that the signed-in user may read, unless the role root permits all.
    pub(crate) fn readable(self) -> Vec<ByteString> {
        self.standing.with_untracked(|it| match it {
            AuthStatus::Known(SessionState::SignedIn { readable, .. }) => readable.clone(),
            _ => Vec::new(),
        })
    }

    /// Reports keyboard and pointer input to the server, as the session would otherwise expire while pages are only
    /// viewed.
    fn tell_presence(self) {
        let told_ms = StoredValue::new(api::now_ms());
        let present = move || {
            let now_ms = api::now_ms();
            let due = now_ms.saturating_sub(told_ms.get_value()) > PRESENCE_EVERY_MS;
            if due && self.user().is_some() {
                told_ms.set_value(now_ms);
                self.refresh();
            }
        };
        let pointed = window_event_listener(ev::pointerdown, move |_| present());
        let typed = window_event_listener(ev::keydown, move |_| present());

        on_cleanup(move || {
            pointed.remove();
            typed.remove();
        });
    }
}

/// Returns the login of this page.
pub(crate) fn use_auth() -> AuthContext {
    expect_context()
}

fn is_admitted(standing: &AuthStatus) -> bool {
    matches!(
        standing,
        AuthStatus::Known(SessionState::LoginDisabled | SessionState::SignedIn { .. })
    )
}

fn user_of(standing: &AuthStatus) -> Option<String> {
    match standing {
        AuthStatus::Known(SessionState::SignedIn { user, .. }) => Some(user.clone()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_servers_word_lets_anybody_in() {
        let signed_in = SessionState::SignedIn {
            user: "ada".into(),
            is_root: true,
            readable: Vec::new(),
            has_password: true,
            ends_unix_ms: 0,
        };

        let signed_out = SessionState::SignedOut {
            first_run: false,
            certificate: None,
        };
        assert!(!is_admitted(&AuthStatus::Loading));
        assert!(!is_admitted(&AuthStatus::Known(signed_out)));
        assert!(is_admitted(&AuthStatus::Known(SessionState::LoginDisabled)));

        let standing = AuthStatus::Known(signed_in);
        assert!(is_admitted(&standing));
        assert_eq!(user_of(&standing).as_deref(), Some("ada"));
    }
}
