//! Reports this member's sections, and tells the cluster which of them were edited.
//!
//! Only the host can tell an edit from an old file: a reverted disk has the file and the data directory of the same moment, while
//! the cluster knows a later report. So the member keeps its last report in its data directory, and compares the file with that.

use std::sync::Arc;

use kvorum_core::ca::{is_same_section, section_id, section_in};
use kvorum_member::duty::Failure;
use kvorum_member::{AuthInfo, MemberHandle};
use kvorum_pki::secret_files::{read_secret, write_secret};
use kvorum_proto::kvorumpb::{CaOp, FileReport, SectionFile, ca_op, command};
use kvorum_storage::data_dir::SECTIONS;
use prost::Message as _;
use tokio::task::spawn_blocking;

use super::file::{Declarations, fill_unread};

pub(super) struct Reporter {
    /// What the file has declared when this member could first have reported it. That is no edit.
    first: Arc<Declarations>,
    /// The file from which a difference is an edit; `None` until the first attempt to report.
    last: Option<SectionFile>,
    is_saved: bool,
}

impl Reporter {
    pub(super) const fn new(first: Arc<Declarations>) -> Self {
        Self {
            first,
            last: None,
            is_saved: false,
        }
    }

    /// Reports the file if the cluster has another one for this member, or if that `is_due` anyway.
    pub(super) async fn report(
        &mut self,
        member: &MemberHandle,
        declarations: &Declarations,
        unreachable: Vec<u64>,
        is_due: bool,
    ) -> Result<(), Failure> {
        let last = match self.last.clone() {
            Some(last) => last,
            None => self.baseline(member).await?,
        };
        let own = declarations.to_file(member, Some(&last)).await?;

        // The first readable version of a channel has arrived with the host, unless the site has been waiting for it.
        let ca_state = member.ca_state();
        let file = fill_unread(&own, |id| ca_state.section(id));
        let before = fill_unread(&last, |id| {
            ca_state.section_record(id).and(section_in(&file, id))
        });
        let before_edit = Some(before).filter(|before| !is_same_file(before, &file));

        let stored = ca_state.section_file(member.identity().member_id);
        if is_due
            || before_edit.is_some()
            || stored.is_none_or(|stored| !is_same_file(stored, &file))
        {
            let report = FileReport {
                file: Some(file),
                before_edit,
                unreachable,
            };
            let change = CaOp {
                now_unix_s: member.time().now.unix_s(),
                op: Some(ca_op::Op::FileReport(report)),
            };
            member
                .propose(&AuthInfo::internal(), command::Op::Ca(change.into()))
                .await?;
        }

        self.is_saved &= is_same_file(&last, &own);
        self.last = Some(own.clone());
        if !self.is_saved {
            save(member, own).await?;
            self.is_saved = true;
        }
        Ok(())
    }

    async fn baseline(&mut self, member: &MemberHandle) -> Result<SectionFile, Failure> {
        let saved = load(member).await?;
        self.is_saved = saved.is_some();
        let baseline = match saved {
            Some(saved) => saved,
            None => self.first.to_file(member, None).await?,
        };
        Ok(self.last.insert(baseline).clone())
    }
}

fn is_same_file(first: &SectionFile, second: &SectionFile) -> bool {
    let mut pairs = first.sections.iter().zip(&second.sections);
    first.declared_hosts == second.declared_hosts
        && first.sections.len() == second.sections.len()
        && pairs.all(|(first, second)| {
            section_id(first) == section_id(second) && is_same_section(Some(first), Some(second))
        })
}

/// Returns the last report. Without a readable one of this member, the file counts as one that has arrived with the host.
async fn load(member: &MemberHandle) -> Result<Option<SectionFile>, Failure> {
    let data_dir = member.options().data_dir.clone();
    let read = spawn_blocking(move || read_secret(&data_dir, SECTIONS));
    let bytes = read.await.map_err(Failure::error)?.ok().flatten();

    let file = bytes.and_then(|bytes| SectionFile::decode(&bytes[..]).ok());
    Ok(file.filter(|file| file.member_id == member.identity().member_id.0))
}

async fn save(member: &MemberHandle, file: SectionFile) -> Result<(), Failure> {
    let data_dir = member.options().data_dir.clone();
    let written = spawn_blocking(move || write_secret(&data_dir, SECTIONS, &file.encode_to_vec()));
    written
        .await
        .map_err(Failure::error)?
        .map_err(Failure::error)
}
