//! Applies reports and decisions to the tables of sections.

use std::collections::BTreeSet;

use kvorum_proto::AuditOperation;
use kvorum_proto::kvorumpb::{
    AuditEvent, FileReport, Section, SectionFile, SectionKind, SectionRecord,
};

use super::{agreement, applications};
use crate::auth::AuthStore;
use crate::backend::MetadataWrite;
use crate::ca::{
    CaState, Ending, SectionId, covers, is_same_section, lesser_section, section_id, section_in,
};
use crate::membership::ClusterMembership;
use crate::types::MemberId;

/// Number of earlier versions that a section keeps, so that a later edit can end them too.
const EARLIER_MAX: usize = 32;

/// The changes of one log entry.
pub(super) struct Changes<'a> {
    ca: &'a mut CaState,
    members: &'a ClusterMembership,
    now_unix_s: i64,
    changed: BTreeSet<SectionId>,
}

impl<'a> Changes<'a> {
    pub(super) const fn new(
        ca: &'a mut CaState,
        members: &'a ClusterMembership,
        now_unix_s: i64,
    ) -> Self {
        Self {
            ca,
            members,
            now_unix_s,
            changed: BTreeSet::new(),
        }
    }

    /// Returns the sections that have another version in effect.
    pub(super) fn finish(self, writes: &mut Vec<MetadataWrite>) -> BTreeSet<SectionId> {
        self.ca.take_writes(writes);
        self.changed
    }

    /// Stores a member's file, and applies its edits.
    pub(super) fn apply_report(&mut self, report: &FileReport, auth: &AuthStore) {
        let Some(file) = &report.file else {
            return;
        };
        if !self.ca.has_sections() {
            self.start(file);
        }

        let stored = self.ca.put_section_file(file);
        if stored.is_none() && self.ca.founders_left() > 0 {
            self.ca.set_founders(self.ca.founders_left() - 1);
            self.start_from(file, auth);
        }

        let Some(before) = &report.before_edit else {
            return;
        };
        let sections = before.sections.iter().chain(&file.sections);
        for id in BTreeSet::from_iter(sections.map(section_id)) {
            let (old, new) = (section_in(before, &id), section_in(file, &id));

            // A member that has crashed before it could note its report repeats it, perhaps after another host's edit.
            let is_repeated = stored
                .as_ref()
                .is_some_and(|stored| is_same_section(section_in(stored, &id), new));
            if !is_same_section(old, new) && !is_repeated {
                self.apply_edit(&id, old, new, MemberId(file.member_id));
            }
        }
    }

    /// Takes over the users of feature level 4. The present members are founders, and in a new cluster, all declared hosts.
    fn start(&mut self, first: &SectionFile) {
        let members = u32::try_from(self.members.iter().count()).unwrap_or(u32::MAX);
        let is_new = self.members.removed().is_empty();
        let hosts = if is_new { first.declared_hosts } else { 0 };
        self.ca.set_founders(hosts.max(members));

        let users = Vec::from_iter(self.ca.declared_users().map(|key| Section {
            kind: SectionKind::User.into(),
            name: key.user.clone(),
            key: key.sha256.clone(),
            access: key.granted.clone(),
            ..Section::default()
        }));
        for section in users {
            self.set(&section_id(&section), Some(section), None, None);
        }
    }

    /// Puts the sections of a founder into effect, unless the cluster knows them. An existing application keeps its access.
    fn start_from(&mut self, file: &SectionFile, auth: &AuthStore) {
        for section in &file.sections {
            let id = section_id(section);
            let kept = applications::as_it_is(section, auth).unwrap_or_else(|| section.clone());

            // A later state can have ended the restored version, and have given its rights again in that of the file.
            let has_ended = |version| self.ca.ending_of(version).is_some();
            if self.ca.section_record(&id).is_none() && !(has_ended(&kept) && has_ended(section)) {
                self.set(&id, Some(kept), None, None);
            }
        }
    }

    fn apply_edit(
        &mut self,
        id: &SectionId,
        old: Option<&Section>,
        new: Option<&Section>,
        member: MemberId,
    ) {
        // One careless host must not stop an application.
        if new.is_none() && id.0 == SectionKind::Application && self.ca.section(id).is_some() {
            let host = self.members.get(member).map(|member| &member.name);
            let mut record = self.record(id);
            record.hosts.retain(|name| Some(name) != host);
            record.is_being_deleted = true;
            return self.ca.put_section_record(record);
        }
        self.set(id, new.cloned(), Some(Ending::Edit), old);
    }

    /// Keeps of a section only what this version of a later state has too. The rest ends as by an edit, or the old files
    /// would agree on it again at once.
    pub(super) fn limit(&mut self, later: &Section) {
        let id = section_id(later);
        if let Some(current) = self.ca.section(&id) {
            self.set(
                &id,
                lesser_section(current, later),
                Some(Ending::Edit),
                None,
            );
        }
    }

    /// Undoes what only the stolen host's file has, once a lockout has removed that host.
    pub(super) fn keep_what_remains(&mut self) {
        for id in self.ca.section_ids() {
            let Some(current) = self.ca.section(&id) else {
                continue;
            };
            let remaining = self.in_files(&id);
            let remaining = remaining.iter().map(|(_, section)| *section);
            if !remaining
                .clone()
                .any(|section| covers(Some(section), Some(current)))
            {
                let mut valid = remaining.filter(|section| self.ca.ending_of(section).is_none());
                let kept = valid.find_map(|section| lesser_section(current, section));
                self.set(&id, kept, None, None);
            }
        }
    }

    /// Applies what the voters' files have agreed on.
    pub(super) fn apply_agreements(&mut self, unreachable: &[u64]) {
        if !self.ca.has_sections() {
            return;
        }

        self.ca.delete_former_files(self.members);
        for id in self.ca.section_ids() {
            self.note_hosts(&id);

            // After a way back, a first decision reduces the section, and a second one may replace it.
            for _ in 0..2 {
                if let Some(decision) = agreement::decide(self.ca, &id, self.members, unreachable) {
                    self.set(&id, decision.section, decision.ending, None);
                    self.note_hosts(&id);
                }
            }
        }
    }

    /// Records the hosts that have what is in effect.
    fn note_hosts(&mut self, id: &SectionId) {
        let Some(current) = self.ca.section(id) else {
            return;
        };
        let having = self
            .in_files(id)
            .into_iter()
            .filter(|(_, section)| covers(Some(section), Some(current)));
        let mut hosts = BTreeSet::from_iter(having.map(|(name, _)| name));

        let mut record = self.record(id);
        record.is_being_deleted &= hosts.len() < self.members.iter().count();
        hosts.extend(&record.hosts);
        record.hosts = hosts.into_iter().cloned().collect();
        self.ca.put_section_record(record);
    }

    /// Returns the names of the members whose files have a section, each with its version.
    fn in_files(&self, id: &SectionId) -> Vec<(&String, &Section)> {
        let in_files = self.members.iter().filter_map(|member| {
            let file = self.ca.section_file(MemberId(member.id))?;
            Some((&member.name, section_in(file, id)?))
        });
        in_files.collect()
    }

    fn record(&self, id: &SectionId) -> SectionRecord {
        let known = self.ca.section_record(id).cloned();
        known.unwrap_or_else(|| SectionRecord {
            kind: id.0.into(),
            name: id.1.clone(),
            ..SectionRecord::default()
        })
    }

    /// Puts `new` into effect. `ending` ends each known version that has something which this change takes away. `edited` is
    /// the version that the edit has replaced in its file.
    fn set(
        &mut self,
        id: &SectionId,
        new: Option<Section>,
        ending: Option<Ending>,
        edited: Option<&Section>,
    ) {
        let mut record = self.record(id);
        let old = std::mem::replace(&mut record.in_effect, new.clone());
        let replaced = Vec::from_iter(old.iter().chain(edited));

        for version in &replaced {
            record
                .earlier
                .retain(|known| !is_same_section(Some(known), Some(version)));
            record.earlier.push(Section {
                sealed: bytes::Bytes::new(),
                ..(*version).clone()
            });
        }
        for version in &record.earlier {
            let mut shared = replaced.iter().map(|old| lesser_section(version, old));
            let has_lost = shared.any(|shared| !covers(new.as_ref(), shared.as_ref()));
            if let Some(ending) = ending.filter(|_| has_lost) {
                let is_whole = new.as_ref().is_none_or(|new| new.key != version.key);
                self.ca
                    .mark_ended(version, ending, is_whole, self.now_unix_s);
            }
        }
        record
            .earlier
            .retain(|version| self.ca.ending_of(version) != Some(Ending::Edit));
        record
            .earlier
            .drain(..record.earlier.len().saturating_sub(EARLIER_MAX));

        if let Some(new) = &new {
            self.ca.clear_marks(new);
            if new.kind() == SectionKind::User {
                self.ca.add_declared_key(new, self.now_unix_s);
            }
        }
        if !covers(old.as_ref(), new.as_ref()) {
            record.hosts.clear();
        }
        record.is_being_deleted = false;
        self.ca.put_section_record(record);

        if !is_same_section(old.as_ref(), new.as_ref()) {
            self.changed.insert(id.clone());
        }
    }
}

/// Returns the audit event of a changed section if it is a channel's.
pub(super) fn channel_event(ca: &CaState, id: &SectionId) -> Option<AuditEvent> {
    let operation = match ca.section(id) {
        Some(_) => AuditOperation::SettingChanged,
        None => AuditOperation::SettingUnset,
    };
    (id.0 == SectionKind::Channel).then(|| AuditEvent {
        operation: operation.into(),
        result: "ok".into(),
        detail: format!("notification-channels, section {}", id.1),
        ..AuditEvent::default()
    })
}
