//! CA state as rows of the meta table.

use std::collections::BTreeSet;

use bytes::Bytes;
use kvorum_proto::kvorumpb::{
    AdmissionRecord, CaMetadata, ClientKey, DeclaredFile, DeclaredKey, JoinToken, KeyCutoff,
    MemberCaStatus, Revocation, RootCaRecord, SectionFile, SectionKind, SectionRecord,
};
use prost::{DecodeError, Message};

use super::CaState;
use super::removed_members::self_issuer;
use crate::backend::MetadataWrite;
use crate::types::MemberId;

/// Prefix of the meta keys of the CA state.
const PREFIX: &str = "ca/";
pub(super) const METADATA_KEY: &str = "ca/metadata";

/// Key of one CA row in the meta table.
pub(super) enum CaTableKey<'a> {
    Admission,
    ClusterKey,
    Lifted,
    Lockout,
    Root(u64),
    Token(&'a str),
    RevokedSerial(&'a Bytes),
    RevokedUser(&'a str),
    ClientKey(&'a Bytes),
    DateRevocation(&'a str),
    MemberStatus(MemberId),
    DeclaredFile(MemberId),
    DeclaredKey(&'a DeclaredKey),
    SectionsStart,
    SectionFile(MemberId),
    Section(&'a (SectionKind, String)),
}

impl CaTableKey<'_> {
    fn name(&self) -> String {
        match self {
            Self::Admission => format!("{PREFIX}admission"),
            Self::ClusterKey => format!("{PREFIX}cluster-key"),
            Self::Lifted => format!("{PREFIX}lifted"),
            Self::Lockout => format!("{PREFIX}lockout"),
            Self::Root(id) => format!("{PREFIX}root/{id:016x}"),
            Self::Token(id) => format!("{PREFIX}token/{id}"),
            Self::RevokedSerial(serial) => format!("{PREFIX}revoked-serial/{serial:x}"),
            Self::RevokedUser(user) => format!("{PREFIX}revoked-user/{user}"),
            Self::ClientKey(digest) => format!("{PREFIX}client-key/{digest:x}"),
            Self::DateRevocation(user) => format!("{PREFIX}cutoff/{user}"),
            Self::MemberStatus(id) => format!("{PREFIX}member/{:016x}", id.0),
            Self::DeclaredFile(id) => format!("{PREFIX}declared-file/{:016x}", id.0),
            Self::DeclaredKey(key) => format!("{PREFIX}declared-key/{:x}/{}", key.sha256, key.user),
            Self::SectionsStart => format!("{PREFIX}sections-start"),
            Self::SectionFile(id) => format!("{PREFIX}section-file/{:016x}", id.0),
            Self::Section((kind, name)) => format!("{PREFIX}section/{}/{name}", i32::from(*kind)),
        }
    }

    pub(super) fn put(&self, value: &impl Message) -> MetadataWrite {
        MetadataWrite::MetaPut(self.name(), value.encode_to_vec().into())
    }

    pub(super) fn delete(&self) -> MetadataWrite {
        MetadataWrite::MetaDelete(self.name())
    }
}

impl CaState {
    /// Loads one metadata row. Returns `false` if the key is not a CA key.
    ///
    /// A row that does not decode is skipped and stays in the state store. Rows have checksums, so it was written that
    /// way, and every member has it: an error would keep all of them from starting.
    pub fn restore(&mut self, key: &str, value: &Bytes) -> bool {
        self.try_restore(key, value).unwrap_or(true)
    }

    /// Like [`restore`](Self::restore), for callers that report corruption.
    ///
    /// # Errors
    /// Returns an error, without changing the state, if a row of a known table does not decode.
    pub fn try_restore(&mut self, key: &str, value: &Bytes) -> Result<bool, DecodeError> {
        let Some(name) = key.strip_prefix(PREFIX) else {
            return Ok(false);
        };

        let table = name.split_once('/').map_or(name, |(table, _)| table);
        let value = value.clone();
        match table {
            "metadata" => self.metadata = CaMetadata::decode(value)?,
            "cluster-key" => self.cluster_key = Message::decode(value)?,
            "admission" => self.admission = Message::decode(value)?,
            "lifted" => self.lifted = Message::decode(value)?,
            "lockout" => self.lockout = Some(Message::decode(value)?),
            "root" => {
                let row = RootCaRecord::decode(value)?;
                self.roots.insert(row.id, row);
            }
            "token" => {
                let row = JoinToken::decode(value)?;
                self.tokens.insert(row.id.clone(), row);
            }
            "client-key" => {
                let row = ClientKey::decode(value)?;
                self.client_keys.insert(row.sha256.clone(), row);
            }
            "cutoff" => {
                let row = KeyCutoff::decode(value)?;
                self.date_revocations.insert(row.user.clone(), row);
            }
            "member" => {
                let row = MemberCaStatus::decode(value)?;
                self.member_statuses.insert(MemberId(row.member_id), row);
            }
            "declared-file" => {
                let row = DeclaredFile::decode(value)?;
                self.declared_files.insert(MemberId(row.member_id), row);
            }
            "declared-key" => {
                let row = DeclaredKey::decode(value)?;
                self.declared_keys
                    .insert((row.user.clone(), row.sha256.clone()), row);
            }
            "sections-start" => self.sections.start = Some(Message::decode(value)?),
            "section-file" => {
                let row = SectionFile::decode(value)?;
                self.sections.files.insert(MemberId(row.member_id), row);
            }
            "section" => {
                let row = SectionRecord::decode(value)?;
                let id = (row.kind(), row.name.clone());
                self.sections.records.insert(id, row);
            }
            "revoked-serial" | "revoked-user" => self.insert_revocation(Revocation::decode(value)?),
            // Revocations have had other table names, and dropping one would restore the access that it ended. The row
            // may also belong to a later version, so it is no error if it does not decode.
            _ => {
                if let Ok(revocation) = Revocation::decode(value) {
                    self.insert_revocation(revocation);
                }
            }
        }

        Ok(true)
    }

    /// Returns the complete state as writes to an empty meta table; none without a CA.
    #[must_use]
    pub fn to_metadata_writes(&self) -> Vec<MetadataWrite> {
        if !self.is_initialized() {
            return Vec::new();
        }

        use CaTableKey as Key;

        let head =
            MetadataWrite::MetaPut(METADATA_KEY.into(), self.metadata.encode_to_vec().into());
        let mut writes = vec![head, Key::ClusterKey.put(&self.cluster_key)];
        if self.admission != AdmissionRecord::default() {
            writes.push(Key::Admission.put(&self.admission));
        }
        if !self.lifted.revocations.is_empty() {
            writes.push(Key::Lifted.put(&self.lifted));
        }
        writes.extend(self.lockout.iter().map(|row| Key::Lockout.put(row)));
        writes.extend(self.roots.iter().map(|(id, row)| Key::Root(*id).put(row)));
        writes.extend(self.tokens.iter().map(|(id, row)| Key::Token(id).put(row)));

        let keys = self.client_keys.iter();
        let members = self.member_statuses.iter();
        writes.extend(keys.map(|(digest, row)| Key::ClientKey(digest).put(row)));
        writes.extend(members.map(|(id, row)| Key::MemberStatus(*id).put(row)));

        let files = self.declared_files.iter();
        writes.extend(files.map(|(id, row)| Key::DeclaredFile(*id).put(row)));
        writes.extend(
            self.declared_keys()
                .map(|row| Key::DeclaredKey(row).put(row)),
        );

        let sections = &self.sections;
        let (files, records) = (sections.files.iter(), sections.records.iter());
        writes.extend(sections.start.iter().map(|row| Key::SectionsStart.put(row)));
        writes.extend(files.map(|(id, row)| Key::SectionFile(*id).put(row)));
        writes.extend(records.map(|(id, row)| Key::Section(id).put(row)));

        let serials = self.revoked_serials.iter();
        let users = self.revoked_users.iter();
        writes.extend(serials.map(|(serial, row)| Key::RevokedSerial(serial).put(row)));
        writes.extend(users.map(|(user, row)| Key::RevokedUser(user).put(row)));

        let date_revocations = self.date_revocations.iter();
        writes.extend(date_revocations.map(|(user, row)| Key::DateRevocation(user).put(row)));
        writes
    }

    /// Returns the state to use in a cluster that is restored from a snapshot: roots, revocations and a rotation in
    /// progress. Excludes the status of members, as the new cluster has different members, and tokens, as those
    /// redeemed after the snapshot could be used a second time.
    #[must_use]
    pub fn for_restored_cluster(&self) -> Self {
        let mut next = self.clone();
        next.tokens.clear();
        next.member_statuses.clear();
        next.forget_declared_files();
        next.forget_section_files();

        // A lockout in progress would remove the new members as unconfirmed. A finished one still has its tasks.
        next.lockout.take_if(|_| self.is_locking_out());

        // A restore removes all members. The new cluster does not know them, so their revocations must be stored.
        next.set_removed_members(&self.client_keys.values().filter_map(self_issuer).collect());
        for revocation in Vec::from_iter(next.revoked_serials().cloned()) {
            next.insert_revocation(revocation);
        }

        next.set_removed_members(&BTreeSet::new());
        if let Some(rotation) = &mut next.metadata.rotation {
            rotation.without_members.clear();
            rotation.skip_unreachable = false;
        }

        next
    }

    pub(super) fn insert_revocation(&mut self, revocation: Revocation) {
        use kvorum_proto::kvorumpb::revocation::Subject;
        match revocation.subject.clone() {
            Some(Subject::Serial(serial)) => drop(self.revoked_serials.insert(serial, revocation)),
            Some(Subject::User(user)) => drop(self.revoked_users.insert(user, revocation)),
            None => {}
        }
    }
}
