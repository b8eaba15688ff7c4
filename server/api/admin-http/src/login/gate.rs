//! Identifies the caller of a request by its session.

use std::collections::VecDeque;
#[cfg(test)]
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use axum::http::{HeaderMap, HeaderValue};
use kvorum_admin::{Actor, session_epoch};
use kvorum_core::auth::AuthInfo;
use kvorum_core::ca::login_binding;
use kvorum_member::{
    AdminError, Administrator, CallerIdentity, ConnectionInfo, Credential, Error, MemberHandle,
};
use kvorum_types::Timestamp;

use super::cookie::Cookie;
use super::session::{LoginMethod, Session, SessionSigner};

/// Login requirement of the console.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Login {
    /// No login: every client that can connect may use the console.
    #[default]
    Off,
    /// Every route except the login routes requires a session.
    Required,
}

/// Maximum number of ended sessions that are remembered in memory.
const ENDED_MAX: usize = 256;

/// Login state of a request.
#[derive(Clone, Debug)]
pub(crate) enum ConsoleCaller {
    /// Login is disabled for this console.
    AuthDisabled,
    /// Not signed in.
    Anonymous,
    /// Signed in.
    SignedIn(SignedIn),
    /// Has a session that is no longer active. It has no user's rights, and may use only the `Dashboard` routes.
    Idle(Arc<Session>),
    /// Client of the admin socket or the client port. It has no session, and all rights.
    Administrator(Administrator, AuthInfo),
    /// Other user on the client port. It has no session, and may use only a few routes, such as those of `kvorum keys`.
    Client(Client),
}

/// User on the client port who is no administrator.
#[derive(Clone, Debug)]
pub(crate) struct Client {
    auth_info: AuthInfo,
    is_observer: bool,
    pub(crate) is_declared: bool,
}

/// Signed-in user of a request.
#[derive(Clone, Debug)]
pub(crate) struct SignedIn {
    pub(crate) session: Arc<Session>,
    auth_info: AuthInfo,
    pub(crate) is_root: bool,
    is_observer: bool,
}

impl ConsoleCaller {
    /// Returns the name of the signed-in user.
    pub(crate) fn user(&self) -> Option<&str> {
        match self {
            Self::SignedIn(user) => Some(&user.session.user),
            Self::Client(client) => client.auth_info.user_name(),
            Self::Administrator(administrator, _) => Some(administrator.name()),
            Self::AuthDisabled | Self::Anonymous | Self::Idle(_) => None,
        }
    }

    /// Returns `true` for a signed-in user with the root role, and for an administrator.
    pub(crate) const fn is_root(&self) -> bool {
        matches!(
            self,
            Self::Administrator(..) | Self::SignedIn(SignedIn { is_root: true, .. })
        )
    }

    /// Returns `true` for a user with the observer role.
    pub(crate) const fn is_observer(&self) -> bool {
        matches!(
            self,
            Self::SignedIn(SignedIn {
                is_observer: true,
                ..
            }) | Self::Client(Client {
                is_observer: true,
                ..
            })
        )
    }

    /// Returns the user whose root role gives the caller its rights, if any.
    pub(crate) fn root_user(&self) -> Option<&str> {
        match self {
            Self::SignedIn(user) => user.is_root.then_some(&user.session.user),
            Self::Administrator(administrator, _) => administrator.root_user(),
            Self::Client(_) | Self::AuthDisabled | Self::Anonymous | Self::Idle(_) => None,
        }
    }

    /// Returns the author of a change.
    ///
    /// # Errors
    /// Returns an error if the caller has no name, which the route's access rule normally prevents.
    pub(crate) fn actor(&self, peer: &ConnectionInfo) -> Result<Actor, AdminError> {
        self.user()
            .ok_or_else(|| AdminError::invalid("this console has no login"))?;
        Ok(self.reader(peer))
    }

    /// Like [`Self::actor`], for an audited read, which is also possible on a console without a login.
    pub(crate) fn reader(&self, peer: &ConnectionInfo) -> Actor {
        Actor {
            name: self.user().unwrap_or("anonymous").to_owned(),
            source: peer.rate_limit_key(),
            auth_info: self.auth_info(),
        }
    }

    /// Returns the identity for the store's permission checks. While authentication is disabled, an anonymous one may read
    /// all keys, so a `Dashboard` route must not rely on it.
    pub(crate) fn auth_info(&self) -> AuthInfo {
        match self {
            Self::SignedIn(user) => user.auth_info.clone(),
            Self::Administrator(_, auth_info) | Self::Client(Client { auth_info, .. }) => {
                auth_info.clone()
            }
            Self::AuthDisabled | Self::Anonymous | Self::Idle(_) => AuthInfo::anonymous(),
        }
    }
}

/// Authenticates requests and manages sessions.
pub(crate) struct Gate {
    pub(crate) login: Login,
    pub(crate) member: MemberHandle,
    /// True if browsers connect with TLS.
    https: bool,
    /// Sessions ended on this member, in case there is no quorum to replicate that.
    ended: Mutex<VecDeque<String>>,
    /// Added to the cluster time, so that tests can expire sessions and links.
    #[cfg(test)]
    pub(crate) clock_offset_ms: AtomicI64,
}

impl Gate {
    pub(crate) fn new(login: Login, https: bool, member: MemberHandle) -> Self {
        Self {
            login,
            member,
            https,
            ended: Mutex::default(),
            #[cfg(test)]
            clock_offset_ms: AtomicI64::default(),
        }
    }

    /// Returns the cluster time.
    pub(crate) fn now(&self) -> Timestamp {
        let now = self.member.time().now;
        #[cfg(test)]
        let now =
            Timestamp::from_unix_ms(now.unix_ms() + self.clock_offset_ms.load(Ordering::Relaxed));
        now
    }

    pub(crate) fn remember_ended(&self, session: &str) {
        let mut ended = self.ended.lock().unwrap_or_else(PoisonError::into_inner);
        if ended.len() >= ENDED_MAX {
            ended.pop_front();
        }
        ended.push_back(session.to_owned());
    }

    fn has_ended(&self, session: &str) -> bool {
        let ended = self.ended.lock().unwrap_or_else(PoisonError::into_inner);
        ended.iter().any(|id| id == session) || self.member.console().has_ended(session.as_bytes())
    }

    /// Returns the name of the session cookie, or `None` if login is disabled.
    pub(crate) fn cookie_name(&self) -> Option<String> {
        (self.login == Login::Required).then(|| self.cookie().name)
    }

    /// Returns the session cookie. Until the first login has created the signing key, its name has a placeholder.
    pub(crate) fn cookie(&self) -> Cookie {
        let tag = self.signer().map(|signer| signer.cluster_tag());
        Cookie::session(self.https, tag.as_deref().unwrap_or("TAG"))
    }

    /// Returns the login state of a request.
    pub(crate) fn caller(&self, headers: &HeaderMap, peer: &ConnectionInfo) -> ConsoleCaller {
        if self.login == Login::Off {
            return ConsoleCaller::AuthDisabled;
        }

        match self.session_of(headers) {
            Some(session) if self.is_live(&session, peer) => self.signed_in(session),
            Some(session) if self.may_idle(&session, peer) => {
                ConsoleCaller::Idle(Arc::new(session))
            }
            _ => ConsoleCaller::Anonymous,
        }
    }

    /// Returns the caller for an administrator whom a listener has verified; anonymous if it no longer is one.
    pub(crate) fn administrator(&self, administrator: Administrator) -> ConsoleCaller {
        match self
            .member
            .auth()
            .identify(&Credential::from(&administrator))
        {
            Ok(CallerIdentity {
                auth_info,
                administrator: Some(administrator),
            }) => ConsoleCaller::Administrator(administrator, auth_info),
            _ => ConsoleCaller::Anonymous,
        }
    }

    /// Returns the caller for a user whom the client listener has verified; anonymous if the user is revoked.
    pub(crate) fn client(&self, user: &str) -> ConsoleCaller {
        let users = self.member.auth().store();
        self.identify(user)
            .map_or(ConsoleCaller::Anonymous, |identity| {
                ConsoleCaller::Client(Client {
                    auth_info: identity.auth_info,
                    is_observer: users.is_observer(user),
                    is_declared: users.is_declared(user),
                })
            })
    }

    /// Identifies a user who has signed in. Fails if the user is revoked.
    pub(super) fn identify(&self, user: &str) -> Result<CallerIdentity, Error> {
        self.member.auth().identify(&Credential::Login(user.into()))
    }

    pub(crate) fn signed_in(&self, session: Session) -> ConsoleCaller {
        let Ok(identity) = self.identify(&session.user) else {
            return ConsoleCaller::Anonymous;
        };
        ConsoleCaller::SignedIn(SignedIn {
            auth_info: identity.auth_info,
            is_root: identity.administrator.is_some(),
            is_observer: self.member.auth().store().is_observer(&session.user),
            session: Arc::new(session),
        })
    }

    pub(crate) fn signer(&self) -> Option<SessionSigner> {
        let console = self.member.console();
        console.session_key().map(|key| SessionSigner::new(key))
    }

    /// Returns the session in a request's cookie if the signature is valid. It may have expired or ended.
    pub(crate) fn session_of(&self, headers: &HeaderMap) -> Option<Session> {
        self.signer()?.verify(self.cookie().read(headers)?)
    }

    /// Returns `true` if a session may be used on this connection now.
    fn is_live(&self, session: &Session, peer: &ConnectionInfo) -> bool {
        session.is_active(self.now()) && self.is_valid(session, peer)
    }

    /// Returns `true` if a session is valid, ignoring the idle timeout.
    pub(crate) fn is_valid(&self, session: &Session, peer: &ConnectionInfo) -> bool {
        session.is_within_lifetime(self.now()) && self.is_accepted(session, peer)
    }

    /// Returns `true` if a session may read the Overview, whether or not it is active.
    pub(super) fn may_idle(&self, session: &Session, peer: &ConnectionInfo) -> bool {
        let horizon_ms = self.member.console().ended_sessions_horizon_ms();
        session.may_idle(self.now(), horizon_ms) && self.is_accepted(session, peer)
    }

    /// Returns `true` unless something other than time has ended a session.
    fn is_accepted(&self, session: &Session, peer: &ConnectionInfo) -> bool {
        let users = self.member.auth().store();
        let (Some(signer), Some(user)) = (self.signer(), users.user(&session.user)) else {
            return false;
        };

        let has_credential = match &session.via {
            LoginMethod::Certificate(serial) => peer
                .admin
                .as_ref()
                .is_some_and(|admin| admin.user == session.user && admin.serial == *serial),
            LoginMethod::DeclaredKey(binding) => self.is_bound(&session.user, binding),
            LoginMethod::Password | LoginMethod::SetupLink => true,
        };
        let epoch = session_epoch::current(&self.member, &session.user);
        has_credential
            && session.epoch == epoch
            && signer.has_password(session, &user.password)
            && !self.has_ended(&session.id)
            && self.identify(&session.user).is_ok()
    }

    /// Returns `true` if the declared key that a link or a session is bound to has had access ever since. `binding` is
    /// hexadecimal.
    pub(super) fn is_bound(&self, user: &str, binding: &str) -> bool {
        let ca_state = self.member.ca_state();
        let key = ca_state.declared_user(user);
        key.is_some_and(|key| format!("{:x}", login_binding(key)) == binding)
    }

    /// Returns `true` while an event stream may continue. A browser that is still in use reconnects with its renewed
    /// cookie, and any other one as idle.
    pub(crate) fn may_stream(&self, caller: &ConsoleCaller, peer: &ConnectionInfo) -> bool {
        match caller {
            ConsoleCaller::AuthDisabled => self.login == Login::Off,
            ConsoleCaller::Anonymous => false,
            // The listener closes the connection when its certificate is revoked.
            ConsoleCaller::Administrator(administrator, _) => {
                self.administrator(administrator.clone()).is_root()
            }
            ConsoleCaller::Client(_) => caller
                .user()
                .is_some_and(|user| self.identify(user).is_ok()),
            ConsoleCaller::SignedIn(user) => self.is_live(&user.session, peer),
            ConsoleCaller::Idle(session) => self.may_idle(session, peer),
        }
    }

    /// Returns `true` while a long-running operation started by this caller may continue. Ignores the idle timeout.
    pub(crate) fn should_continue(&self, caller: &ConsoleCaller, peer: &ConnectionInfo) -> bool {
        match caller {
            ConsoleCaller::SignedIn(user) => self.is_valid(&user.session, peer),
            ConsoleCaller::AuthDisabled
            | ConsoleCaller::Anonymous
            | ConsoleCaller::Idle(_)
            | ConsoleCaller::Client(_)
            | ConsoleCaller::Administrator(..) => self.may_stream(caller, peer),
        }
    }

    /// Returns a `Set-Cookie` value that extends the session's idle timeout, if a renewal is due.
    pub(crate) fn renew(&self, caller: &ConsoleCaller) -> Option<HeaderValue> {
        let ConsoleCaller::SignedIn(user) = caller else {
            return None;
        };
        let renewed = user.session.renew(self.now())?;
        self.cookie().set(&self.signer()?.sign(&renewed).ok()?)
    }
}
