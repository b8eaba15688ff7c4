//! A lockout that a running cluster has missed. No command imports the keys that it has generated, so the cluster repeats it.

use bytes::Bytes;
use kvorum_core::MemberId;
use kvorum_core::ca::{CaState, declared_fingerprint, key_fingerprint, self_issuer};
use kvorum_core::lockout::{role_fingerprint, setting_fingerprint, user_fingerprint};
use kvorum_member::SiteState;

/// Returns the fingerprints of what keeps its access in `own`: the members and keys that the CA `locked` has kept, and the
/// member `this`. The users, roles and declared keys of `own` must already lack what that lockout has withdrawn.
pub(crate) fn confirmed_by(locked: &CaState, own: &SiteState, this: MemberId) -> Vec<Bytes> {
    let holders = own.ca.key_holders().iter();
    let kept = holders.filter(|holder| {
        let mut kept = locked.key_holders().iter();
        kept.any(|kept| kept.public_key == holder.public_key)
    });
    let mut members: Vec<_> = kept.map(|holder| MemberId(holder.member_id)).collect();
    members.push(this);

    let keys = own.ca.client_keys.values();
    let keys = keys.filter(|key| match self_issuer(key) {
        Some(member) => members.contains(&member),
        None => locked.client_keys.contains_key(&key.sha256),
    });

    let withdrawn = locked.lockout().map(|lockout| &lockout.withdrawn[..]);
    let settings = own.console.settings().values().filter(|setting| {
        let item = format!("setting/{}", setting.name);
        !withdrawn.unwrap_or_default().contains(&item)
    });

    let mut confirmed: Vec<_> = keys.map(key_fingerprint).collect();
    confirmed.extend(members.iter().map(|id| own.ca.member_fingerprint(*id)));
    confirmed.extend(own.ca.open_declared_keys().map(declared_fingerprint));
    confirmed.extend(own.auth.users().map(user_fingerprint));
    confirmed.extend(own.auth.roles().map(role_fingerprint));
    confirmed.extend(settings.map(setting_fingerprint));
    confirmed
}
