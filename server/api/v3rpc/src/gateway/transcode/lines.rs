//! Converts the responses of a stream to lines of JSON while they arrive, so that no response is ever held as a whole.
//!
//! Small messages are converted in one step. Of a large one, only the frame of objects and lists is written here. That relies on
//! the server's own encoding, which has each field in one place.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};

use super::response_json;
use crate::error::Status;
use crate::grpc::framing::PREFIX_BYTES;
use crate::http::escape_html;

/// Messages and values up to this size are converted in one step.
const UNSPLIT_BYTES_MAX: usize = 1024;

/// Message that has been written in part.
struct OpenMessage {
    descriptor: MessageDescriptor,
    /// Bytes that no field has claimed yet.
    rest_bytes: usize,
    last_field: Option<FieldDescriptor>,
}

impl OpenMessage {
    /// Writes what comes before a value of `field`.
    fn begin_value(&mut self, field: FieldDescriptor, json: &mut String) {
        let is_next_item = self.last_field.as_ref() == Some(&field);
        if is_next_item {
            json.push(',');
            return;
        }

        self.end_field(json, ",");
        json.extend([
            "\"",
            field.name(),
            "\":",
            if field.is_list() { "[" } else { "" },
        ]);
        self.last_field = Some(field);
    }

    fn end_field(&self, json: &mut String, separator: &str) {
        if let Some(field) = &self.last_field {
            json.extend([if field.is_list() { "]" } else { "" }, separator]);
        }
    }
}

/// Converts messages with their gRPC prefixes to lines of the form `{"result":…}`.
pub(in crate::gateway) struct LineWriter {
    descriptor: MessageDescriptor,
    /// Input that has not been converted yet.
    input: Vec<u8>,
    /// The response, and the messages in it that enclose the input.
    open: Vec<OpenMessage>,
    /// Rest of a large value of the type `bytes`.
    value_bytes: usize,
}

impl LineWriter {
    pub(in crate::gateway) const fn new(descriptor: MessageDescriptor) -> Self {
        Self {
            descriptor,
            input: Vec::new(),
            open: Vec::new(),
            value_bytes: 0,
        }
    }

    pub(in crate::gateway) fn push(&mut self, input: &[u8]) {
        self.input.extend_from_slice(input);
    }

    /// Returns `true` if a line has been written in part.
    const fn is_in_line(&self) -> bool {
        !self.open.is_empty()
    }

    /// Appends to `json` until the input ends or a line is complete. Returns `true` in the second case.
    pub(in crate::gateway) fn write(&mut self, json: &mut String) -> Result<bool, Status> {
        let mut input = std::mem::take(&mut self.input);
        let mut start = 0;
        let mut is_complete = false;
        while !is_complete && let Some(used_bytes) = self.step(&input[start..], json)? {
            start += used_bytes;
            is_complete = !self.is_in_line();
        }

        if is_complete {
            json.push_str("}\n");
        }
        if start < input.len() {
            input.drain(..start);
            self.input = input;
        }
        Ok(is_complete)
    }

    /// Converts the start of `input`, and returns its length; `None` if that needs more input.
    fn step(&mut self, input: &[u8], json: &mut String) -> Result<Option<usize>, Status> {
        if self.value_bytes > 0 {
            return Ok(self.continue_value(input, json));
        }

        match self.open.last() {
            None => self.begin_response(input, json),
            Some(message) if message.rest_bytes == 0 => {
                message.end_field(json, "");
                json.push('}');
                self.open.pop();
                Ok(Some(0))
            }
            Some(_) => self.write_field(input, json),
        }
    }

    fn begin_response(&mut self, input: &[u8], json: &mut String) -> Result<Option<usize>, Status> {
        let Some(([_, length @ ..], rest)) = input.split_first_chunk::<PREFIX_BYTES>() else {
            return Ok(None);
        };

        let bytes = u32::from_be_bytes(*length) as usize;
        if rest.len() < bytes && bytes <= UNSPLIT_BYTES_MAX {
            return Ok(None);
        }

        json.push_str("{\"result\":");
        let used_bytes = self.begin_message(self.descriptor.clone(), bytes, rest, json)?;
        Ok(Some(PREFIX_BYTES + used_bytes))
    }

    /// Writes a small message, which `input` must have, or opens a large one. Returns the length of the input that it has used.
    fn begin_message(
        &mut self,
        descriptor: MessageDescriptor,
        bytes: usize,
        input: &[u8],
        json: &mut String,
    ) -> Result<usize, Status> {
        if bytes <= UNSPLIT_BYTES_MAX {
            json.push_str(&escape_html(response_json(&input[..bytes], &descriptor)?));
            return Ok(bytes);
        }

        json.push('{');
        self.open.push(OpenMessage {
            descriptor,
            rest_bytes: bytes,
            last_field: None,
        });
        Ok(0)
    }

    fn write_field(&mut self, input: &[u8], json: &mut String) -> Result<Option<usize>, Status> {
        let (Some((number, head_bytes, bytes)), Some(message)) =
            (field_head(input), self.open.last_mut())
        else {
            return Ok(None);
        };
        let unexpected = || Status::internal("unexpected field in a response");
        let field = message
            .descriptor
            .get_field(number)
            .ok_or_else(unexpected)?;

        let kind = field.kind();
        let is_split = bytes > UNSPLIT_BYTES_MAX && matches!(kind, Kind::Message(_) | Kind::Bytes);
        if !is_split && input.len() < head_bytes + bytes {
            return Ok(None);
        }
        message.rest_bytes =
            (message.rest_bytes.checked_sub(head_bytes + bytes)).ok_or_else(unexpected)?;

        let used_bytes = match kind {
            Kind::Message(descriptor) => {
                message.begin_value(field, json);
                self.begin_message(descriptor, bytes, &input[head_bytes..], json)?
            }
            _ if field.is_list() => return Err(unexpected()),
            _ if is_split => {
                message.begin_value(field, json);
                json.push('"');
                self.value_bytes = bytes;
                0
            }
            _ => {
                // An object with only this field, or an empty one for a default value.
                let object = response_json(&input[..head_bytes + bytes], &message.descriptor)?;
                if let Some((_, value)) = escape_html(object).split_once(':') {
                    message.begin_value(field, json);
                    json.push_str(value.strip_suffix('}').unwrap_or(value));
                }
                bytes
            }
        };
        Ok(Some(head_bytes + used_bytes))
    }

    fn continue_value(&mut self, input: &[u8], json: &mut String) -> Option<usize> {
        // Base64 pads anything but whole groups of three bytes.
        let bytes = if input.len() < self.value_bytes {
            input.len() / 3 * 3
        } else {
            self.value_bytes
        };

        BASE64_STANDARD.encode_string(&input[..bytes], json);
        self.value_bytes -= bytes;
        if self.value_bytes == 0 {
            json.push('"');
        }
        (bytes > 0).then_some(bytes)
    }
}

/// Returns the number of the first field, the length of what precedes its content, and the length of that content. Returns
/// `None` if the input is too short to tell. A number has no content.
fn field_head(input: &[u8]) -> Option<(u32, usize, usize)> {
    let mut rest = input;
    let (number, wire_type) = decode_key(&mut rest).ok()?;
    let bytes = if wire_type == WireType::LengthDelimited {
        usize::try_from(decode_varint(&mut rest).ok()?).ok()?
    } else {
        skip_field(wire_type, number, &mut rest, DecodeContext::default()).ok()?;
        0
    };
    Some((number, input.len() - rest.len(), bytes))
}

#[cfg(test)]
mod tests {
    use kvorum_proto::etcdserverpb::{ResponseHeader, WatchResponse};
    use kvorum_proto::mvccpb::{Event, KeyValue};
    use kvorum_test_support::{Rng, seeds};
    use prost::Message as _;

    use super::*;
    use crate::gateway::reply;
    use crate::gateway::transcode::{descriptor, to_json};
    use crate::grpc::framing::encode_message;

    fn random_pair(rng: &mut Rng) -> KeyValue {
        let mut bytes = || {
            let len = [0, 5, 1023, 1024, 1025, 1026, 4000][rng.usize(..7)];
            Vec::from_iter((0..len).map(|_| rng.u8(..))).into()
        };
        KeyValue {
            key: bytes(),
            value: bytes(),
            mod_revision: rng.i64(..),
            lease: rng.i64(0..2),
            ..KeyValue::default()
        }
    }

    fn random_response(rng: &mut Rng) -> WatchResponse {
        let events = (0..rng.usize(..4)).map(|_| Event {
            r#type: rng.i32(0..2),
            kv: Some(random_pair(rng)),
            prev_kv: rng.bool().then(|| random_pair(rng)),
        });
        WatchResponse {
            events: events.collect(),
            header: rng.bool().then(ResponseHeader::default),
            watch_id: rng.i64(-1..2),
            fragment: rng.bool(),
            cancel_reason: "a: <\"b\">}".repeat([0, 1, 200][rng.usize(..3)]),
            ..WatchResponse::default()
        }
    }

    #[test]
    fn pieces_of_any_size_give_the_lines_of_whole_responses() {
        let descriptor = descriptor("etcdserverpb.WatchResponse").expect("known");
        for seed in seeds(100) {
            let mut rng = Rng::with_seed(seed);
            let (mut input, mut expected) = (Vec::new(), Vec::new());
            for _ in 0..4 {
                let response = random_response(&mut rng);
                input.extend(encode_message(&response).expect("small"));
                let json = to_json(&response.encode_to_vec(), &descriptor).expect("valid");
                expected.push(reply::line("result", &json));
            }

            let mut writer = LineWriter::new(descriptor.clone());
            let (mut json, mut lines) = (String::new(), Vec::new());
            for piece in input.chunks([1, 7, 1000, 100_000][rng.usize(..4)]) {
                writer.push(piece);
                while writer.write(&mut json).expect("valid") {
                    lines.push(std::mem::take(&mut json));
                }
            }
            assert_eq!(expected, lines, "seed {seed}");
        }
    }
}
