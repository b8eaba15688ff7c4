//! Checks again the credentials of an administrative request.
//!
//! A member authenticates a request against its own state, which may be behind, and the commands of the request then run
//! with all rights. So the member repeats the check after a read barrier, and the state machine when it applies a command.

use kvorum_proto::kvorumpb::Requester;

use crate::auth::AuthStore;
use crate::ca::{CaError, CaState};
use crate::error::Error;

/// Checks that the key of a request is still accepted, and that its user still has the root role.
///
/// # Errors
/// Returns `RequesterRejected` if the key was revoked or locked out, `UserRevoked` if the user was revoked, and
/// `PermissionDenied` if the user no longer has the root role.
pub fn check_requester(requester: &Requester, ca: &CaState, auth: &AuthStore) -> Result<(), Error> {
    let Requester { key, root_user } = requester;

    if key.as_ref().and_then(|key| ca.key_rejection(key)).is_some() {
        Err(CaError::RequesterRejected.into())
    } else if ca.is_user_revoked(root_user) {
        Err(CaError::UserRevoked.into())
    } else if !root_user.is_empty() && !auth.is_root(root_user) {
        Err(Error::PermissionDenied)
    } else {
        Ok(())
    }
}
