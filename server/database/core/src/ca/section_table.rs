//! The tables of the sections of the configuration file: what each member has reported, and what is in effect.
//! [`crate::sections`] has the rule that changes them.

use std::collections::{BTreeMap, BTreeSet};

use kvorum_proto::kvorumpb::{
    FileReport, Section, SectionFile, SectionKind, SectionRecord, SectionsStart,
};

use super::client_keys::DIGEST_BYTES;
use super::declared_rights::lesser_section;
use super::join_tokens::NAME_BYTES;
use super::persistence::CaTableKey;
use super::{CaError, CaState};
use crate::auth::ROOT_USER;
use crate::backend::MetadataWrite;
use crate::membership::ClusterMembership;
use crate::types::MemberId;

/// Kind and name of a section.
pub type SectionId = (SectionKind, String);

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct SectionTable {
    pub(super) start: Option<SectionsStart>,
    pub(super) files: BTreeMap<MemberId, SectionFile>,
    pub(super) records: BTreeMap<SectionId, SectionRecord>,
}

/// Returns the ID by which the sections of a file are sorted.
#[must_use]
pub fn section_id(section: &Section) -> SectionId {
    (section.kind(), section.name.clone())
}

/// Returns a file's version of a section.
#[must_use]
pub fn section_in<'a>(file: &'a SectionFile, (kind, name): &SectionId) -> Option<&'a Section> {
    let sections = &file.sections;
    let found = sections.binary_search_by(|other| (other.kind(), &other.name).cmp(&(*kind, name)));
    found.ok().map(|index| &sections[index])
}

fn is_well_formed(file: &SectionFile) -> bool {
    let is_valid = |section: &Section| {
        let (key_bytes, is_account) = match section.kind() {
            SectionKind::User => (DIGEST_BYTES, true),
            SectionKind::Application => (0, true),
            SectionKind::Channel => (DIGEST_BYTES, false),
        };
        (1..=NAME_BYTES).contains(&section.name.len())
            && !(is_account && section.name == ROOT_USER)
            && section.key.len() == key_bytes
            && section.access.is_some()
    };
    let mut sections = file.sections.iter();
    let ids = sections.clone().map(section_id);
    ids.is_sorted_by(|first, second| first < second) && sections.all(is_valid)
}

impl CaState {
    pub(super) fn check_report(
        report: &FileReport,
        members: &ClusterMembership,
    ) -> Result<(), CaError> {
        let is_valid = report.file.as_ref().is_some_and(|file| {
            is_well_formed(file) && members.get(MemberId(file.member_id)).is_some()
        });
        if is_valid && report.before_edit.iter().all(is_well_formed) {
            Ok(())
        } else {
            Err(CaError::Malformed)
        }
    }

    /// Returns `true` if these tables decide on access, as they do from the first report at feature level 5 on.
    #[must_use]
    pub const fn has_sections(&self) -> bool {
        self.requires_records && self.sections.start.is_some()
    }

    /// Returns the version of a section that is in effect.
    #[must_use]
    pub fn section(&self, id: &SectionId) -> Option<&Section> {
        self.section_record(id)?.in_effect.as_ref()
    }

    /// Returns the sections of one kind that are in effect, sorted by name.
    pub fn sections_of(&self, kind: SectionKind) -> impl Iterator<Item = &Section> {
        let records = self.sections.records.values();
        let in_effect = records.filter_map(|record| record.in_effect.as_ref());
        in_effect.filter(move |section| section.kind() == kind)
    }

    /// Returns the state of a section that has been in effect.
    #[must_use]
    pub fn section_record(&self, id: &SectionId) -> Option<&SectionRecord> {
        self.sections.records.get(id)
    }

    /// Returns the last report of a member.
    #[must_use]
    pub fn section_file(&self, member: MemberId) -> Option<&SectionFile> {
        self.sections.files.get(&member)
    }

    /// Returns the sections that a file has, or that have been in effect.
    #[must_use]
    pub fn section_ids(&self) -> BTreeSet<SectionId> {
        let in_files = self.sections.files.values().flat_map(|file| &file.sections);
        let recorded = self.sections.records.keys().cloned();
        recorded.chain(in_files.map(section_id)).collect()
    }

    /// Sets the number of members whose files the cluster starts from. The reports of feature level 4 end here.
    pub(crate) fn set_founders(&mut self, founders_left: u32) {
        let start = SectionsStart { founders_left };
        self.writes.push(CaTableKey::SectionsStart.put(&start));
        self.sections.start = Some(start);

        for member in std::mem::take(&mut self.declared_files).into_keys() {
            self.writes.push(CaTableKey::DeclaredFile(member).delete());
        }
    }

    pub(crate) fn founders_left(&self) -> u32 {
        self.sections.start.map_or(0, |start| start.founders_left)
    }

    /// Stores a member's file, and returns its previous one.
    pub(crate) fn put_section_file(&mut self, file: &SectionFile) -> Option<SectionFile> {
        let member = MemberId(file.member_id);
        self.writes.push(CaTableKey::SectionFile(member).put(file));
        self.sections.files.insert(member, file.clone())
    }

    pub(crate) fn delete_former_files(&mut self, members: &ClusterMembership) {
        let is_former = |id: &MemberId, _: &mut SectionFile| members.get(*id).is_none();
        let former = self.sections.files.extract_if(.., is_former);
        let deletions = former.map(|(id, _)| CaTableKey::SectionFile(id).delete());
        self.writes.extend(deletions);
    }

    pub(crate) fn put_section_record(&mut self, record: SectionRecord) {
        let id = (record.kind(), record.name.clone());
        if self.section_record(&id) != Some(&record) {
            self.writes.push(CaTableKey::Section(&id).put(&record));
            self.sections.records.insert(id, record);
        }
    }

    /// Moves the rows that the methods above have written to `writes`.
    pub(crate) fn take_writes(&mut self, writes: &mut Vec<MetadataWrite>) {
        writes.append(&mut self.writes);
    }

    /// Keeps of each section only what `other`, another state of this site, has in effect too. If that state has no
    /// sections, the cluster starts from its hosts' files, as a new one does.
    pub fn limit_sections(&mut self, other: &Self) {
        if other.sections.start.is_none() {
            self.sections = SectionTable::default();
        }

        for (id, record) in &mut self.sections.records {
            let both = record.in_effect.as_ref().zip(other.section(id));
            record.in_effect = both.and_then(|(own, other)| lesser_section(own, other));
        }

        // `other` can have ended this very version, and have given all of its rights again in another one.
        let kept = self
            .sections
            .records
            .values()
            .filter_map(|record| record.in_effect.clone());
        for section in Vec::from_iter(kept.filter(|kept| other.ending_of(kept).is_some())) {
            self.clear_marks(&section);
        }
        self.writes.clear();
    }

    /// Forgets all files, for a restored cluster. What is in effect stays, and the files of its new hosts arrive with them. A site
    /// that has never had a section has no old files either, so it starts from those of its new hosts.
    pub(super) fn forget_section_files(&mut self) {
        self.sections.files.clear();
        self.sections
            .start
            .take_if(|_| self.sections.records.is_empty());
        if let Some(start) = &mut self.sections.start {
            start.founders_left = 0;
        }
        for record in self.sections.records.values_mut() {
            record.is_being_deleted = false;
        }
    }
}
