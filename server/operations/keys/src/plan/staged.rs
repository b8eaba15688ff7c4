//! The writes of a plan, saved before the first of them is applied.
//!
//! They are computed from the history, which any client may compact at any time. Without this copy, a compaction would leave
//! a rollback half done, and remove what it takes to finish it.

use std::io::{self, BufReader, BufWriter, Read as _, Seek as _, Write as _};

use kvorum_admin_api::format;
use kvorum_member::{AdminError, MemberHandle};
use prost::Message;
use tempfile::{SpooledTempFile, spooled_tempfile_in};

use crate::bulk::Step;
use crate::store::KeyChange;

/// Size above which the writes move from memory to a file without a name, in the data directory.
const MEMORY_BYTES: usize = 256 * 1024;

#[derive(Message)]
struct StagedChange {
    #[prost(bytes = "vec", tag = "1")]
    key: Vec<u8>,
    #[prost(bytes = "vec", optional, tag = "2")]
    value: Option<Vec<u8>>,
    #[prost(int64, tag = "3")]
    expected_revision: i64,
}

#[derive(Message)]
struct StagedStep {
    /// The change, and then the removal, if there is one.
    #[prost(message, repeated, tag = "1")]
    changes: Vec<StagedChange>,
}

pub(super) type StoredSteps = Box<dyn Iterator<Item = Result<Step, AdminError>> + Send>;

pub(super) struct StagedSteps {
    file: BufWriter<SpooledTempFile>,
    count: usize,
    bytes: u64,
    bytes_max: u64,
}

impl StagedSteps {
    pub(super) fn new(member: &MemberHandle) -> Self {
        let file = spooled_tempfile_in(MEMORY_BYTES, &member.options().data_dir);
        Self {
            file: BufWriter::new(file),
            count: 0,
            bytes: 0,
            // The writes themselves need the other half.
            bytes_max: (member.put_space_bytes() / 2).max(MEMORY_BYTES as u64),
        }
    }

    pub(super) fn push(&mut self, step: Step) -> Result<(), AdminError> {
        let changes = std::iter::once(step.change).chain(step.removal);
        let changes = changes.map(|change| StagedChange {
            key: change.key,
            value: change.value,
            expected_revision: change.expected_revision,
        });
        let changes = changes.collect();
        let record = StagedStep { changes }.encode_to_vec();

        self.count += 1;
        self.bytes += record.len() as u64;
        if self.bytes > self.bytes_max {
            return Err(AdminError::too_large(format!(
                "the member's disk has space for only {} of changes; free some, or select fewer keys",
                format::bytes(self.bytes_max)
            )));
        }

        let length = record.len().to_le_bytes();
        self.file.write_all(&length).map_err(failed)?;
        self.file.write_all(&record).map_err(failed)
    }

    /// Returns the steps in their order.
    pub(super) fn into_steps(self) -> Result<StoredSteps, AdminError> {
        let file = self.file.into_inner();
        let mut file = file.map_err(|error| failed(error.into_error()))?;
        file.rewind().map_err(failed)?;

        let mut file = BufReader::new(file);
        Ok(Box::new(
            (0..self.count).map(move |_| read_step(&mut file).map_err(failed)),
        ))
    }
}

fn read_step(file: &mut BufReader<SpooledTempFile>) -> io::Result<Step> {
    let mut length = [0; size_of::<usize>()];
    file.read_exact(&mut length)?;
    let mut record = vec![0; usize::from_le_bytes(length)];
    file.read_exact(&mut record)?;

    let changes = StagedStep::decode(&record[..])
        .map_err(io::Error::other)?
        .changes;
    let mut changes = changes.into_iter().map(|change| KeyChange {
        key: change.key,
        value: change.value,
        expected_revision: change.expected_revision,
    });
    Ok(Step {
        change: changes.next().ok_or(io::ErrorKind::InvalidData)?,
        removal: changes.next(),
    })
}

fn failed(error: io::Error) -> AdminError {
    AdminError::unavailable(format!("failed to use a temporary file: {error}"))
}
