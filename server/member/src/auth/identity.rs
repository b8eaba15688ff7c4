//! Decides who a caller is, for all listeners.
//!
//! A listener only verifies a [`Credential`]. Whether it is still accepted, whose permissions apply, and whether the
//! caller is an administrator is decided here, for every request.

use std::sync::Arc;

use kvorum_core::Error;
use kvorum_core::auth::{AuthInfo, AuthStore};
use kvorum_core::ca::{CaError, CaState};

use crate::handle::AuthHandle;
use crate::net::connection_info::Administrator;

/// What a listener has verified about a caller.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Credential {
    /// Nothing.
    #[default]
    None,
    /// This user's password, or a console session.
    Login(Arc<str>),
}

/// Who a caller is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CallerIdentity {
    /// Identity for the permission checks.
    pub auth_info: AuthInfo,
    /// Set if the caller has all rights.
    pub administrator: Option<Administrator>,
}

impl CallerIdentity {
    /// Caller without credentials.
    pub const ANONYMOUS: Self = Self {
        auth_info: AuthInfo::anonymous(),
        administrator: None,
    };
}

impl AuthHandle<'_> {
    /// Identifies a caller by the users and revocations that this member has applied.
    ///
    /// # Errors
    /// Returns `UserRevoked` if the credential's user is revoked.
    pub fn identify(self, credential: &Credential) -> Result<CallerIdentity, Error> {
        let users = self.store();
        identify(credential, &users, &self.handle.shared.ca_state.borrow())
    }
}

fn identify(
    credential: &Credential,
    users: &AuthStore,
    ca_state: &CaState,
) -> Result<CallerIdentity, Error> {
    let auth_info = match credential {
        Credential::None => return Ok(CallerIdentity::ANONYMOUS),
        Credential::Login(user) => AuthInfo::native_user(Arc::clone(user), users.revision()),
    };

    // A name that the store does not check gives no rights, so there are none to revoke.
    let user = auth_info
        .user_name()
        .filter(|_| users.is_checked(&auth_info));
    if user.is_some_and(|user| ca_state.is_user_revoked(user)) {
        return Err(CaError::UserRevoked.into());
    }

    let is_current = auth_info.auth_revision() >= users.revision();
    let root = user.filter(|user| is_current && users.is_root(user));
    Ok(CallerIdentity {
        administrator: root.map(|user| Administrator::RootRole(user.to_owned())),
        auth_info,
    })
}
