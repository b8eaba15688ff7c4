//! Clients whose keys have the CA's signature but no record. Such a key was issued after the state to which the cluster went
//! back, or by a copy of the CA. Only an administrator can tell which, so none is recorded automatically.
//!
//! Each member notes those that connect to it, and adds them to one replicated list. That list outlasts a restart, and holds
//! back the feature level at which they are rejected.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use bytes::Bytes;
use kvorum_admin_api::access_list::PendingCredential;
use kvorum_core::ca::{
    APPLICATION_LIFETIME_S, CaState, KeyRejection, UNRECORDED_KEYS_RECORD, access_end,
};
use kvorum_member::{MemberHandle, Record, RecordError};
use kvorum_proto::kvorumpb::ca_op::Op;
use kvorum_proto::kvorumpb::client_key::IssuedBy;
use kvorum_proto::kvorumpb::{
    CertificateIssued, CertificateKind, ClientKey, KeyRenewal, PresentedKey,
};
use kvorum_types::Timestamp;
use parking_lot::Mutex;
use prost::Message;

use super::issue::KeyOrigin;
use super::keys_in_use::list;
use super::options::seconds;
use super::rotation::at;
use super::verdict::Holder;
use crate::handle::CaHandle;
use crate::key_store::CaRequestError;

const RECORD: Record<UnrecordedKeys> = Record::protobuf(UNRECORDED_KEYS_RECORD);
/// Number of listed keys, which keeps the record below its size limit.
const KEYS_MAX: usize = 128;
const DAY_S: i64 = 24 * 3600;
/// Time for which a key that is rejected anyway stays listed after its last attempt, in seconds.
const REJECTED_RETENTION_S: i64 = 7 * DAY_S;
/// Time in which a member records its own new key, in seconds.
const RECORD_DELAY_S: i64 = 5;

#[derive(Clone, PartialEq, Message)]
struct UnrecordedKeys {
    /// What the certificates say. `created_unix_s` is the time of a recent connection, and `address` its source.
    #[prost(message, repeated, tag = "1")]
    keys: Vec<ClientKey>,
}

#[derive(Debug)]
struct Sighting {
    key: ClientKey,
    first_unix_s: i64,
    /// A read barrier has confirmed that the record is missing, and the key was rejected for that.
    is_rejected: bool,
}

/// The keys without a record that this member has seen, by their digest.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sightings(Arc<Mutex<BTreeMap<[u8; 32], Sighting>>>);

impl Sightings {
    /// Notes a connection. `root` is the ID of the root that signs now.
    pub(super) fn add(
        &self,
        Holder { identity, key }: &Holder,
        root: u64,
        address: IpAddr,
        now: Timestamp,
        is_rejected: bool,
    ) {
        let kind = if identity.is_admin() {
            CertificateKind::Admin
        } else {
            CertificateKind::Client
        };
        let key = ClientKey {
            sha256: key.sha256.clone(),
            serial: key.serial.clone(),
            kind: kind.into(),
            user: key.user.clone(),
            address: address.to_string(),
            created_unix_s: now.unix_s(),
            issued_unix_s: key.issued_unix_s,
            not_after_unix_s: identity.not_after.unix_s(),
            root,
            ..ClientKey::default()
        };

        let mut seen = self.0.lock();
        let earlier = seen.remove(&identity.key_sha256);
        if seen.len() < KEYS_MAX {
            let sighting = Sighting {
                first_unix_s: earlier.map_or(now.unix_s(), |earlier| earlier.first_unix_s),
                key,
                is_rejected,
            };
            seen.insert(identity.key_sha256, sighting);
        }
    }

    /// Returns `true` if this key has been rejected for lack of a record within the last day.
    pub(super) fn is_rejected(&self, digest: &[u8; 32]) -> bool {
        let seen = self.0.lock();
        seen.get(digest).is_some_and(|seen| seen.is_rejected)
    }

    /// Returns the keys to list, and forgets those that are settled. A rejected key is forgotten after a day, so that its next
    /// attempt is noted again.
    fn due(&self, ca_state: &CaState, now_unix_s: i64) -> Vec<ClientKey> {
        let mut seen = self.0.lock();
        seen.retain(|_, seen| {
            is_open(&seen.key, ca_state, now_unix_s) && now_unix_s - seen.key.created_unix_s < DAY_S
        });

        let due = seen
            .values()
            .filter(|seen| seen.is_rejected || now_unix_s - seen.first_unix_s >= RECORD_DELAY_S);
        due.map(|seen| seen.key.clone()).collect()
    }

    /// Returns `true` if [`Self::replicate`] would change the list.
    pub(crate) fn has_news(&self, member: &MemberHandle) -> bool {
        let listed = RECORD.get(&member.console()).ok().flatten();
        self.merged(listed.clone(), member) != listed
    }

    /// Adds this member's keys to the list, and removes the settled ones. Call it after a read barrier.
    pub(crate) async fn replicate(&self, member: &MemberHandle) -> Result<(), RecordError> {
        let merge = |listed: &mut Option<_>| *listed = self.merged(listed.take(), member);
        RECORD.update(member, merge).await
    }

    fn merged(
        &self,
        listed: Option<UnrecordedKeys>,
        member: &MemberHandle,
    ) -> Option<UnrecordedKeys> {
        let (ca_state, now_unix_s) = (member.ca_state(), member.time().now.unix_s());
        let mut keys = listed.unwrap_or_default().keys;
        keys.retain(|key| is_open(key, &ca_state, now_unix_s));

        for seen in self.due(&ca_state, now_unix_s) {
            match keys.iter().position(|key| key.sha256 == seen.sha256) {
                Some(index) if seen.created_unix_s - keys[index].created_unix_s >= DAY_S => {
                    keys[index] = seen;
                }
                None if keys.len() < KEYS_MAX => keys.push(seen),
                _ => {}
            }
        }
        (!keys.is_empty()).then_some(UnrecordedKeys { keys })
    }
}

/// Returns `true` while a record is all that the key lacks.
fn is_open(key: &ClientKey, ca_state: &CaState, now_unix_s: i64) -> bool {
    let presented = PresentedKey {
        sha256: key.sha256.clone(),
        serial: key.serial.clone(),
        user: key.user.clone(),
        issued_unix_s: key.issued_unix_s,
        first_safe_root: key.root,
        is_declared: false,
    };
    let is_wanted = match ca_state.key_rejection(&presented) {
        // A record can lack the renewal that has extended the access.
        None => {
            let record = ca_state.client_keys.get(&key.sha256);
            record.is_none_or(|record| {
                record.replaced_unix_s == 0 && access_end(record) < key.not_after_unix_s
            })
        }
        Some(KeyRejection::Unrecorded) => now_unix_s - key.created_unix_s < REJECTED_RETENTION_S,
        Some(_) => false,
    };

    let mut declared = ca_state.declared_users();
    is_wanted
        && key.not_after_unix_s >= now_unix_s
        && !ca_state.is_retired(key.root)
        && !declared.any(|declared| declared.sha256 == key.sha256)
}

impl CaHandle<'_> {
    /// Returns the keys without a record with which clients have connected, as their certificates describe them.
    #[must_use]
    pub fn unrecorded_keys(self) -> Vec<ClientKey> {
        let listed = RECORD.get(&self.handle.console()).ok().flatten();
        let (ca_state, now_unix_s) = (self.state(), self.handle.time().now.unix_s());

        let mut keys = listed.unwrap_or_default().keys;
        keys.retain(|key| is_open(key, &ca_state, now_unix_s));
        keys
    }

    fn is_administrator(self, key: &ClientKey) -> bool {
        key.kind() == CertificateKind::Admin || self.handle.auth().store().is_root(&key.user)
    }

    /// Describes the clients whose keys have no record, and what to do about them.
    pub(crate) fn describe_unrecorded(self) -> Option<String> {
        let keys = self.unrecorded_keys();
        let clients = list(keys.iter().map(|key| {
            let command = PendingCredential::command(&PendingCredential::id_of_key(&key.sha256));
            let kind = if self.is_administrator(key) {
                "administrator "
            } else {
                ""
            };
            format!("{kind}{} at {} (`{command}`)", key.user, key.address)
        }))?;

        let effect = if self.state().requires_records() {
            "They are rejected."
        } else {
            "Feature level 5 will reject them, so the cluster does not rise to it by itself."
        };
        Some(format!(
            "The cluster has no record of the keys of these clients: {clients}. {effect} They were issued after the state that \
             the cluster went back to, by a restored copy, or by a thief. Run the command for each client that you recognize, \
             and `kvorum cert revoke --unlisted SERIAL` for the others; `kvorum access` has their serial numbers."
        ))
    }

    /// Records one of the [`unrecorded_keys`](Self::unrecorded_keys) on behalf of the administrator `by`.
    pub async fn record_key(self, by: &str, seen: ClientKey) -> Result<(), CaRequestError> {
        let origin = match seen.address.parse() {
            Ok(address) => self.key_from(KeyOrigin::Address(address)).await,
            Err(_) => ClientKey::default(),
        };

        // A certificate does not say whether it was meant to end. That is likely for an administrator's, and for a chosen lifetime.
        let automatic_s = seconds(self.keys().await?.lifetimes.client);
        let lifetime_s = seen.not_after_unix_s - seen.issued_unix_s;
        let has_default_lifetime = [APPLICATION_LIFETIME_S, automatic_s].contains(&lifetime_s);
        let renewal = if has_default_lifetime && !self.is_administrator(&seen) {
            KeyRenewal::Holder
        } else {
            KeyRenewal::None
        };

        let issued = Timestamp::from_unix_s(seen.issued_unix_s);
        let mut key = ClientKey {
            issued_by: Some(IssuedBy::Administrator(by.to_owned())),
            renewal: renewal.into(),
            hosts: origin.hosts,
            ..seen
        };
        key.uses_role = self.must_use_role(&key);

        let op = Op::CertificateIssued(CertificateIssued {
            key: Some(key),
            renews: Bytes::new(),
        });
        Ok(self.propose_ca_op(at(issued, op)).await.map(drop)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn renewal_that_the_record_lacks_is_listed_before_the_record_ends() {
        const NOW_UNIX_S: i64 = 1000;

        let seen = ClientKey {
            sha256: Bytes::from_static(&[7; 32]),
            not_after_unix_s: 3000,
            ..ClientKey::default()
        };
        let is_listed = |certified_until_unix_s, replaced_unix_s| {
            let record = ClientKey {
                certified_until_unix_s,
                replaced_unix_s,
                ..seen.clone()
            };
            let mut ca_state = CaState::default();
            ca_state.client_keys.insert(seen.sha256.clone(), record);
            is_open(&seen, &ca_state, NOW_UNIX_S)
        };

        assert!(is_listed(2000, 0));
        assert!(!is_listed(3000, 0), "the record has the renewal");
        assert!(!is_listed(2000, 900), "the client has a new key");
    }
}
