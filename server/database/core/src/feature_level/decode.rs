//! Strict decoding of replicated messages. Protobuf decoders drop unknown fields silently, and a member that applied
//! the rest of a command would diverge from its peers.

use bytes::Bytes;
use kvorum_proto::kvorumpb::{EntryBatch, command::Op};
use prost::Message;

use super::{FeatureLevel, SupportedLevels, Unsupported, required_level};
use crate::raft_log::Entry;

/// Decodes a message that a member has encoded. Returns `None` if it is invalid, or has an unknown field at any depth.
///
/// All builds encode canonically, so a field was dropped if and only if the re-encoded message is shorter.
#[must_use]
pub fn decode_exact<M: Message + Default>(bytes: &Bytes) -> Option<M> {
    let message = M::decode(bytes.clone()).ok()?;
    (message.encoded_len() == bytes.len()).then_some(message)
}

/// Decodes the commands of a normal entry, for a build that supports these levels.
///
/// # Errors
/// Returns an error if the build cannot apply all of them. None of them may be applied then.
pub fn decode_batch(entry: &Entry, supported: SupportedLevels) -> Result<EntryBatch, Unsupported> {
    let unknown = Unsupported::UnknownEntry { index: entry.index };
    let Some(batch) = decode_exact::<EntryBatch>(&entry.data) else {
        return Err(unknown);
    };

    for command in &batch.commands {
        let level = match &command.op {
            None => return Err(unknown),
            Some(Op::FeatureLevel(update)) => FeatureLevel(update.level),
            Some(_) => required_level(command),
        };
        supported.check(level)?;
    }

    Ok(batch)
}
