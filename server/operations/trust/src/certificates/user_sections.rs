//! Reports the `[users]` sections of this member's file to a cluster at feature level 4.
//!
//! Only the host can tell an edit from an old file: a reverted disk has the file and the data directory of the same moment, while
//! the cluster knows a later report. So the member keeps its last report in `pki/`, and compares the file with that.

use kvorum_core::declared_users::is_settled;
use kvorum_member::MemberHandle;
use kvorum_proto::kvorumpb::ca_op::Op;
use kvorum_proto::kvorumpb::{DeclaredFile, UserSection, UsersDeclare};
use kvorum_storage::data_dir::PKI;
use prost::Message as _;

use super::managed::blocking;
use super::pki_dir::PkiDir;
use crate::handle::CaHandle;
use crate::key_store::CaRequestError;

const FILE_NAME: &str = "declared-users";

/// Keeps the cluster's copy of this member's sections up to date.
#[derive(Debug, Default)]
pub struct SectionReporter {
    /// The sections of the last report; `None` if there was none.
    reported: Option<Vec<UserSection>>,
    is_loaded: bool,
    is_unsaved: bool,
}

impl SectionReporter {
    /// Reports `sections` if they have changed, or if the cluster's users are not as the files declare them. The cluster must
    /// have a CA and feature level 4.
    pub async fn report(
        &mut self,
        member: &MemberHandle,
        sections: &[UserSection],
    ) -> Result<(), CaRequestError> {
        let ca_state = member.ca_state();
        let is_settled = is_settled(&ca_state, &member.auth().store());
        if sections.is_empty() && is_settled && ca_state.declared_keys().next().is_none() {
            return Ok(());
        }

        let dir = member.options().data_dir.join(PKI);
        if !self.is_loaded {
            let dir = dir.clone();
            let saved = blocking(move || PkiDir::open(&dir)?.read(FILE_NAME)).await?;

            // Without a readable record, the file counts as an old one, which brings nothing back.
            let saved = saved.and_then(|bytes| DeclaredFile::decode(&bytes[..]).ok());
            self.reported = saved.map(|file| file.sections);
            self.is_loaded = true;
        }

        let id = member.identity().member_id;
        let file = DeclaredFile {
            member_id: id.0,
            sections: sections.to_vec(),
        };
        let is_changed = self.reported.as_deref() != Some(sections);
        let is_due = is_changed
            || ca_state.declared_files.get(&id) != Some(&file)
            || ca_state.has_orphaned_declarations(&member.cluster().member_table())
            || !is_settled;
        if is_due {
            let report = Op::UsersDeclare(UsersDeclare {
                file: Some(file.clone()),
                added: self.new_names(sections, |old, new| {
                    old.user == new.user && old.sha256 == new.sha256
                }),
                edited: self.new_names(sections, |old, new| old == new),
            });
            CaHandle { handle: member }
                .propose_ca_change(report)
                .await?;
            self.reported = Some(sections.to_vec());
            self.is_unsaved |= is_changed;
        }

        if self.is_unsaved {
            blocking(move || PkiDir::open(&dir)?.write(FILE_NAME, &file.encode_to_vec())).await?;
            self.is_unsaved = false;
        }
        Ok(())
    }

    /// Returns the names of the sections for which the last report has none that `is_same`.
    fn new_names(
        &self,
        sections: &[UserSection],
        is_same: fn(&UserSection, &UserSection) -> bool,
    ) -> Vec<String> {
        let Some(reported) = &self.reported else {
            return Vec::new();
        };

        let is_new = |section: &&UserSection| !reported.iter().any(|old| is_same(old, section));
        let new = sections.iter().filter(is_new);
        new.map(|section| section.user.clone()).collect()
    }
}
