//! Identifies the caller of a request by its session.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};

use axum::http::{HeaderMap, HeaderValue};
use kvorum_core::auth::AuthInfo;
use kvorum_member::ConnectionInfo;

use super::cookie::Cookie;
use super::session::{LoginMethod, Session, SessionSigner};
use crate::users::store::UserStore;

/// Login requirement of the console.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Login {
    /// No login: every client that can connect may use the console.
    #[default]
    Off,
    /// Every route except for those of the login requires a session.
    Required,
}

/// Maximum number of ended sessions that are remembered in memory.
const ENDED_MAX: usize = 256;

/// Login state of a request.
#[derive(Clone, Debug)]
pub(crate) enum Caller {
    /// The console has no login.
    Anybody,
    /// Not signed in.
    Nobody,
    /// Signed in.
    SignedIn(SignedIn),
}

/// User of a request.
#[derive(Clone, Debug)]
pub(crate) struct SignedIn {
    pub(super) session: Arc<Session>,
    auth_info: AuthInfo,
    pub(super) is_root: bool,
}

impl Caller {
    /// Returns the name of the signed-in user.
    pub(crate) fn user(&self) -> Option<&str> {
        match self {
            Self::SignedIn(user) => Some(&user.session.user),
            Self::Anybody | Self::Nobody => None,
        }
    }

    /// Returns `true` for a signed-in user with the role root.
    pub(crate) const fn is_root(&self) -> bool {
        matches!(self, Self::SignedIn(user) if user.is_root)
    }

    /// Returns the user for the permission checks of the store.
    pub(crate) fn auth_info(&self) -> AuthInfo {
        match self {
            Self::SignedIn(user) => user.auth_info.clone(),
            Self::Anybody | Self::Nobody => AuthInfo::anonymous(),
        }
    }
}

/// Login of a console.
pub(crate) struct Gate {
    pub(super) login: Login,
    pub(super) users: Arc<dyn UserStore>,
    pub(super) cookie: Cookie,
    /// Sessions that were ended here, in case the cluster has no quorum to tell the other members.
    ended: Mutex<VecDeque<String>>,
}

impl Gate {
    pub(crate) fn new(login: Login, https: bool, users: Arc<dyn UserStore>) -> Self {
        Self {
            login,
            users,
            cookie: Cookie::session(https),
            ended: Mutex::default(),
        }
    }

    pub(super) fn remember_ended(&self, session: &str) {
        let mut ended = self.ended.lock().unwrap_or_else(PoisonError::into_inner);
        if ended.len() >= ENDED_MAX {
            ended.pop_front();
        }
        ended.push_back(session.to_owned());
    }

    fn has_ended(&self, session: &str) -> bool {
        let ended = self.ended.lock().unwrap_or_else(PoisonError::into_inner);
        ended.iter().any(|it| it == session) || self.users.console().has_ended(session.as_bytes())
    }

    /// Returns the users who can sign in.
    pub(crate) fn users(&self) -> &dyn UserStore {
        &*self.users
    }

    /// Returns the name of the session cookie; `None` on a console without a login.
    pub(crate) fn cookie_name(&self) -> Option<&'static str> {
        (self.login == Login::Required).then_some(self.cookie.name)
    }

    /// Returns the login state of a request.
    pub(crate) fn caller(&self, headers: &HeaderMap, peer: &ConnectionInfo) -> Caller {
        if self.login == Login::Off {
            return Caller::Anybody;
        }
        let session = self.session_of(headers);
        let session = session.filter(|session| self.is_live(session, peer));
        session.map_or(Caller::Nobody, |session| self.signed_in(session))
    }

    pub(super) fn signed_in(&self, session: Session) -> Caller {
        let users = self.users.users();
        Caller::SignedIn(SignedIn {
            auth_info: AuthInfo::console_user(&*session.user, users.revision()),
            is_root: users.is_root(&session.user),
            session: Arc::new(session),
        })
    }

    pub(super) fn signer(&self) -> Option<SessionSigner> {
        let console = self.users.console();
        console.session_key().map(|key| SessionSigner::new(key))
    }

    /// Returns the session in a request's cookie, whether it is valid or not.
    pub(super) fn session_of(&self, headers: &HeaderMap) -> Option<Session> {
        self.signer()?.verify(self.cookie.read(headers)?)
    }

    /// Returns `true` if a session may be used on this connection now.
    fn is_live(&self, session: &Session, peer: &ConnectionInfo) -> bool {
        session.is_active(self.users.now_ms()) && self.is_valid(session, peer)
    }

    /// Returns `true` if a session has not ended, apart from a long time without use.
    pub(super) fn is_valid(&self, session: &Session, peer: &ConnectionInfo) -> bool {
        let users = self.users.users();
        let (Some(signer), Some(user)) = (self.signer(), users.user(&session.user)) else {
            return false;
        };

        let fits = match &session.via {
            LoginMethod::Certificate(serial) => peer
                .admin
                .as_ref()
                .is_some_and(|admin| admin.user == session.user && admin.serial == *serial),
            LoginMethod::Password | LoginMethod::SetupLink => true,
        };
        fits && session.is_young(self.users.now_ms())
            && signer.has_password(session, &user.password)
            && !self.has_ended(&session.id)
    }

    /// Returns `true` while an event stream may continue. A browser that is still in use opens another with its newer
    /// cookie.
    pub(crate) fn may_stream(&self, caller: &Caller, peer: &ConnectionInfo) -> bool {
        match caller {
            Caller::Anybody => self.login == Login::Off,
            Caller::Nobody => false,
            Caller::SignedIn(user) => self.is_live(&user.session, peer),
        }
    }

    /// Returns `true` while long work that this client has begun may continue, also if the client is silent.
    pub(crate) fn may_go_on(&self, caller: &Caller, peer: &ConnectionInfo) -> bool {
        match caller {
            Caller::SignedIn(user) => self.is_valid(&user.session, peer),
            Caller::Anybody | Caller::Nobody => self.may_stream(caller, peer),
        }
    }

    /// Returns the header with a newer cookie for a session that is used, from time to time.
    pub(crate) fn renew(&self, caller: &Caller) -> Option<HeaderValue> {
        let Caller::SignedIn(user) = caller else {
            return None;
        };
        let renewed = user.session.renew(self.users.now_ms())?;
        self.cookie.set(&self.signer()?.sign(&renewed).ok()?)
    }
}
