//! Errors for exhausted client limits.

use crate::error::{Code, Status};

/// Limit that a client has reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClientLimitError {
    /// Maximum number of open streams and blocking calls.
    OpenStreams(usize),
    /// The memory pool cannot hold another stream.
    Memory,
    /// The client may have no more memory for calls.
    CallMemory,
}

impl From<ClientLimitError> for Status {
    fn from(error: ClientLimitError) -> Self {
        let text = match error {
            ClientLimitError::OpenStreams(open) => format!(
                "kvorum: too many open streams, locks and campaigns for this client ({open}): close some, or raise \
                 --max-client-streams"
            ),
            ClientLimitError::Memory => {
                let text = "kvorum: too many streams, locks and campaigns for the member's memory-limit: close some, or raise it";
                // Another member may have the memory, and clients retry this code there.
                return Self::new(Code::Unavailable, text);
            }
            ClientLimitError::CallMemory => {
                "kvorum: too many requests in flight for the member's memory-limit: reduce concurrency, read the \
                 responses, or raise it"
                    .to_owned()
            }
        };
        Self::new(Code::ResourceExhausted, text)
    }
}
