//! Converts what this member's file declares to the sections that the members compare.

use kvorum_admin_api::applications::KeyScope;
use kvorum_core::ca::{SectionId, section_id, section_in};
use kvorum_member::MemberHandle;
use kvorum_member::duty::Failure;
use kvorum_proto::kvorumpb::{DeclaredAccess, Section, SectionFile, SectionKind};

use super::channels;
use crate::process::{DeclaredApplication, DeclaredChannels, DeclaredUser};

/// What this member's file declares.
#[derive(Debug)]
pub(crate) struct Declarations {
    pub(crate) applications: Vec<DeclaredApplication>,
    pub(crate) users: Vec<DeclaredUser>,
    pub(super) channels: DeclaredChannels,
}

impl Declarations {
    /// Returns the sections. A channel whose credentials cannot be read is as in `last`, or else [unread](fill_unread).
    pub(super) async fn to_file(
        &self,
        member: &MemberHandle,
        last: Option<&SectionFile>,
    ) -> Result<SectionFile, Failure> {
        let ca = member.ca_state();
        let mut sections = Vec::from_iter(self.applications.iter().map(application));

        // Users need the cluster CA. Without its key, each member uses the channels of its own file.
        if ca.is_initialized() {
            sections.extend(self.users.iter().map(user));
            sections.extend(channels::seal(member, &self.channels.channels).await?);
            let unreadable = self.channels.unreadable.iter();
            sections.extend(unreadable.map(|name| unchanged_channel(name, last)));
        }
        sections.sort_by_key(section_id);

        let formation = member.transport().formation();
        let declared_hosts = formation.map_or(0, |options| options.hosts.iter().count());
        Ok(SectionFile {
            member_id: member.identity().member_id.0,
            declared_hosts: u32::try_from(declared_hosts).unwrap_or(u32::MAX),
            sections,
        })
    }
}

/// Returns the rights to these keys.
pub(crate) fn key_access(keys: &KeyScope, is_read_only: bool) -> DeclaredAccess {
    let mut prefixes = keys
        .prefixes()
        .map_or_else(|| vec![String::new()], <[String]>::to_vec);
    prefixes.sort();
    prefixes.dedup();
    DeclaredAccess {
        prefixes,
        is_read_only,
        ..DeclaredAccess::default()
    }
}

fn application(DeclaredApplication { access, .. }: &DeclaredApplication) -> Section {
    Section {
        kind: SectionKind::Application.into(),
        name: access.name.clone(),
        access: Some(key_access(&access.keys, access.read_only)),
        ..Section::default()
    }
}

fn user(DeclaredUser { section, .. }: &DeclaredUser) -> Section {
    Section {
        kind: SectionKind::User.into(),
        name: section.user.clone(),
        key: section.sha256.clone(),
        access: section.access.clone(),
        ..Section::default()
    }
}

fn unchanged_channel(name: &str, last: Option<&SectionFile>) -> Section {
    let unread = Section {
        kind: SectionKind::Channel.into(),
        name: name.to_owned(),
        ..Section::default()
    };
    let known = last.and_then(|last| section_in(last, &section_id(&unread)));
    known.cloned().unwrap_or(unread)
}

/// Returns `file` with the given version of each channel that this host has never been able to read.
pub(super) fn fill_unread<'a>(
    file: &'a SectionFile,
    version: impl Fn(&SectionId) -> Option<&'a Section>,
) -> SectionFile {
    let sections = file
        .sections
        .iter()
        .filter_map(|section| match section.access {
            Some(_) => Some(section),
            None => version(&section_id(section)),
        });
    SectionFile {
        sections: sections.cloned().collect(),
        ..*file
    }
}
