//! Which keys the thief of a host has.
//!
//! A record names the member on whose host the key was generated. A host outlives its member: it rejoins under a new ID, or
//! becomes the spare for another name, and keeps its keys. So a key of a former member can be on any host. From feature
//! level 2 on, a member adds itself to the records of the managed keys that it has.

use kvorum_proto::kvorumpb::{ClientKey, KeyHost, KeyRenewal, ca_op::Op};

use super::join_tokens::NAME_BYTES;
use super::persistence::CaTableKey;
use super::removed_members::self_issuer;
use super::{CaError, CaState};
use crate::types::MemberId;

/// Maximum number of hosts in a record.
pub(super) const HOSTS_MAX: usize = 16;

fn members(key: &ClientKey) -> impl Iterator<Item = MemberId> {
    key.hosts.iter().map(|host| MemberId(host.member_id))
}

/// Returns `true` if the key, or one from which it descends, may be on the disk of the member `name`. A key that one of
/// the `remaining` members has recorded is not, even if that member has taken over the name.
pub fn was_on_host(key: &ClientKey, name: &str, remaining: impl Fn(MemberId) -> bool) -> bool {
    let mut hosts = key.hosts.iter();
    hosts.any(|host| host.member_name == name && !remaining(MemberId(host.member_id)))
}

/// Returns `true` if the key, or one from which it descends, was on the host of a member that is not `remaining`. That
/// host may be the stolen one, whatever its name was.
pub fn may_be_stolen(key: &ClientKey, remaining: impl Fn(MemberId) -> bool) -> bool {
    !members(key).all(remaining)
}

/// Returns `true` if a lockout of the member `stolen` must reject the key: it is that member's own, or a managed key that is
/// not known to be on another host. A legitimate host replaces a managed key that is rejected.
pub fn is_lost_with(
    key: &ClientKey,
    stolen: MemberId,
    remaining: impl Fn(MemberId) -> bool,
) -> bool {
    let is_elsewhere = members(key).all(|id| id != stolen) && members(key).any(remaining);
    self_issuer(key) == Some(stolen) || (key.renewal() == KeyRenewal::Managed && !is_elsewhere)
}

/// Returns the change that adds `host` to the record of a key that is on its disk, if that is needed and possible.
#[must_use]
pub fn due_host_add(key: &ClientKey, host: KeyHost) -> Option<Op> {
    can_add(key, &host).then(|| {
        Op::KeyHostAdd(ClientKey {
            sha256: key.sha256.clone(),
            hosts: vec![host],
            ..ClientKey::default()
        })
    })
}

/// A host is never removed: a thief could otherwise erase the stolen one.
fn can_add(key: &ClientKey, host: &KeyHost) -> bool {
    key.hosts.len() < HOSTS_MAX && members(key).all(|id| id.0 != host.member_id)
}

impl CaState {
    /// Adds a host to the record of a key. Does nothing if the record is gone or full.
    pub(super) fn add_key_host(&mut self, request: &ClientKey) -> Result<(), CaError> {
        let host = match &request.hosts[..] {
            [host] if host.member_name.len() <= NAME_BYTES => host,
            _ => return Err(CaError::Malformed),
        };

        let key = self.client_keys.get_mut(&request.sha256);
        if let Some(key) = key.filter(|key| can_add(key, host)) {
            key.hosts.push(host.clone());
            self.writes
                .push(CaTableKey::ClientKey(&key.sha256).put(key));
        }
        Ok(())
    }
}
