//! The reports of the `[users]` sections at feature level 4, which a member applies exactly as 0.6.0 does.
//!
//! A section that leaves a file is removed from the cluster, and only an edit of a file that had lost it brings it back. From level
//! 5 on, [`crate::sections`] decides instead.

use std::collections::BTreeSet;

use bytes::Bytes;
use kvorum_proto::kvorumpb::{DeclaredFile, DeclaredKey, UserSection, UsersDeclare};

use super::client_keys::DIGEST_BYTES;
use super::declared_keys::{declared_fingerprint, has_section};
use super::declared_rights::lesser;
use super::join_tokens::NAME_BYTES;
use super::persistence::CaTableKey;
use super::section_marks::{Ending, mark};
use super::{CaError, CaState};
use crate::auth::ROOT_USER;
use crate::membership::ClusterMembership;
use crate::types::MemberId;

/// Returns the serial number whose revocation records that a section was deleted.
fn section_serial(key: &DeclaredKey) -> Bytes {
    mark(&declared_fingerprint(key), Ending::Edit, None)
}

/// Returns the serial number whose revocation records that the rights in `section` were reduced.
fn rights_serial(key: &DeclaredKey, section: &UserSection) -> Bytes {
    let rights = section.access.clone().unwrap_or_default();
    mark(&declared_fingerprint(key), Ending::Edit, Some(&rights))
}

fn id_of(section: &UserSection) -> (String, Bytes) {
    (section.user.clone(), section.sha256.clone())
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
    /// Returns `true` if an edit has reduced or deleted the rights in this section of `key`, and none has set them again.
    #[must_use]
    pub fn has_outdated_rights(&self, key: &DeclaredKey, section: &UserSection) -> bool {
        self.is_serial_revoked(&rights_serial(key, section))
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
                self.set_mark(&rights_serial(&key, section), now_unix_s);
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
            self.clear_mark(&section_serial(&key));
            self.clear_mark(&rights_serial(&key, section));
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
            self.clear_mark(&rights_serial(&key, new));
        }

        let both = old.access.clone().zip(new.access.clone());
        if both.map(|(old, new)| lesser(old, new)) != old.access {
            self.set_mark(&rights_serial(&key, old), now_unix_s);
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
        self.set_mark(&section_serial(key), now_unix_s);
    }
}
