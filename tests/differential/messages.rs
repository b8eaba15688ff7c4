//! Unary RPCs by name, with path, request and response type.

use bytes::Bytes;
use kvorum_proto::etcdserverpb as pb;
use prost::Message;

use crate::wire::Reply;

macro_rules! calls {
    ($($name:ident $path:literal $request:ident $response:ident;)*) => {
        /// A unary RPC.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(crate) enum Rpc { $($name,)* }

        /// Response of a unary RPC.
        #[derive(Clone, Debug, PartialEq)]
        pub(crate) enum RpcResponse { $($name(pb::$response),)* }

        impl Rpc {
            pub(crate) const ALL: &[Self] = &[$(Self::$name,)*];

            pub(crate) const fn path(self) -> &'static str {
                match self { $(Self::$name => concat!("/etcdserverpb.", $path),)* }
            }

            /// Formats the request, or returns `None` if it cannot be decoded.
            pub(crate) fn describe(self, request: &Bytes) -> Option<String> {
                match self {
                    $(Self::$name => {
                        let message = pb::$request::decode(request.clone()).ok()?;
                        if message.encode_to_vec() == *request {
                            return Some(format!("{message:?}"));
                        }
                        Some(format!("{message:?}, as b\"{}\"", request.escape_ascii()))
                    })*
                }
            }

            /// Returns `true` if the bytes are the canonical encoding of a request.
            pub(crate) fn is_canonical(self, request: &Bytes) -> bool {
                match self {
                    $(Self::$name => {
                        let message = pb::$request::decode(request.clone());
                        message.is_ok_and(|message| message.encode_to_vec() == *request)
                    })*
                }
            }

            fn decode_response(self, bytes: &Bytes) -> Option<RpcResponse> {
                match self {
                    $(Self::$name => {
                        let response = pb::$response::decode(bytes.clone()).ok()?;
                        // Decoding drops unknown fields, so detect them by the length.
                        (response.encoded_len() == bytes.len()).then_some(RpcResponse::$name(response))
                    })*
                }
            }
        }

        impl RpcResponse {
            pub(crate) fn header(&mut self) -> Option<&mut pb::ResponseHeader> {
                match self { $(Self::$name(response) => response.header.as_mut(),)* }
            }
        }
    };
}

calls! {
    Range "KV/Range" RangeRequest RangeResponse;
    Put "KV/Put" PutRequest PutResponse;
    DeleteRange "KV/DeleteRange" DeleteRangeRequest DeleteRangeResponse;
    Txn "KV/Txn" TxnRequest TxnResponse;
    Compact "KV/Compact" CompactionRequest CompactionResponse;
    LeaseGrant "Lease/LeaseGrant" LeaseGrantRequest LeaseGrantResponse;
    LeaseRevoke "Lease/LeaseRevoke" LeaseRevokeRequest LeaseRevokeResponse;
    LeaseTimeToLive "Lease/LeaseTimeToLive" LeaseTimeToLiveRequest LeaseTimeToLiveResponse;
    LeaseLeases "Lease/LeaseLeases" LeaseLeasesRequest LeaseLeasesResponse;
    MemberList "Cluster/MemberList" MemberListRequest MemberListResponse;
    Alarm "Maintenance/Alarm" AlarmRequest AlarmResponse;
    Status "Maintenance/Status" StatusRequest StatusResponse;
    Defragment "Maintenance/Defragment" DefragmentRequest DefragmentResponse;
    Hash "Maintenance/Hash" HashRequest HashResponse;
    HashKv "Maintenance/HashKV" HashKvRequest HashKvResponse;
}

/// Outcome of a call on one server.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Outcome {
    /// One message and status OK.
    Response(RpcResponse),
    /// An error status and no message.
    Rejected { code: i32, text: String },
    /// Anything else, unparsed.
    Raw(Reply),
}

impl Outcome {
    pub(crate) fn of(rpc: Rpc, reply: Reply) -> Self {
        let well_formed = reply.http_status == 200
            && reply.content_type == "application/grpc"
            && reply.transport_error.is_none();
        match (reply.code, reply.messages.as_slice()) {
            (Some(0), [message]) if well_formed => rpc
                .decode_response(message)
                .map_or_else(|| Self::Raw(reply.clone()), Self::Response),
            (Some(code), []) if well_formed && code != 0 => Self::Rejected {
                code,
                text: reply.text,
            },
            _ => Self::Raw(reply),
        }
    }

    pub(crate) fn response(&self) -> Option<&RpcResponse> {
        match self {
            Self::Response(response) => Some(response),
            Self::Rejected { .. } | Self::Raw(_) => None,
        }
    }

    /// Returns `true` if the call failed with exactly this code and message.
    pub(crate) fn is_rejected_with(&self, expected_code: i32, expected_text: &str) -> bool {
        matches!(self, Self::Rejected { code, text } if *code == expected_code && text == expected_text)
    }

    /// Returns `true` if the connection broke without any response, as when the server crashes.
    pub(crate) fn is_disconnected(&self) -> bool {
        matches!(self, Self::Raw(reply) if reply.http_status == 0 && reply.transport_error.is_some())
    }
}
