//! Authentication status, derived from the server's session state.

use kvorum_admin_api::SessionState;

use crate::api::ApiError;

/// What is known about the session.
#[derive(Clone, Debug, Default, PartialEq)]
pub enum AuthStatus {
    /// Request in progress.
    #[default]
    Loading,
    /// The request failed.
    Failed(ApiError),
    /// State returned by the server.
    Known(SessionState),
}

/// What a user may do, which decides the pages and actions that are offered.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Rights {
    pub is_root: bool,
    pub is_observer: bool,
    /// Whether the user is an observer whose other roles cover no key.
    pub is_only_observer: bool,
    pub can_read_all: bool,
    /// Whether there are keys that the user may write.
    pub can_write: bool,
    pub has_password: bool,
}

impl Rights {
    /// Returns the rights of a session. Without a login, all keys can be read and nothing can be changed.
    pub fn of(status: &AuthStatus) -> Self {
        match status {
            AuthStatus::Known(SessionState::SignedIn {
                is_root,
                is_observer,
                has_password,
                readable,
                writable,
                ..
            }) => Self {
                is_root: *is_root,
                is_observer: *is_observer,
                is_only_observer: *is_observer
                    && !is_root
                    && readable.is_empty()
                    && writable.is_empty(),
                can_read_all: *is_root || readable.iter().any(|prefix| prefix.bytes().is_empty()),
                can_write: *is_root || !writable.is_empty(),
                has_password: *has_password,
            },
            _ => Self {
                can_read_all: is_authorized(status),
                ..Self::default()
            },
        }
    }
}

/// Returns `true` if the user is signed in, or no login is required.
pub fn is_authorized(status: &AuthStatus) -> bool {
    matches!(
        status,
        AuthStatus::Known(SessionState::LoginDisabled | SessionState::SignedIn { .. })
    )
}

/// Returns `true` if the session has timed out, and can read only the Overview's charts and health.
pub fn is_idle(status: &AuthStatus) -> bool {
    matches!(
        status,
        AuthStatus::Known(SessionState::SignedOut { is_idle: true, .. })
    )
}

/// Returns the name of the signed-in user.
pub fn user_of(status: &AuthStatus) -> Option<String> {
    match status {
        AuthStatus::Known(SessionState::SignedIn { user, .. }) => Some(user.clone()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn authorization_follows_session_state() {
        let signed_in = SessionState::SignedIn {
            writable: Vec::new(),
            user: "ada".into(),
            is_root: true,
            is_observer: false,
            readable: Vec::new(),
            readable_ranges: Vec::new(),
            has_password: true,
            expires_unix_ms: 0,
        };

        let signed_out = SessionState::SignedOut {
            first_run: false,
            certificate: None,
            is_idle: true,
        };
        assert!(!is_authorized(&AuthStatus::Loading));
        assert!(!is_authorized(&AuthStatus::Known(signed_out)));
        assert!(is_authorized(&AuthStatus::Known(
            SessionState::LoginDisabled
        )));

        let status = AuthStatus::Known(signed_in);
        assert!(is_authorized(&status));
        assert_eq!(user_of(&status).as_deref(), Some("ada"));
    }
}
