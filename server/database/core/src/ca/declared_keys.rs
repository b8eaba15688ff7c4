//! The keys that the members' configuration files declare. `server/decisions/declared-users.md` has the rule as a table.
//!
//! Each member reports the `[users]` sections of its file. **A section that leaves a file is removed from the cluster, and only
//! an edit of a file that had lost it brings it back.** The removal is stored as a revocation, so every way back keeps it.
//! So are rights that an edit has reduced.

use std::collections::BTreeSet;

use bytes::Bytes;
use kvorum_proto::kvorumpb::{
    DeclaredAccess, DeclaredFile, DeclaredKey, Lockout, Revocation, TokenRole, UserSection,
    UsersDeclare, ca_op::Op, revocation::Subject,
};
use prost::Message as _;

use super::client_keys::DIGEST_BYTES;
use super::declared_rights::lesser;
use super::ended_access::revocation;
use super::join_tokens::NAME_BYTES;
use super::persistence::CaTableKey;
use super::{CaError, CaState};
use crate::auth::ROOT_USER;
use crate::backend::MetadataWrite;
use crate::fingerprint::fingerprint;
use crate::membership::ClusterMembership;
use crate::types::MemberId;

/// End of the year 9999, which X.509 uses for "no expiry". (RFC 5280, 4.1.2.5)
pub const NO_EXPIRY_UNIX_S: i64 = 253_402_300_799;

/// Returns the serial number by which an administrator revokes a declared key, under whatever name a file has it.
#[must_use]
pub fn declared_serial(key_sha256: &[u8]) -> Bytes {
    serial(&fingerprint("declared key", &[key_sha256]))
}

/// Returns the serial number whose revocation records that a section was deleted.
fn section_serial(key: &DeclaredKey) -> Bytes {
    serial(&declared_fingerprint(key))
}

/// Returns the serial number whose revocation records that the rights in `section` were reduced. It extends the section's own to
/// the 20 bytes that X.509 allows.
fn rights_serial(key: &DeclaredKey, section: &UserSection) -> Bytes {
    let rights = section.access.clone().unwrap_or_default().encode_to_vec();
    let rights = fingerprint("declared rights", &[&rights]);
    [&section_serial(key), &rights[..4]].concat().into()
}

/// Returns the fingerprint by which an administrator confirms a declared key.
#[must_use]
pub fn declared_fingerprint(key: &DeclaredKey) -> Bytes {
    fingerprint("user section", &[key.user.as_bytes(), &key.sha256])
}

/// Returns the value that ties a login link or a session to a key. It changes whenever the key's access has ended.
#[must_use]
pub fn login_binding(key: &DeclaredKey) -> Bytes {
    let grants = key.grants.to_be_bytes();
    fingerprint("declared login", &[&declared_fingerprint(key), &grants])
}

/// Gives a fingerprint the form of the CA's serial numbers, which are positive and have no leading zeros.
fn serial(fingerprint: &[u8]) -> Bytes {
    let mut bytes = fingerprint.to_vec();
    bytes[0] = bytes[0] & 0x3f | 0x40;
    bytes.into()
}

fn id_of(section: &UserSection) -> (String, Bytes) {
    (section.user.clone(), section.sha256.clone())
}

fn has_section(file: &DeclaredFile, user: &str, key_sha256: &[u8]) -> bool {
    let mut sections = file.sections.iter();
    sections.any(|section| section.user == user && section.sha256 == key_sha256)
}

fn is_well_formed(file: &DeclaredFile) -> bool {
    let mut names = BTreeSet::new();
    file.sections.iter().all(|section| {
        (1..=NAME_BYTES).contains(&section.user.len())
            && section.user != ROOT_USER
            && section.sha256.len() == DIGEST_BYTES
            && section.access.is_some()
            && names.insert(&section.user)
    })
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
        self.declared_keys.get(&id_of(section))
    }

    /// Returns the members whose files have this key under this name.
    #[must_use]
    pub fn declaring_members(&self, key: &DeclaredKey) -> Vec<MemberId> {
        let files = self.declared_files.iter();
        let declaring = files.filter(|(_, file)| has_section(file, &key.user, &key.sha256));
        declaring.map(|(id, _)| *id).collect()
    }

    /// Returns `true` if the section of this key was deleted, and has not been added again.
    #[must_use]
    pub fn is_section_removed(&self, key: &DeclaredKey) -> bool {
        self.is_serial_revoked(&section_serial(key))
    }

    /// Returns `true` if an edit has reduced or deleted the rights in this section of `key`, and none has set them again.
    #[must_use]
    pub fn has_outdated_rights(&self, key: &DeclaredKey, section: &UserSection) -> bool {
        self.is_serial_revoked(&rights_serial(key, section))
    }

    /// Returns the revoked serial numbers that record the edit of a section.
    #[must_use]
    pub fn section_revocations(&self) -> BTreeSet<&Bytes> {
        let of_section = |section: Bytes| {
            let serials = self.revoked_serials.range(section.clone()..);
            let serials = serials.map(|(serial, _)| serial);
            serials.take_while(move |serial| serial.starts_with(&section))
        };
        let sections = self.declared_keys().map(section_serial);
        sections.flat_map(of_section).collect()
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

    /// Returns `true` if a report of any member would drop the file of a former member, or a key that no file has.
    #[must_use]
    pub fn has_orphaned_declarations(&self, members: &ClusterMembership) -> bool {
        let mut owners = self.declared_files.keys();
        owners.any(|id| members.get(*id).is_none()) || !self.orphaned_keys().is_empty()
    }

    fn orphaned_keys(&self) -> Vec<DeclaredKey> {
        let keys = self.declared_keys();
        let orphaned = keys
            .filter(|key| self.declaring_members(key).is_empty() && !self.is_section_removed(key));
        orphaned.cloned().collect()
    }

    /// Records the sections of a member's file.
    pub(super) fn declare_users(
        &mut self,
        report: &UsersDeclare,
        members: &ClusterMembership,
        now_unix_s: i64,
    ) -> Result<(), CaError> {
        let is_valid = |file: &&DeclaredFile| {
            is_well_formed(file) && members.get(MemberId(file.member_id)).is_some()
        };
        let file = report.file.as_ref().filter(is_valid);
        let file = file.ok_or(CaError::Malformed)?;
        let member = MemberId(file.member_id);

        let previous = self.declared_files.insert(member, file.clone());
        let previous = previous.unwrap_or_default();
        self.writes.push(CaTableKey::DeclaredFile(member).put(file));

        let is_former = |id: &MemberId, _: &mut DeclaredFile| members.get(*id).is_none();
        let former = self.declared_files.extract_if(.., is_former);
        let deletions = former.map(|(id, _)| CaTableKey::DeclaredFile(id).delete());
        self.writes.extend(deletions);

        for section in &file.sections {
            let mut earlier = previous.sections.iter();
            if let Some(old) = earlier.find(|old| id_of(old) == id_of(section)) {
                let is_edit = report.edited.contains(&section.user);
                self.change_rights(old, section, is_edit, now_unix_s);
            } else {
                let is_edit = report.added.contains(&section.user);
                self.add_section(section, (member, is_edit), members, now_unix_s);
            }
        }

        for section in &previous.sections {
            let is_deleted = !has_section(file, &section.user, &section.sha256);
            if let Some(mut key) = self.declared_key(section).filter(|_| is_deleted).cloned() {
                key.lost_by.push(member.0);
                self.remove_section(&key, now_unix_s);

                // The section may be added again with lesser rights, which an old file must not extend.
                self.record_edit(&rights_serial(&key, section), now_unix_s);
                self.put_declared_key(key);
            }
        }

        // Their members were replaced, or the cluster was restored, and the section was deleted in the meantime.
        for key in self.orphaned_keys() {
            self.remove_section(&key, now_unix_s);
        }
        Ok(())
    }

    fn add_section(
        &mut self,
        section: &UserSection,
        (member, is_edit): (MemberId, bool),
        members: &ClusterMembership,
        now_unix_s: i64,
    ) {
        let known = self.declared_key(section).cloned();
        let is_outdated = known.is_none() && self.has_left(section);
        let mut key = known.unwrap_or_else(|| DeclaredKey {
            user: section.user.clone(),
            sha256: section.sha256.clone(),
            created_unix_s: now_unix_s,
            ..DeclaredKey::default()
        });

        // A member that never lost the section may be receiving an outdated file late.
        key.lost_by
            .retain(|id| members.get(MemberId(*id)).is_some());
        let may_return = key.lost_by.is_empty() || key.lost_by.contains(&member.0);
        key.lost_by.retain(|id| *id != member.0);

        if is_edit && may_return {
            self.undo_edit(&section_serial(&key));
            self.undo_edit(&rights_serial(&key, section));
        } else if is_outdated {
            self.remove_section(&key, now_unix_s);
        }
        self.put_declared_key(key);
    }

    /// Records rights that a file has reduced, so that an old file cannot give them again when the edited ones are lost.
    fn change_rights(
        &mut self,
        old: &UserSection,
        new: &UserSection,
        is_edit: bool,
        now_unix_s: i64,
    ) {
        let Some(key) = self.declared_key(new).filter(|_| old != new).cloned() else {
            return;
        };

        // A reverted member reports its old file, which must not bring its rights back.
        if is_edit {
            self.undo_edit(&rights_serial(&key, new));
        }

        let both = old.access.clone().zip(new.access.clone());
        if both.map(|(old, new)| lesser(old, new)) != old.access {
            self.record_edit(&rights_serial(&key, old), now_unix_s);
        }
    }

    /// Returns `true` if the cluster has had sections with this name or this key, and all of them were deleted.
    fn has_left(&self, section: &UserSection) -> bool {
        let mut related = self
            .declared_keys()
            .filter(|key| key.user == section.user || key.sha256 == section.sha256)
            .peekable();
        related.peek().is_some() && related.all(|key| self.is_section_removed(key))
    }

    fn remove_section(&mut self, key: &DeclaredKey, now_unix_s: i64) {
        self.record_edit(&section_serial(key), now_unix_s);
    }

    fn record_edit(&mut self, serial: &Bytes, now_unix_s: i64) {
        let removal = Revocation {
            is_by_removal: true,
            ..revocation(Subject::Serial(serial.clone()), "")
        };
        self.revoke_declared(serial, removal, now_unix_s);
    }

    fn undo_edit(&mut self, serial: &Bytes) {
        if let Some(revocation) = self.revoked_serials.remove(serial) {
            let lift = self.record_lift(revocation);
            self.writes
                .extend([CaTableKey::RevokedSerial(serial).delete(), lift]);
        }
    }

    fn revoke_declared(&mut self, serial: &Bytes, revocation: Revocation, now_unix_s: i64) {
        if self.is_serial_revoked(serial) {
            return;
        }

        let revocation = Revocation {
            since_unix_s: self.revocation_time(revocation.subject.as_ref(), now_unix_s),
            not_after_unix_s: NO_EXPIRY_UNIX_S,
            ..revocation
        };
        self.writes
            .push(CaTableKey::RevokedSerial(serial).put(&revocation));
        self.insert_revocation(revocation);
    }

    fn put_declared_key(&mut self, key: DeclaredKey) {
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

    /// Forgets all files, for a restored cluster. No key has access until the file of a new member declares it.
    pub(super) fn forget_declared_files(&mut self) {
        self.declared_files.clear();
        for key in self.declared_keys.values_mut() {
            key.granted = None;
            key.lost_by.clear();
        }
    }
}
