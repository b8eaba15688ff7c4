//! The keys that the members' configuration files have declared, and their revocation.

use bytes::Bytes;
use kvorum_proto::kvorumpb::{
    DeclaredAccess, DeclaredFile, DeclaredKey, Lockout, Section, SectionKind, TokenRole,
    UserSection, ca_op::Op, revocation::Subject,
};

use super::ended_access::revocation;
use super::persistence::CaTableKey;
use super::section_marks::{Ending, mark, section_fingerprint, serial};
use super::section_table::section_in;
use super::{CaError, CaState};
use crate::backend::MetadataWrite;
use crate::fingerprint::fingerprint;
use crate::membership::ClusterMembership;
use crate::types::MemberId;

/// Returns the serial number by which an administrator revokes a declared key, under whatever name a file has it.
#[must_use]
pub fn declared_serial(key_sha256: &[u8]) -> Bytes {
    serial(&fingerprint("declared key", &[key_sha256]))
}

/// Returns the fingerprint by which an administrator confirms a declared key.
#[must_use]
pub fn declared_fingerprint(key: &DeclaredKey) -> Bytes {
    section_fingerprint(SectionKind::User, &key.user, &key.sha256)
}

/// Returns the value that ties a login link or a session to a key. It changes whenever the key's access has ended.
#[must_use]
pub fn login_binding(key: &DeclaredKey) -> Bytes {
    let grants = key.grants.to_be_bytes();
    fingerprint("declared login", &[&declared_fingerprint(key), &grants])
}

pub(super) fn has_section(file: &DeclaredFile, user: &str, key_sha256: &[u8]) -> bool {
    let mut sections = file.sections.iter();
    sections.any(|section| section.user == user && section.sha256 == key_sha256)
}

impl CaState {
    /// Returns the declared keys that have access now, sorted by user.
    pub fn declared_users(&self) -> impl Iterator<Item = &DeclaredKey> {
        self.declared_keys().filter(|key| key.granted.is_some())
    }

    /// Returns the key with which a declared user has access now.
    #[must_use]
    pub fn declared_user(&self, name: &str) -> Option<&DeclaredKey> {
        let from_name = self.declared_keys.range((name.to_owned(), Bytes::new())..);
        let mut keys = from_name
            .map(|(_, key)| key)
            .take_while(|key| key.user == name);
        keys.find(|key| key.granted.is_some())
    }

    /// Returns all keys that a file has ever declared.
    pub fn declared_keys(&self) -> impl Iterator<Item = &DeclaredKey> {
        self.declared_keys.values()
    }

    /// Returns the record of the key in a section.
    #[must_use]
    pub fn declared_key(&self, section: &UserSection) -> Option<&DeclaredKey> {
        let id = (section.user.clone(), section.sha256.clone());
        self.declared_keys.get(&id)
    }

    /// Returns the members whose files have this key under this name.
    #[must_use]
    pub fn declaring_members(&self, key: &DeclaredKey) -> Vec<MemberId> {
        if self.has_sections() {
            let id = (SectionKind::User, key.user.clone());
            let files = self.sections.files.iter();
            let declaring = files.filter(|(_, file)| {
                section_in(file, &id).is_some_and(|section| section.key == key.sha256)
            });
            return declaring.map(|(id, _)| *id).collect();
        }

        let files = self.declared_files.iter();
        let declaring = files.filter(|(_, file)| has_section(file, &key.user, &key.sha256));
        declaring.map(|(id, _)| *id).collect()
    }

    /// Returns `true` if the section of this key was deleted, and has not been added again.
    #[must_use]
    pub fn is_section_removed(&self, key: &DeclaredKey) -> bool {
        let section = declared_fingerprint(key);
        let mut endings = [Ending::Edit, Ending::Agreement].into_iter();
        endings.any(|ending| self.is_serial_revoked(&mark(&section, ending, None)))
    }

    /// Returns `true` if an administrator or a lockout has revoked this key or its user.
    #[must_use]
    pub fn is_declared_key_revoked(&self, key: &DeclaredKey) -> bool {
        self.is_serial_revoked(&declared_serial(&key.sha256)) || self.is_user_revoked(&key.user)
    }

    /// Returns the keys that are neither removed nor revoked by their serial number.
    pub fn open_declared_keys(&self) -> impl Iterator<Item = &DeclaredKey> {
        self.declared_keys().filter(|key| {
            !self.is_section_removed(key) && !self.is_serial_revoked(&declared_serial(&key.sha256))
        })
    }

    pub(super) fn revoking_declared_keys(&self, user: &str, by: &str) -> Vec<Op> {
        let keys = self.open_declared_keys().filter(|key| key.user == user);
        keys.map(|key| self.revoking_serial(&declared_serial(&key.sha256), by))
            .collect()
    }

    /// Records a key whose section takes effect, unless it is known.
    pub(crate) fn add_declared_key(&mut self, section: &Section, now_unix_s: i64) {
        let id = (section.name.clone(), section.key.clone());
        if !self.declared_keys.contains_key(&id) {
            self.put_declared_key(DeclaredKey {
                user: id.0,
                sha256: id.1,
                created_unix_s: now_unix_s,
                ..DeclaredKey::default()
            });
        }
    }

    pub(super) fn put_declared_key(&mut self, key: DeclaredKey) {
        self.writes.push(CaTableKey::DeclaredKey(&key).put(&key));
        self.declared_keys
            .insert((key.user.clone(), key.sha256.clone()), key);
    }

    /// Sets or ends the access of a key.
    pub(crate) fn grant_declared(
        &mut self,
        key: &DeclaredKey,
        access: Option<DeclaredAccess>,
        writes: &mut Vec<MetadataWrite>,
    ) {
        let is_new = key.granted.is_none() && access.is_some();
        self.put_declared_key(DeclaredKey {
            grants: key.grants + u64::from(is_new),
            granted: access,
            ..key.clone()
        });
        writes.append(&mut self.writes);
    }

    /// Returns `true` if only members for which `remains` is false declare this key.
    #[must_use]
    pub fn is_declared_only_by_others(
        &self,
        key: &DeclaredKey,
        remains: impl Fn(MemberId) -> bool,
    ) -> bool {
        let declaring = self.declaring_members(key);
        !declaring.is_empty() && !declaring.into_iter().any(remains)
    }

    /// Revokes the keys that a lockout has not confirmed, or that only the locked-out hosts declare.
    pub(super) fn revoke_unconfirmed_declared(
        &mut self,
        lockout: &mut Lockout,
        members: &ClusterMembership,
        now_unix_s: i64,
    ) {
        let is_unconfirmed = |key: &&DeclaredKey| {
            !lockout.confirmed.contains(&declared_fingerprint(key))
                || self.is_declared_only_by_others(key, |id| members.get(id).is_some())
        };
        let unconfirmed = self.open_declared_keys().filter(is_unconfirmed);

        for key in unconfirmed.cloned().collect::<Vec<_>>() {
            let serial = declared_serial(&key.sha256);
            let item = format!("certificate/{serial:x} of {}", key.user);
            lockout.withdrawn.push(item);

            let revocation = revocation(Subject::Serial(serial.clone()), &lockout.started_by);
            self.revoke_declared(&serial, revocation, now_unix_s);
        }
    }

    /// Revokes a key whose user or role the latest lockout has withdrawn.
    pub(crate) fn lock_out_declared(
        &mut self,
        key: &DeclaredKey,
        now_unix_s: i64,
        writes: &mut Vec<MetadataWrite>,
    ) {
        let serial = declared_serial(&key.sha256);
        let by = self.lockout().map_or("", |lockout| &lockout.started_by);
        let revocation = revocation(Subject::Serial(serial.clone()), by);
        self.revoke_declared(&serial, revocation, now_unix_s);
        writes.append(&mut self.writes);
    }

    /// Rejects a second credential for a declared user, and a certificate for its key. Either would outlive the section.
    pub(super) fn check_not_declared(&self, op: &Op) -> Result<(), CaError> {
        let is_declared = match op {
            Op::TokenCreate(token)
                if matches!(token.role(), TokenRole::Client | TokenRole::Admin) =>
            {
                self.declared_user(&token.name).is_some()
            }
            Op::CertificateIssued(issued) => issued.key.as_ref().is_some_and(|new| {
                let mut keys = self.declared_users();
                keys.any(|key| key.user == new.user || key.sha256 == new.sha256)
            }),
            _ => false,
        };
        if is_declared {
            return Err(CaError::Declared);
        }
        Ok(())
    }

    /// Forgets all files, for a restored cluster. No key has access until a new member has reported its file.
    pub(super) fn forget_declared_files(&mut self) {
        self.declared_files.clear();
        for key in self.declared_keys.values_mut() {
            key.granted = None;
            key.lost_by.clear();
        }
    }
}
