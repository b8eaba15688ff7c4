//! KV service. It bypasses tonic, so that already encoded key-value pairs are copied directly into the response buffer.
//! A tonic service took 1.1 to 1.4 times as much CPU time per small call.

use bytes::Bytes;
use kvorum_member::{AuthInfo, MemberHandle};

use crate::error::Status;
use crate::grpc::framing::encode_message;
use crate::message_codec::decode;

pub(crate) async fn put(
    handle: &MemberHandle,
    auth_info: &AuthInfo,
    message: Bytes,
) -> Result<Bytes, Status> {
    encode_message(&handle.put(auth_info, decode(message)?).await?)
}

pub(crate) async fn compact(
    handle: &MemberHandle,
    auth_info: &AuthInfo,
    message: Bytes,
) -> Result<Bytes, Status> {
    encode_message(&handle.compact(auth_info, decode(message)?).await?)
}
