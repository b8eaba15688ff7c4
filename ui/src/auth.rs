//! Authentication state, which determines whether the app or the login page is shown.

use std::time::Duration;

use kvorum_admin_api::queries::SessionQuery;
use kvorum_admin_api::{SessionState, endpoints};
use kvorum_ui_logic::auth::{AuthStatus, Rights, is_authorized, is_idle, user_of};
use kvorum_ui_logic::key_access::KeyAccess;
use leptos::ev;
use leptos::prelude::*;
use leptos::task::spawn_local;

use crate::api::{self, SessionDoubt};
use crate::{settings, tab_storage};

/// Minimum interval between session keep-alives, which are triggered by user input.
const KEEP_ALIVE_INTERVAL_MS: u64 = 4 * 60 * 1000;

/// Delay before the state of the session is requested again, while it is unknown.
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// Local storage key for the signed-in user's name. Other tabs watch it for changes.
const USER: &str = "kvorum.user";
/// Local storage key that says whether the user of the latest session has a password.
const HAS_PASSWORD: &str = "kvorum.has-password";

/// Authentication state, provided as a context.
#[derive(Clone, Copy)]
pub(crate) struct AuthContext {
    pub(crate) status: RwSignal<AuthStatus>,
    /// Whether the session expired while this tab was open.
    pub(crate) expired: RwSignal<bool>,
    /// Whether the user of an idle session has left the Overview to sign in.
    pub(crate) wants_sign_in: RwSignal<bool>,
    /// Whether this tab has not had a session yet.
    fresh: StoredValue<bool>,
    /// Timer that repeats a failed request for the state.
    retry: StoredValue<Option<TimeoutHandle>>,
}

impl AuthContext {
    /// Provides the context and fetches the session state, now and whenever a request is rejected for lack of a
    /// session.
    pub(crate) fn provide() -> Self {
        let auth = Self {
            status: RwSignal::default(),
            expired: RwSignal::new(false),
            wants_sign_in: RwSignal::new(false),
            fresh: StoredValue::new(true),
            retry: StoredValue::new(None),
        };
        provide_context(auth);
        api::on_session_doubt(move |doubt| auth.on_session_doubt(doubt));
        auth.refresh();
        auth.keep_alive_on_input();
        auth.watch_other_tabs();
        auth
    }

    /// Reloads the page when another tab, which shares the session cookie, signs out or signs in as a different user.
    fn watch_other_tabs(self) {
        let listener = window_event_listener(ev::storage, move |event| {
            let user = settings::load(USER).unwrap_or_default();
            let is_user_key = event.key().as_deref() == Some(USER);
            if is_user_key && self.user().unwrap_or_default() != user {
                // Fails only if scripts are not allowed to navigate.
                let _ = window().location().reload();
            }
        });
        on_cleanup(move || listener.remove());
    }

    /// Refetches the session state.
    pub(crate) fn refresh(self) {
        self.retry.get_value().iter().for_each(TimeoutHandle::clear);
        spawn_local(async move {
            match api::call(endpoints::GetSession, &SessionQuery::default()).await {
                Ok(state) => self.set_status(AuthStatus::Known(state)),
                // A failure says nothing about the session, and the page reconnects when the member returns.
                Err(_) if matches!(*self.status.read_untracked(), AuthStatus::Known(_)) => {}
                Err(failure) => {
                    self.set_status(AuthStatus::Failed(failure));
                    self.retry.set_value(
                        set_timeout_with_handle(move || self.refresh(), RETRY_DELAY).ok(),
                    );
                }
            }
        });
    }

    pub(crate) fn set_status(self, status: AuthStatus) {
        if let AuthStatus::Known(SessionState::SignedOut { .. }) = &status
            && self.user().is_some()
        {
            self.expired.set(true);
        }

        if let AuthStatus::Known(SessionState::SignedIn {
            user, has_password, ..
        }) = &status
        {
            settings::save(HAS_PASSWORD, &has_password.to_string());
            tab_storage::set_owner(user);
            settings::save(USER, user);
            self.expired.set(false);
            self.wants_sign_in.set(false);
            self.fresh.set_value(false);
        }

        self.status.set(status);
    }

    /// Signs out, without showing the message for an expired session.
    pub(crate) fn sign_out(self) {
        let question = "Sign out, and discard your unsaved edits of keys?";
        if !tab_storage::edits().is_empty() && window().confirm_with_message(question) != Ok(true) {
            return;
        }

        spawn_local(async move {
            match api::sign_out().await {
                Ok(state) => {
                    tab_storage::clear();
                    settings::save(USER, "");
                    self.status.set(AuthStatus::Known(state));
                    self.expired.set(false);
                }
                // Not repeated, because the session would reappear on a screen that its user has left.
                Err(failure) => self.status.set(AuthStatus::Failed(failure)),
            }
        });
    }

    fn on_session_doubt(self, doubt: SessionDoubt) {
        let has_session = |status: &AuthStatus| is_authorized(status) || is_idle(status);
        if !self.status.with_untracked(has_session) {
            return;
        }

        match doubt {
            SessionDoubt::Rejected => self.refresh(),
            SessionDoubt::MayBeIdle => spawn_local(self.check_idle()),
        }
    }

    /// Finds out whether the session has become idle, or another tab has signed in again, without renewing it.
    async fn check_idle(self) {
        // A failure says nothing about the session, and the Overview reports an unreachable member.
        let query = SessionQuery { passive: true };
        if let Ok(state) = api::call(endpoints::GetSession, &query).await {
            let status = AuthStatus::Known(state);
            let was_idle = self.status.with_untracked(is_idle);
            if is_idle(&status) != was_idle {
                self.set_status(status);
            }
        }
    }

    /// Returns `true` if this tab has not had a session since it was loaded.
    pub(crate) fn is_fresh(self) -> bool {
        self.fresh.get_value()
    }

    /// Returns `true` if the user who last signed in with this browser has no password, as a declared user never has.
    pub(crate) fn last_user_lacks_password() -> bool {
        settings::load(HAS_PASSWORD).as_deref() == Some("false")
    }

    /// Returns `true` if the user is signed in or login is disabled.
    pub(crate) fn can_view(self) -> Memo<bool> {
        Memo::new(move |_| self.status.with(is_authorized))
    }

    /// Returns `true` if the session has timed out, and can read only the Overview's charts and health.
    pub(crate) fn is_idle(self) -> Memo<bool> {
        Memo::new(move |_| self.status.with(is_idle))
    }

    fn user(self) -> Option<String> {
        self.status.with_untracked(user_of)
    }

    /// Returns the signed-in user's name, or `None` if signed out or login is disabled.
    pub(crate) fn current_user(self) -> Memo<Option<String>> {
        Memo::new(move |_| self.status.with(user_of))
    }

    /// Returns `true` if the signed-in user has the root role.
    pub(crate) fn is_root(self) -> Memo<bool> {
        let is_root = |status: &AuthStatus| {
            matches!(
                status,
                AuthStatus::Known(SessionState::SignedIn { is_root: true, .. })
            )
        };
        Memo::new(move |_| self.status.with(is_root))
    }

    /// Returns what the user may do.
    pub(crate) fn rights(self) -> Memo<Rights> {
        Memo::new(move |_| self.status.with(Rights::of))
    }

    /// Returns `true` if the user can read all keys. Views that reveal other users' key names require this.
    pub(crate) fn can_read_all(self) -> bool {
        self.status.with_untracked(Rights::of).can_read_all
    }

    /// Returns `true` if the user can write a key. Without a login, the server rejects all modifications.
    pub(crate) fn can_write(self, key: &[u8]) -> bool {
        self.writable().has_key(key)
    }

    /// Returns `true` if there are keys that the user can write.
    pub(crate) fn can_write_any(self) -> bool {
        self.writable().has_any_under(b"")
    }

    /// Returns `true` if the user can compare all keys under a prefix with a source, and write some of them.
    pub(crate) fn can_change_folder(self, prefix: &[u8]) -> bool {
        self.readable().has_all_under(prefix) && self.writable().has_any_under(prefix)
    }

    pub(crate) fn readable(self) -> KeyAccess {
        self.status.with_untracked(KeyAccess::read)
    }

    pub(crate) fn writable(self) -> KeyAccess {
        self.status.with_untracked(KeyAccess::write)
    }

    /// Keeps the session alive on keyboard and pointer input. Otherwise it would expire while the user only views
    /// pages.
    fn keep_alive_on_input(self) {
        let last_sent_ms = StoredValue::new(api::now_ms());
        let on_input = move || {
            let now_ms = api::now_ms();
            let due = now_ms.saturating_sub(last_sent_ms.get_value()) > KEEP_ALIVE_INTERVAL_MS;
            if due && self.user().is_some() {
                last_sent_ms.set_value(now_ms);
                self.refresh();
            }
        };
        let pointer_listener = window_event_listener(ev::pointerdown, move |_| on_input());
        let key_listener = window_event_listener(ev::keydown, move |_| on_input());

        on_cleanup(move || {
            pointer_listener.remove();
            key_listener.remove();
        });
    }
}

pub(crate) fn use_auth() -> AuthContext {
    expect_context()
}
