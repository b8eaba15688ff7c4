//! The removal of a user or an application, which ends all access under that name.
//!
//! Deleting the user is not enough: a certificate would open the next account of that name.

use kvorum_backup::WithheldUser;
use kvorum_core::auth::ROOT_USER;
use kvorum_member::{AdminError, Admission, AuthInfo, Error};
use kvorum_proto::kvorumpb::auth_op::Op;
use kvorum_trust::MemberCa as _;

use crate::access_list::pending;
use crate::context::Admin;
use crate::session_epoch;

/// Returns `true` if a name has a user, or credentials without one, also pending ones.
pub(crate) fn is_in_use(admin: &Admin, name: &str) -> bool {
    let member = &admin.member;
    let is_pending = || pending::list(member).iter().any(|held| held.name == name);

    // A token without a name is for anyone.
    !name.is_empty()
        && (member.auth().store().user(name).is_some()
            || member.ca_state().has_credentials(name)
            || is_pending())
}

/// Ends the sessions, login links, keys and tokens of a name, and deletes its user if there is one. The caller has caught up
/// with the cluster. The user goes last, so that this can be repeated after a failure.
pub(crate) async fn remove(admin: &Admin, name: &str) -> Result<(), AdminError> {
    let member = &admin.member;
    if name == ROOT_USER {
        let message = "the root user cannot be deleted, because the members' own commands use its certificates: change its \
                       password, or revoke a certificate by its serial number";
        return Err(AdminError::conflict(message));
    }

    let deletion = Op::UserDelete(name.to_owned());
    member.auth().store().check_not_reserved(&deletion)?;

    // This proposal checks the requester. It also follows the one with which a restored cluster sets its feature level.
    session_epoch::advance(member, name).await?;

    // Administrators may remove themselves, so the remaining steps cannot depend on the requester.
    let rest = async {
        member.ca().end_keys_of(name).await?;
        if let Some(withheld) = WithheldUser::get(&member.console(), name) {
            withheld.forget(member).await?;
        }

        match member.auth().change(&AuthInfo::internal(), deletion).await {
            Ok(_) | Err(Error::UserNotFound) => {}
            Err(error) => return Err(error.into()),
        }

        // There may be millions, so the caller does not wait for them.
        let (member, user) = (member.clone(), name.to_owned());
        tokio::spawn(async move {
            if let Err(error) = member.revoke_unused_leases(&user).await {
                tracing::warn!(%error, user, "failed to revoke the leases of a removed user");
            }
        });
        Ok(())
    };
    Admission::default().scope(rest).await
}
