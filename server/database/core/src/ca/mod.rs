//! Replicated state of the cluster CA: roots, issuing CA, join tokens, revocations, the keys of clients and of declared
//! users, the sections of the configuration file, root rotation, the holders of the cluster key, and the lockout of a stolen host.
//!
//! Nothing here parses certificates or generates keys. The member that proposes a change supplies them, with private
//! keys sealed, together with the current time.
//!
//! [`CaState`] holds the tables. Start reading at `CaState::apply` in `apply.rs`.

mod apply;
mod client_keys;
mod cluster_key;
mod declared_keys;
mod declared_rights;
mod deleted_users;
mod ended_access;
mod garbage_collection;
mod join_limits;
mod join_tokens;
mod key_hosts;
mod lifted;
mod lockout;
mod missed_revocations;
mod persistence;
mod removed_members;
mod revocation_cause;
mod rotation;
mod section_marks;
mod section_table;
mod timelines;
mod user_reports;
mod withheld_keys;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use kvorum_proto::kvorumpb::{
    AdmissionRecord, CaMetadata, ClientKey, ClusterKeyRecord, DeclaredFile, DeclaredKey,
    IssuingCaRecord, JoinToken, KeyCutoff, LiftedRevocations, Lockout, MemberCaStatus, Revocation,
    RootCaRecord,
};

use crate::backend::MetadataWrite;
use crate::types::MemberId;
use section_table::SectionTable;

pub use crate::ca_error::CaError;
pub use client_keys::{APPLICATION_LIFETIME_S, RenewalError, access_end, serials};
pub use cluster_key::KeyStep;
pub use declared_keys::{declared_fingerprint, declared_serial, login_binding};
pub use declared_rights::is_same_section;
pub(crate) use declared_rights::{covers, lesser, lesser_section};
pub use ended_access::{KeyRejection, revocation};
pub use join_limits::REPLACEMENTS_FREE;
pub use join_tokens::TOKEN_LIFETIME_MAX_S;
pub use key_hosts::{due_host_add, is_lost_with, may_be_stolen, was_on_host};
pub use kvorum_proto::kvorumpb::RotationStage;
pub use lockout::{LockoutStep, key_fingerprint};
pub use removed_members::self_issuer;
pub use revocation_cause::RevocationCause;
pub use rotation::CROSS_SIGNED_MAX;
pub use section_marks::{Ending, NO_EXPIRY_UNIX_S};
pub use section_table::{SectionId, section_id, section_in};
pub use timelines::{MergedCa, merge_timelines};

/// Additional authenticated data of a sealed root key.
pub const ROOT_KEY_AAD: &[u8] = b"kvorum root key";
/// Additional authenticated data of a sealed issuing key.
pub const ISSUING_KEY_AAD: &[u8] = b"kvorum issuing key";

/// Task record with the clients whose keys have the CA's signature but no record. While it exists, the cluster does not rise
/// to feature level 5 by itself.
pub const UNRECORDED_KEYS_RECORD: &str = "unrecorded-keys";

/// Returns the name of a cluster with this trust domain, unless one is configured; `None` for an empty domain.
///
/// The cluster ID would not do: identically configured sites have the same one, and a restore changes it. The trust
/// domain is random, and lasts as long as the CA. With 32 bits of it, 1,000 sites share a name with a chance of 0.01 %.
#[must_use]
pub fn default_cluster_name(trust_domain: &[u8]) -> Option<String> {
    let start = trust_domain.first_chunk::<4>()?;
    Some(format!("cluster-{:08x}", u32::from_be_bytes(*start)))
}

/// Replicated state of the cluster CA.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct CaState {
    metadata: CaMetadata,
    cluster_key: ClusterKeyRecord,
    lockout: Option<Lockout>,
    admission: AdmissionRecord,
    /// Trusted roots by ID, oldest first.
    pub roots: BTreeMap<u64, RootCaRecord>,
    /// Join tokens by ID, including used and recently expired ones.
    pub tokens: BTreeMap<String, JoinToken>,
    revoked_serials: BTreeMap<Bytes, Revocation>,
    /// Revocations by user name.
    pub revoked_users: BTreeMap<String, Revocation>,
    lifted: LiftedRevocations,
    /// Keys of applications and administrators by their SHA-256, including those whose access has ended recently.
    pub client_keys: BTreeMap<Bytes, ClientKey>,
    /// The `[users]` sections that each member has last reported, until the cluster has `sections`.
    pub declared_files: BTreeMap<MemberId, DeclaredFile>,
    /// Keys that a file has declared, by user and SHA-256, including those whose section was deleted.
    declared_keys: BTreeMap<(String, Bytes), DeclaredKey>,
    sections: SectionTable,
    /// Revocations by date by user name; see `ended_access.rs`.
    date_revocations: BTreeMap<String, KeyCutoff>,
    /// Latest certificate status reported by each member.
    pub member_statuses: BTreeMap<MemberId, MemberCaStatus>,
    /// Copy of the removed member IDs in `ClusterMembership`; not stored with the CA state.
    removed_members: BTreeSet<MemberId>,
    /// Revocations that follow from `removed_members`, by serial number.
    removal_revocations: BTreeMap<Bytes, Revocation>,
    /// A signature alone admits no client. This follows from the feature level, and is not stored.
    requires_records: bool,
    /// Rows that the change in progress writes and deletes; empty otherwise.
    writes: Vec<MetadataWrite>,
}

impl CaState {
    /// Returns `true` if the cluster has a CA.
    #[must_use]
    pub fn is_initialized(&self) -> bool {
        !self.metadata.domain.is_empty()
    }

    /// Returns the ID of the trust domain, 16 bytes; empty without a CA.
    #[must_use]
    pub fn trust_domain(&self) -> &Bytes {
        &self.metadata.domain
    }

    /// Returns the version of roots, issuer and rotation. A change to any of them carries the version it is based on.
    #[must_use]
    pub fn version(&self) -> u64 {
        self.metadata.version
    }

    /// Returns the version of the set of trusted roots.
    #[must_use]
    pub fn bundle_version(&self) -> u64 {
        self.metadata.bundle_version
    }

    /// Returns the cluster's first root certificate (DER), whether or not it is still trusted.
    #[must_use]
    pub const fn first_root(&self) -> &Bytes {
        &self.metadata.first_root_der
    }

    /// Returns the issuing CA that signs new certificates.
    #[must_use]
    pub fn issuer(&self) -> Option<&IssuingCaRecord> {
        self.metadata.issuer.as_ref()
    }

    /// Returns `true` if a client's key is accepted only while it is recorded or declared, as from feature level 5 on.
    #[must_use]
    pub const fn requires_records(&self) -> bool {
        self.requires_records
    }

    /// Stops accepting the keys of clients for their signature alone.
    pub const fn require_records(&mut self) {
        self.requires_records = true;
    }

    /// Returns all revocations by serial number.
    pub fn revoked_serials(&self) -> impl Iterator<Item = &Revocation> {
        let recorded = self.revoked_serials.values();
        let derived = self
            .removal_revocations
            .iter()
            .filter(|(serial, _)| !self.revoked_serials.contains_key(*serial));
        recorded.chain(derived.map(|(_, revocation)| revocation))
    }

    /// Returns `true` if this serial number is revoked. For a client, that is the serial number of its series.
    #[must_use]
    pub fn is_serial_revoked(&self, serial: &[u8]) -> bool {
        self.revoked_serials.contains_key(serial) || self.is_issued_by_removed_member(serial)
    }

    /// Returns `true` if all certificates of this user are revoked.
    #[must_use]
    pub fn is_user_revoked(&self, user: &str) -> bool {
        self.revoked_users.contains_key(user)
    }
}
