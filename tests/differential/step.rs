//! Steps of a scenario. Both servers receive exactly the same bytes.

use std::fmt;

use bytes::Bytes;
use kvorum_oracle::generate::Operation;
use kvorum_proto::etcdserverpb as pb;
use prost::Message;

use crate::{messages::Rpc, wire::Head};

#[derive(Clone, Debug)]
pub(crate) enum Step {
    /// A correctly framed unary call. The message may be invalid.
    Call(Rpc, Bytes),
    /// A message on the lease keep-alive stream.
    KeepAlive(Bytes),
    /// A message on a watch stream.
    Watch(usize, Bytes),
    /// A watch stream is closed and a new one is opened.
    Reconnect(usize),
    /// The client half-closes a watch stream and keeps receiving.
    HalfClose(usize),
    /// The client half-closes the keep-alive stream.
    HalfCloseKeepAlive,
    /// Waits for all expected watch responses and compares them.
    Settle,
    /// Grants a lease, attaches keys and waits for it to expire.
    Expire { lease: i64, keys: Vec<Bytes> },
    /// An arbitrary HTTP/2 request.
    Raw { head: Head, body: Bytes },
}

impl Step {
    /// Converts an operation of the shared generator. Returns `None` if it is not a request.
    pub(crate) fn of(operation: Operation) -> Option<Self> {
        fn call(rpc: Rpc, request: &impl Message) -> Option<Step> {
            Some(Step::Call(rpc, request.encode_to_vec().into()))
        }
        match operation {
            Operation::Range(request) => call(Rpc::Range, &request),
            Operation::Put(request) => call(Rpc::Put, &request),
            Operation::DeleteRange(request) => call(Rpc::DeleteRange, &request),
            Operation::Txn(request) => call(Rpc::Txn, &request),
            Operation::Compact(request) => call(Rpc::Compact, &request),
            Operation::LeaseGrant(request) => call(Rpc::LeaseGrant, &request),
            Operation::LeaseRevoke(request) => call(Rpc::LeaseRevoke, &request),
            Operation::LeaseTimeToLive(request) => call(Rpc::LeaseTimeToLive, &request),
            Operation::LeaseLeases => call(Rpc::LeaseLeases, &pb::LeaseLeasesRequest {}),
            Operation::Alarm(request) => call(Rpc::Alarm, &request),
            Operation::HashKv(request) => call(Rpc::HashKv, &request),
            Operation::LeaseKeepAlive(request) => {
                Some(Self::KeepAlive(request.encode_to_vec().into()))
            }
            Operation::Watch(stream, request) => {
                Some(Self::Watch(stream, request.encode_to_vec().into()))
            }
            Operation::Reconnect(stream) => Some(Self::Reconnect(stream)),
            Operation::Deliver(_) => Some(Self::Settle),
            Operation::AdvanceTime(_) | Operation::Flush | Operation::Restart => None,
        }
    }

    /// Returns `true` if the message may contain an explicitly encoded empty field 2, which no client library produces.
    pub(crate) fn may_encode_empty_range_end(&self) -> bool {
        let (bytes, plain) = match self {
            Self::Call(rpc, bytes) => (bytes, rpc.is_canonical(bytes)),
            Self::Watch(_, bytes) => {
                let message = pb::WatchRequest::decode(bytes.clone());
                let plain = message.is_ok_and(|message| message.encode_to_vec() == *bytes);
                (bytes, plain)
            }
            _ => return false,
        };
        !plain && bytes.windows(2).any(|pair| pair == [0x12, 0])
    }

    /// Returns the kind of the request for the statistics.
    pub(crate) fn kind(&self) -> String {
        match self {
            Self::Call(rpc, bytes) if rpc.describe(bytes).is_some() => format!("{rpc:?}"),
            Self::Call(rpc, _) => format!("{rpc:?}, undecodable"),
            Self::KeepAlive(_) => "LeaseKeepAlive".to_owned(),
            Self::Watch(..) => "Watch".to_owned(),
            Self::Reconnect(_) | Self::HalfClose(_) | Self::HalfCloseKeepAlive => {
                "stream ended by the client".to_owned()
            }
            Self::Settle => "watch streams compared".to_owned(),
            Self::Expire { .. } => "lease expired".to_owned(),
            Self::Raw { .. } => "invalid header, path or body".to_owned(),
        }
    }
}

/// Formats bytes as a Rust literal that can be pasted into a test. Long values are truncated.
fn literal(bytes: &Bytes) -> String {
    const MAX_BYTES: usize = 400;
    let prefix = &bytes[..bytes.len().min(MAX_BYTES)];
    let more = bytes.len() - prefix.len();
    let text = format!("b\"{}\"", prefix.escape_ascii());
    if more == 0 {
        text
    } else {
        format!("{text} and {more} more")
    }
}

fn text_or_bytes(message: Option<String>, bytes: &Bytes) -> String {
    match message {
        Some(text) if text.len() < 2_000 => text,
        _ => format!("the bytes {}", literal(bytes)),
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Call(rpc, bytes) => {
                write!(f, "{rpc:?} {}", text_or_bytes(rpc.describe(bytes), bytes))
            }
            Self::KeepAlive(bytes) => {
                let request = pb::LeaseKeepAliveRequest::decode(bytes.clone()).ok();
                let text = request.map(|request| format!("{request:?}"));
                write!(f, "keep alive {}", text_or_bytes(text, bytes))
            }
            Self::Watch(stream, bytes) => {
                let request = pb::WatchRequest::decode(bytes.clone()).ok();
                let text = request.map(|request| format!("{request:?}"));
                write!(f, "stream {stream}: {}", text_or_bytes(text, bytes))
            }
            Self::Reconnect(stream) => write!(f, "stream {stream}: reconnect"),
            Self::HalfClose(stream) => write!(f, "stream {stream}: half-close"),
            Self::HalfCloseKeepAlive => write!(f, "half-close the keep-alive stream"),
            Self::Settle => write!(f, "settle"),
            Self::Expire { lease, keys } => write!(f, "expire lease {lease} with {keys:?}"),
            Self::Raw { head, body } => {
                write!(f, "{} {}", head.method, head.path)?;
                for (name, value) in &head.headers {
                    write!(f, ", {name}: {}", literal(value))?;
                }
                write!(f, ", body {}", literal(body))
            }
        }
    }
}
