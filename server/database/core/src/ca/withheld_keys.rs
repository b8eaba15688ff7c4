//! Keys that a way back has withheld, because they were not valid in both the chosen and the latest state.
//!
//! Such a key keeps its record, so that an administrator can accept it without new files for its client. It is revoked, which
//! every release enforces.

use bytes::Bytes;
use kvorum_proto::kvorumpb::{ClientKey, Revocation, revocation::Subject};

use super::client_keys::access_end;
use super::revocation_cause::WITHHELD_BY;
use super::{CaState, RevocationCause};

impl CaState {
    /// Withholds the keys with these digests, unless they are revoked.
    ///
    /// Each becomes a series of its own. A thief may have renewed an honest client's key, so the keys of one series must be
    /// withheld and accepted one by one.
    pub fn withhold_keys(&mut self, digests: &[Bytes], now_unix_s: i64) {
        let keys = digests.iter().filter_map(|key| self.client_keys.get(key));
        let open = keys.filter(|key| !self.is_serial_revoked(&key.series));

        for mut key in open.cloned().collect::<Vec<_>>() {
            key.series = key.id.clone();
            let subject = Subject::Serial(key.series.clone());
            if !self.is_serial_revoked(&key.series) {
                self.insert_revocation(Revocation {
                    since_unix_s: self.revocation_time(Some(&subject), now_unix_s),
                    subject: Some(subject),
                    revoked_by: WITHHELD_BY.to_owned(),
                    not_after_unix_s: key.certified_until_unix_s,
                    is_by_removal: false,
                });
            }
            self.client_keys.insert(key.sha256.clone(), key);
        }
    }

    /// Takes the keys out of their series that another state has revoked as a series of their own. Call it after a merge.
    pub fn separate_revoked_keys(&mut self) {
        for key in self.client_keys.values_mut() {
            let is_revoked = |serial| self.revoked_serials.contains_key(serial);
            if is_revoked(&key.id) && !is_revoked(&key.series) {
                key.series = key.id.clone();
            }
        }
    }

    /// Stops withholding the keys that `other` has a record of. If it has withheld one too, a merge brings that back.
    pub fn release_keys_of(&mut self, other: &Self) {
        let keys = self.client_keys.values();
        let released = keys.filter(|key| {
            self.revocation_cause(key) == Some(RevocationCause::Withheld)
                && other.client_keys.contains_key(&key.sha256)
        });

        for series in Vec::from_iter(released.map(|key| key.series.clone())) {
            self.revoked_serials.remove(&series);
        }
    }

    /// Returns `true` if this key is rejected only because a way back has withheld it.
    #[must_use]
    pub fn is_withheld(&self, key: &ClientKey) -> bool {
        self.revocation_cause(key) == Some(RevocationCause::Withheld)
            && !self.is_user_revoked(&key.user)
    }

    /// Returns the withheld keys whose access would not have ended by now.
    pub fn withheld_keys(&self, now_unix_s: i64) -> impl Iterator<Item = &ClientKey> {
        let keys = self.client_keys.values();
        keys.filter(move |key| self.is_withheld(key) && access_end(key) >= now_unix_s)
    }
}
