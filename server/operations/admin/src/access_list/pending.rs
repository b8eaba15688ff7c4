//! The credentials that wait for an administrator: those that a way back has withheld, and the keys of clients that have the
//! CA's signature but no record.

use bytes::Bytes;
use kvorum_admin_api::ErrorCode;
use kvorum_admin_api::access_list::{AcceptCredentialsRequest, PendingCredential};
use kvorum_backup::WithheldUser;
use kvorum_core::auth::withheld_password;
use kvorum_keys::text::quote;
use kvorum_member::{AdminError, MemberHandle};
use kvorum_pki::Serial;
use kvorum_proto::AuditOperation;
use kvorum_proto::authpb::User;
use kvorum_proto::kvorumpb::revocation::Subject;
use kvorum_proto::kvorumpb::{CertificateKind, ClientKey};
use kvorum_trust::{CaChange, MemberCa as _};

use crate::audit::Actor;
use crate::ca::origin;
use crate::context::Admin;

/// What accepting a credential does.
enum Remedy {
    /// Lifts the revocation of this series.
    Release(Bytes),
    Record(Box<ClientKey>),
    SetPassword(Bytes),
    /// Only brings back the user, which every remedy does.
    AddUser,
}

/// Returns the pending credentials, by name.
pub(crate) fn list(member: &MemberHandle) -> Vec<PendingCredential> {
    Vec::from_iter(all(member).into_iter().map(|(pending, _)| pending))
}

fn all(member: &MemberHandle) -> Vec<(PendingCredential, Remedy)> {
    let (ca_state, users) = (member.ca_state(), member.auth().store());
    let mut absent = WithheldUser::all(&member.console());
    absent.retain(|withheld| users.user(&withheld.name()).is_none());

    let is_root = |name: &str| {
        let mut absent = absent.iter();
        users.is_root(name) || absent.any(|user| user.is_root() && user.name() == name)
    };
    let of_key = |key: &ClientKey, is_withheld| PendingCredential {
        id: PendingCredential::id_of_key(&key.sha256),
        name: key.user.clone(),
        serial: Some(Serial::from_bytes(&key.serial).to_string()),
        is_administrator: key.kind() == CertificateKind::Admin || is_root(&key.user),
        is_withheld,
        origin: origin(key),
    };
    let of_password = |user: &User| {
        let hash = withheld_password(&user.password)?;
        let name = String::from_utf8_lossy(&user.name).into_owned();
        let pending = PendingCredential {
            id: PendingCredential::id_of_password(&name),
            is_administrator: is_root(&name),
            is_withheld: true,
            name,
            ..PendingCredential::default()
        };
        Some((pending, Remedy::SetPassword(hash)))
    };

    let withheld = ca_state.withheld_keys(member.time().now.unix_s());
    let withheld = withheld.map(|key| (of_key(key, true), Remedy::Release(key.series.clone())));
    let unrecorded = member.ca().unrecorded_keys().into_iter();
    let unrecorded = unrecorded.map(|key| (of_key(&key, false), Remedy::Record(Box::new(key))));
    let accounts = users.users().chain(absent.iter().map(|user| &user.user));

    let mut all = Vec::from_iter(withheld.chain(unrecorded));
    all.extend(accounts.filter_map(of_password));
    all.extend(absent.iter().map(|user| {
        let pending = PendingCredential {
            id: PendingCredential::id_of_user(&user.name()),
            name: user.name(),
            is_administrator: user.is_root(),
            is_withheld: true,
            ..PendingCredential::default()
        };
        (pending, Remedy::AddUser)
    }));
    all.sort_by(|(first, _), (second, _)| first.name.cmp(&second.name));
    all
}

/// Accepts pending credentials, so that their clients get in with the files that they have. A user that was withheld comes back
/// with its roles.
///
/// # Errors
/// Fails, before any change, if an ID is unknown, and otherwise if the cluster is unavailable.
pub async fn accept(
    admin: Admin,
    actor: Actor,
    request: AcceptCredentialsRequest,
) -> Result<(), AdminError> {
    admin.require_quorum().await?;
    let mut selected = all(&admin.member);
    selected.retain(|(pending, _)| request.ids.contains(&pending.id));

    let is_known = |id: &&String| selected.iter().any(|(pending, _)| pending.id == **id);
    if let Some(id) = request.ids.iter().find(|id| !is_known(id)) {
        let text = format!(
            "no credential with the ID {} is pending, and nothing was accepted: `kvorum access` shows the IDs",
            quote(id.as_bytes())
        );
        return Err(AdminError::new(ErrorCode::NotFound, text));
    }

    for (pending, remedy) in selected {
        let detail = format!(
            "{} of user {}",
            quote(pending.id.as_bytes()),
            quote(pending.name.as_bytes())
        );
        let apply = async move |admin: Admin, actor: Actor| {
            apply(&admin.member, &actor, pending.name, remedy).await
        };
        let operation = AuditOperation::CredentialAccepted;
        admin
            .clone()
            .audited(actor.clone(), operation, detail, apply)
            .await?;
    }
    Ok(())
}

async fn apply(
    member: &MemberHandle,
    actor: &Actor,
    name: String,
    remedy: Remedy,
) -> Result<(), AdminError> {
    if let Some(user) = WithheldUser::get(&member.console(), &name) {
        user.bring_back(member).await?;
    }

    match remedy {
        Remedy::Release(series) => {
            let change = CaChange::Unrevoke(Subject::Serial(series));
            member.ca().change(&actor.name, change).await?;
        }
        Remedy::AddUser => {}
        Remedy::Record(key) => member.ca().record_key(&actor.name, *key).await?,
        Remedy::SetPassword(hash) => {
            let change = member.auth().setting_password(name, hash)?;
            member.auth().change(&actor.auth_info, change).await?;
        }
    }
    Ok(())
}
