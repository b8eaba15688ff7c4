//! Decides who a caller is, for all listeners.
//!
//! A listener only verifies a [`Credential`]. Whether it is still accepted, whose permissions apply, and whether the
//! caller is an administrator is decided here, for every request.

use std::sync::Arc;

use kvorum_core::Error;
use kvorum_core::administrators::has_own_rights;
use kvorum_core::auth::{AuthInfo, AuthStore};
use kvorum_core::ca::{CaError, CaState};
use kvorum_proto::kvorumpb::PresentedKey;

use crate::auth::connection_info::Administrator;
use crate::handle::AuthHandle;

/// Auth revision of a credential that no change of users or roles makes stale. Permissions are still checked against
/// the latest roles. Clients without a token do not retry after `AuthOldRevision`, so one application's setup would
/// otherwise fail the requests of all others.
const ANY_REVISION: u64 = u64::MAX;

/// Returns `true` if the caller is a user who was identified by a certificate of the cluster CA.
pub(crate) const fn is_cluster_certificate(caller: &AuthInfo) -> bool {
    caller.has_native_rules() && caller.auth_revision() == ANY_REVISION
}

/// What a listener has verified about a caller.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Credential {
    /// Nothing.
    #[default]
    None,
    /// Root or the member's user, on a Unix socket, with the account and the host as its name.
    Socket(Arc<str>),
    /// Administrator certificate of the cluster CA. The record of its key says whether its user's roles apply.
    AdministratorCertificate(Arc<PresentedKey>),
    /// Client certificate of the cluster CA. Its user's roles always apply.
    ClusterCertificate(Arc<str>),
    /// Certificate of the cluster CA that does not stand for this request, which a proxy or a foreign page has sent.
    BorrowedCertificate,
    /// Common name in a certificate of another CA. As in etcd, it counts only while authentication is enabled.
    ExternalCertificate(Arc<str>),
    /// Token from `Authenticate`.
    Token {
        /// User of the token, and the auth revision for which it is valid.
        user: AuthInfo,
        /// True if the listener uses the cluster CA.
        has_cluster_ca: bool,
    },
    /// This user's password, or a console session.
    Login(Arc<str>),
}

impl From<&Administrator> for Credential {
    fn from(administrator: &Administrator) -> Self {
        match administrator {
            Administrator::Local(name) => Self::Socket(Arc::clone(name)),
            Administrator::Certificate(key) => Self::AdministratorCertificate(Arc::clone(key)),
            Administrator::RootRole(user) => Self::Login(user.as_str().into()),
        }
    }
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
    /// Returns `UserRevoked` if the credential's user is revoked, and `UserEmpty` for
    /// `Credential::BorrowedCertificate`.
    pub fn identify(self, credential: &Credential) -> Result<CallerIdentity, Error> {
        // The users are published first, so they are no older than the key that relies on them.
        let ca_state = self.handle.shared.replicated.ca();
        identify(credential, &self.store(), &ca_state)
    }
}

fn identify(
    credential: &Credential,
    users: &AuthStore,
    ca_state: &CaState,
) -> Result<CallerIdentity, Error> {
    let check_not_revoked = |user: &str| {
        if ca_state.is_user_revoked(user) {
            return Err(Error::from(CaError::UserRevoked));
        }
        Ok(())
    };
    // Has all rights even if no such user exists, as it could issue a certificate for root.
    let all_rights = |auth_info, administrator| CallerIdentity {
        auth_info,
        administrator: Some(administrator),
    };

    let auth_info = match credential {
        Credential::None => return Ok(CallerIdentity::ANONYMOUS),
        Credential::Socket(name) => {
            let auth_info = AuthInfo::administrator(Arc::clone(name));
            return Ok(all_rights(
                auth_info,
                Administrator::Local(Arc::clone(name)),
            ));
        }
        Credential::AdministratorCertificate(key) => {
            let record = ca_state.client_keys.get(&key.sha256);
            if record.map_or(!ca_state.requires_records(), has_own_rights) {
                check_not_revoked(&key.user)?;
                return Ok(all_rights(
                    AuthInfo::administrator(key.user.as_str().into()),
                    Administrator::Certificate(Arc::clone(key)),
                ));
            }
            AuthInfo::native_user(key.user.as_str(), ANY_REVISION)
        }
        // Not anonymous: while authentication is disabled, that would lift the restrictions of the certificate.
        Credential::BorrowedCertificate => return Err(Error::UserEmpty),
        Credential::ClusterCertificate(user) => {
            AuthInfo::native_user(Arc::clone(user), ANY_REVISION)
        }
        Credential::ExternalCertificate(user) => AuthInfo::user(Arc::clone(user), users.revision()),
        Credential::Token {
            user,
            has_cluster_ca,
        } => match user.user_name() {
            Some(name) if *has_cluster_ca => AuthInfo::native_user(name, user.auth_revision()),
            _ => user.clone(),
        },
        Credential::Login(user) => AuthInfo::native_user(Arc::clone(user), users.revision()),
    };

    // A name that the store does not check gives no rights, so there are none to revoke.
    let user = auth_info
        .user_name()
        .filter(|_| users.is_checked(&auth_info));
    user.map_or(Ok(()), check_not_revoked)?;

    let is_current = auth_info.auth_revision() >= users.revision();
    let root = user.filter(|user| is_current && users.is_root(user));
    Ok(CallerIdentity {
        administrator: root.map(|user| Administrator::RootRole(user.to_owned())),
        auth_info,
    })
}
