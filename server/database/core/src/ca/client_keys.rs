//! The keys of applications and administrators.
//!
//! Many clients read their certificate once, and present it for years. The cluster is the only verifier of these
//! certificates, and a TLS handshake proves possession of the key. So **the key is the credential**: the cluster keeps one
//! record per key, and that record decides on the user, the end of access and revocation, whichever of the key's
//! certificates a client presents.
//!
//! A holder can renew with a new key. All keys that descend from one first key form a *series*, which is revoked as a
//! whole: otherwise a thief would move to a new key before the stolen one is revoked.

use bytes::Bytes;
use kvorum_proto::kvorumpb::{
    CertificateIssued, CertificateKind, ClientKey, KeyRenewal, client_key::IssuedBy,
};

use super::apply::{ROWS_MAX, is_serial};
use super::join_tokens::NAME_BYTES;
use super::key_hosts::HOSTS_MAX;
use super::persistence::CaTableKey;
use super::removed_members::self_issuer;
use super::{CaError, CaState};
use crate::backend::MetadataWrite;

const DAY_S: i64 = 24 * 3600;
/// How long an application keeps its access unless an administrator chooses a date, in seconds.
pub const APPLICATION_LIFETIME_S: i64 = 3650 * DAY_S;
/// Longest time for which a key is accepted after a renewal with a new key, in seconds.
const REPLACED_KEY_S: i64 = 90 * DAY_S;
/// Maximum number of accepted keys in a series, so that one client cannot fill the table.
const SERIES_MAX: usize = 128;
/// Number of serial numbers that a record keeps between those of its first and its latest certificate.
const EARLIER_SERIALS_MAX: usize = 16;
/// Tolerated clock skew for a certificate's issue time, in seconds.
const SKEW_S: i64 = 3600;
pub(super) const DIGEST_BYTES: usize = 32;

/// Reasons why the holder of a key cannot renew its certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RenewalError {
    /// The key has no record.
    #[error("the certificate expired too long ago, or the cluster has no record of it")]
    Unlisted,
    /// The key is past the [end of its access](access_end).
    #[error("the access of this certificate has ended")]
    Ended,
    /// The key's series or user is revoked.
    #[error("the certificate was revoked")]
    Revoked,
    /// An administrator has forbidden renewal, or a member renews the certificate.
    #[error("the certificate was issued without the right to renew it")]
    NotRenewable,
    /// The series has too many accepted keys.
    #[error("the certificate was renewed with a new key too often")]
    TooMany,
}

/// Returns the last second in which a key is accepted unless it is renewed or revoked, in Unix time. This can be later
/// than the expiry of its certificate: an application's certificate that is renewed automatically has an expiry date
/// that no one has chosen, so a missed renewal, as at a site that was switched off, must not end the access.
#[must_use]
pub fn access_end(key: &ClientKey) -> i64 {
    let certified = key.certified_until_unix_s;
    let is_automatic = matches!(key.renewal(), KeyRenewal::Managed | KeyRenewal::Timer);

    if key.replaced_unix_s != 0 {
        certified.min(key.replaced_unix_s.saturating_add(REPLACED_KEY_S))
    } else if is_automatic && key.kind() == CertificateKind::Client {
        certified.max(key.issued_unix_s.saturating_add(APPLICATION_LIFETIME_S))
    } else {
        certified
    }
}

/// Returns the known serial numbers of a key's certificates, oldest first.
pub fn serials(key: &ClientKey) -> impl Iterator<Item = &Bytes> {
    let latest = Some(&key.serial).filter(|serial| **serial != key.id);
    std::iter::once(&key.id)
        .chain(&key.earlier_serials)
        .chain(latest)
}

impl CaState {
    /// Returns the key that has a certificate with this serial number.
    #[must_use]
    pub fn key_with_serial(&self, serial: &[u8]) -> Option<&ClientKey> {
        let mut keys = self.client_keys.values();
        keys.find(|key| serials(key).any(|known| known == serial))
    }

    /// Returns `true` if the key's series or its user is revoked.
    #[must_use]
    pub fn is_key_revoked(&self, key: &ClientKey) -> bool {
        self.is_serial_revoked(&key.series) || self.is_user_revoked(&key.user)
    }

    /// Returns the record of the key with this digest if its holder may renew the certificate.
    ///
    /// # Errors
    /// Returns `Unlisted` if the key has no record, `Revoked` if its series or user is revoked, `NotRenewable` if its
    /// holder has no right to renew it, `Ended` if its access has ended, and `TooMany` if its series has too many
    /// accepted keys.
    pub fn renewable(
        &self,
        key_sha256: &[u8],
        now_unix_s: i64,
    ) -> Result<&ClientKey, RenewalError> {
        let key = self
            .client_keys
            .get(key_sha256)
            .ok_or(RenewalError::Unlisted)?;
        let series = self.client_keys.values();
        let accepted =
            series.filter(|other| other.series == key.series && access_end(other) >= now_unix_s);

        if self.is_key_revoked(key) {
            Err(RenewalError::Revoked)
        } else if !matches!(key.renewal(), KeyRenewal::Holder | KeyRenewal::Timer) {
            Err(RenewalError::NotRenewable)
        } else if access_end(key) < now_unix_s {
            Err(RenewalError::Ended)
        } else if accepted.count() > SERIES_MAX {
            Err(RenewalError::TooMany)
        } else {
            Ok(key)
        }
    }

    /// Returns `true` if the certificate with this serial number should be replaced: it is in the last third of its
    /// lifetime, was issued in the future or under an earlier root, or is not the latest one on record, as after a lost
    /// response or a restore.
    #[must_use]
    pub fn is_due_for_renewal(&self, key: &ClientKey, serial: &[u8], now_unix_s: i64) -> bool {
        let lifetime_s = key.not_after_unix_s.saturating_sub(key.issued_unix_s);

        key.serial != serial
            || key.replaced_unix_s != 0
            || now_unix_s >= key.not_after_unix_s.saturating_sub(lifetime_s / 3)
            || key.issued_unix_s > now_unix_s.saturating_add(SKEW_S)
            || self.issuer().is_some_and(|issuer| issuer.root != key.root)
    }

    /// Limits an administrator's key to the rights of its user, and returns the row to store. Needs feature level 5.
    pub(crate) fn tie_to_role(&mut self, mut key: ClientKey) -> MetadataWrite {
        key.uses_role = true;
        let write = CaTableKey::ClientKey(&key.sha256).put(&key);
        self.client_keys.insert(key.sha256.clone(), key);
        write
    }

    /// Records a new certificate in the record of its key.
    pub(super) fn record_certificate(
        &mut self,
        issued: &CertificateIssued,
        now_unix_s: i64,
    ) -> Result<(), CaError> {
        let request = issued
            .key
            .as_ref()
            .filter(|request| self.is_well_formed(request, now_unix_s))
            .ok_or(CaError::Malformed)?;

        let mut key = self.record_for(request, &issued.renews, now_unix_s)?;
        if self.is_serial_revoked(&key.series) {
            return Err(CaError::KeyRevoked);
        }

        if !key.serial.is_empty() && key.serial != key.id {
            key.earlier_serials.push(key.serial.clone());
        }
        if key.earlier_serials.len() > EARLIER_SERIALS_MAX {
            key.earlier_serials.remove(0);
        }
        key.serial = request.serial.clone();
        key.issued_unix_s = now_unix_s;
        key.not_after_unix_s = request.not_after_unix_s;
        key.root = request.root;
        key.certified_until_unix_s = key.certified_until_unix_s.max(request.not_after_unix_s);
        key.replaced_unix_s = 0;

        for other in self.client_keys.values_mut() {
            let is_same_member =
                self_issuer(&key).is_some() && self_issuer(other) == self_issuer(&key);
            let is_predecessor = other.sha256 == issued.renews || is_same_member;
            if is_predecessor && other.sha256 != key.sha256 && other.replaced_unix_s == 0 {
                other.replaced_unix_s = now_unix_s.max(1);
                self.writes
                    .push(CaTableKey::ClientKey(&other.sha256).put(other));
            }
        }

        self.writes
            .push(CaTableKey::ClientKey(&key.sha256).put(&key));
        self.client_keys.insert(key.sha256.clone(), key);
        self.update_removal_revocations();
        Ok(())
    }

    fn is_well_formed(&self, request: &ClientKey, now_unix_s: i64) -> bool {
        let issuer = match &request.issued_by {
            Some(IssuedBy::Administrator(name) | IssuedBy::Token(name)) => name,
            _ => "",
        };
        let names = [&request.user, &request.address, issuer];
        let hosts = request.hosts.iter().map(|host| &*host.member_name);

        request.sha256.len() == DIGEST_BYTES
            && is_serial(&request.serial)
            && (request.id.is_empty() || is_serial(&request.id))
            && request.hosts.len() <= 1
            && names
                .into_iter()
                .chain(hosts)
                .all(|name| name.len() <= NAME_BYTES)
            && request.not_after_unix_s > now_unix_s
            && !self.is_compromised(request.root)
            && self.roots.contains_key(&request.root)
    }

    /// Returns the record to which a new certificate is added. `renews` is the digest of the key whose holder has
    /// requested it, or empty. A holder chooses nothing but the new key.
    fn record_for(
        &self,
        request: &ClientKey,
        renews: &Bytes,
        now_unix_s: i64,
    ) -> Result<ClientKey, CaError> {
        let renewed = self.client_keys.get(renews);
        if renewed.is_none() && !renews.is_empty() {
            return Err(CaError::KeyRevoked);
        }

        if let Some(known) = self.client_keys.get(&request.sha256) {
            let is_same_holder = match renewed {
                Some(renewed) => known.series == renewed.series,
                None => (known.kind, &known.user) == (request.kind, &request.user),
            };
            let key = ClientKey {
                renewal: renewed.unwrap_or(request).renewal,
                ..known.clone()
            };
            return is_same_holder.then_some(key).ok_or(CaError::KeyInUse);
        }
        if self.client_keys.len() >= ROWS_MAX {
            return Err(CaError::TooMany);
        }

        let id = if request.id.is_empty() || renewed.is_some() {
            &request.serial
        } else {
            &request.id
        };
        let grant = renewed.unwrap_or(request);

        // A thief can renew with a new key too, so that key is as suspect as the one that was on a member's host.
        let mut hosts = renewed
            .map(|renewed| renewed.hosts.clone())
            .unwrap_or_default();
        let new_host = request.hosts.first().filter(|host| !hosts.contains(host));
        hosts.extend(new_host.cloned());
        if hosts.len() > HOSTS_MAX {
            return Err(CaError::TooMany);
        }

        Ok(ClientKey {
            sha256: request.sha256.clone(),
            id: id.clone(),
            series: renewed.map_or(id, |renewed| &renewed.series).clone(),
            kind: grant.kind,
            user: grant.user.clone(),
            issued_by: grant.issued_by.clone(),
            renewal: grant.renewal,
            uses_role: grant.uses_role,
            hosts,
            address: request.address.clone(),
            is_exposed: renewed.is_some_and(|renewed| renewed.is_exposed),
            created_unix_s: now_unix_s,
            ..ClientKey::default()
        })
    }
}
