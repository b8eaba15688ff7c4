//! Reads the keys of an uploaded file: an export, line by line as it arrives, or the output of `etcdctl get -w json`.

use bytes::{Buf as _, Bytes, BytesMut};
use foldhash::HashSet;
use kvorum_key_files::line::{
    FileLine, JsonLine, LINE_BYTES_MAX, ParsedLine, check_selection, is_blank, line_bytes_max,
};
use kvorum_member::{AdminError, MemberHandle, request_memory};
use kvorum_proto::AuditOperation;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::value::RawValue;
use sha2::{Digest as _, Sha256};

use super::upload::{STOP_CHECK_INTERVAL, Upload};
use crate::bulk::BulkPermit;
use crate::text::quote;
use crate::values::masking::record_disclosure;

/// Size limit of etcdctl's output, in bytes. It is one JSON object, which is kept in memory.
const RESPONSE_BYTES_MAX: usize = 32 << 20;
/// Number of leading bytes that tell etcdctl's output from an export.
const START_BYTES: usize = 64;
/// Number of keys that are remembered, to find repeated ones and those that the file lacks.
const REMEMBERED_KEYS_MAX: usize = 1_000_000;

/// Output of `etcdctl get -w json`, which omits fields that are empty.
#[derive(Deserialize)]
struct RangeResponse<'a> {
    #[serde(borrow)]
    kvs: Option<&'a RawValue>,
    #[serde(default)]
    more: bool,
    #[serde(default)]
    count: usize,
}

type KeyDigest = [u8; 16];

enum Format {
    Unknown,
    Lines,
    /// The text of the remaining elements of `kvs`. Parsed all at once, they could take several times its size.
    Response(Bytes),
}

pub(super) struct KeyFile<'a> {
    upload: &'a mut Upload,
    permit: &'a BulkPermit,
    /// Prefix that all keys must have.
    prefix: Vec<u8>,
    /// True if keys will be deleted because the file lacks them.
    must_be_complete: bool,
    format: Format,
    line_bytes_max: usize,
    buffer: BytesMut,
    /// Number of leading bytes in the buffer known to contain no newline.
    searched: usize,
    /// Number of the line that was read last.
    number: u64,
    keys: HashSet<KeyDigest>,
    has_values: bool,
    has_unleased_keys: bool,
    /// Number of exports whose first key has been read, but not their last one.
    open_exports: i64,
    is_audited: bool,
}

impl<'a> KeyFile<'a> {
    pub(super) fn new(
        member: &MemberHandle,
        upload: &'a mut Upload,
        permit: &'a BulkPermit,
        prefix: Vec<u8>,
        must_be_complete: bool,
    ) -> Self {
        Self {
            upload,
            permit,
            prefix,
            must_be_complete,
            format: Format::Unknown,
            line_bytes_max: line_bytes_max(member.request_bytes_max()),
            buffer: BytesMut::new(),
            searched: 0,
            number: 0,
            keys: HashSet::default(),
            has_values: false,
            has_unleased_keys: false,
            open_exports: 0,
            is_audited: false,
        }
    }

    /// Records, once, that the file is compared with masked values. After an error, they must not be compared.
    pub(super) async fn audit_masked_comparison(
        &mut self,
        member: &MemberHandle,
    ) -> Result<(), AdminError> {
        if !self.is_audited {
            let (prefix, revision) = (quote(&self.prefix), self.permit.status().revision);
            let detail = format!("with masked values under prefix {prefix} at revision {revision}");
            let actor = self.permit.actor();
            // The future of each key would otherwise have the size of this one.
            Box::pin(record_disclosure(
                member,
                actor,
                AuditOperation::FileCompared,
                detail,
            ))
            .await?;
            self.is_audited = true;
        }
        Ok(())
    }

    /// Returns `true` if a key was read.
    pub(super) fn contains(&self, key: &[u8]) -> bool {
        self.keys.contains(&digest(key))
    }

    /// Returns the next key, or `None` after the last one or if a stop was requested.
    ///
    /// # Errors
    /// Returns an error for an invalid line, and at the end if the file as a whole is not a usable source.
    pub(super) async fn next(&mut self) -> Result<Option<FileLine>, AdminError> {
        if matches!(self.format, Format::Unknown) {
            self.format = Box::pin(self.detect_format()).await?;
        }

        let parsed = match &mut self.format {
            Format::Response(pairs) => next_element(pairs),
            _ => self.next_line().await?.map(|line| FileLine::parse(&line)),
        };
        if self.keys.len() == self.keys.capacity() {
            // The table doubles, and has spare slots.
            reserve(3 * self.keys.len() * size_of::<KeyDigest>()).await?;
        }

        match parsed {
            Some(parsed) => self.accept(parsed).map(Some),
            None if self.permit.is_stopping() => Ok(None),
            None => self.check_end().map(|()| None),
        }
    }

    fn accept(&mut self, parsed: Option<ParsedLine>) -> Result<FileLine, AdminError> {
        let invalid = |problem: String| {
            Err(AdminError::unprocessable(match self.format {
                Format::Response(_) => format!("an element of kvs{problem}"),
                _ => format!("line {}{problem}", self.number),
            }))
        };

        let Some(ParsedLine {
            line,
            has_value,
            marks,
            ..
        }) = parsed.filter(|parsed| !parsed.line.key.is_empty())
        else {
            let expected =
                r#" is not {"key": …, "value": …} with base64, or 'key': 'value' with quotes"#;
            return invalid(expected.to_owned());
        };
        if !line.key.starts_with(&self.prefix) {
            // A shorter prefix is no remedy: no prefix fits relative keys, and pruning would delete more.
            let (key, prefix) = (quote(&line.key), quote(&self.prefix));
            return invalid(format!(
                ": key {key} is not under {prefix}. The prefix is not added to the keys of a file, so write each key in \
                 full, starting with {prefix}, and remove those that belong elsewhere"
            ));
        }

        let is_full = self.keys.len() >= REMEMBERED_KEYS_MAX;
        let is_repeated = if is_full {
            self.keys.contains(&digest(&line.key))
        } else {
            !self.keys.insert(digest(&line.key))
        };
        if is_repeated {
            return invalid(format!(
                ": key {} is repeated; remove one",
                quote(&line.key)
            ));
        }

        if is_full && self.must_be_complete {
            let problem = ": an import that deletes keys is limited to a million; import each subfolder by itself";
            return invalid(problem.to_owned());
        }
        self.open_exports += marks.balance();
        self.has_values |= has_value;
        self.has_unleased_keys |= line.lease == 0;
        Ok(line)
    }

    fn check_end(&self) -> Result<(), AdminError> {
        let problem = if !self.has_unleased_keys && self.must_be_complete {
            "the file has no keys to import, so all keys under the prefix would be deleted; check the command that wrote it"
        } else if self.open_exports > 0 && self.must_be_complete {
            "the export was cut off, so the keys that it lacks would be deleted; export the keys again. If you removed its \
             last line on purpose, remove the field first_of_export from its first line"
        } else if !self.keys.is_empty() && !self.has_values {
            "the file has keys, but no values; write it without --keys-only"
        } else {
            return Ok(());
        };
        Err(AdminError::unprocessable(problem))
    }

    async fn detect_format(&mut self) -> Result<Format, AdminError> {
        while self.buffer.len() < START_BYTES && self.receive().await? {}
        let fields = self.buffer.trim_ascii_start().strip_prefix(b"{");
        let first = fields.unwrap_or_default().trim_ascii_start();
        let names = ["\"header\"", "\"kvs\"", "\"count\"", "\"more\""];
        if !names.iter().any(|name| first.starts_with(name.as_bytes())) {
            return Ok(Format::Lines);
        }

        let announced_bytes = self.upload.size.and_then(|size| usize::try_from(size).ok());
        if let Some(bytes) = announced_bytes.filter(|bytes| *bytes <= RESPONSE_BYTES_MAX) {
            reserve(bytes).await?;
            self.buffer.reserve(bytes.saturating_sub(self.buffer.len()));
        }

        while self.receive().await? {
            if self.buffer.len() > RESPONSE_BYTES_MAX {
                return Err(AdminError::too_large(format!(
                    "etcdctl's output is larger than {} MiB; convert it to lines with `jq -c '.kvs[]'`",
                    RESPONSE_BYTES_MAX >> 20
                )));
            }
        }
        let text = std::mem::take(&mut self.buffer);
        let pairs = request_memory::spawn_blocking(move || parse_response(&text.freeze()));
        Ok(Format::Response(pairs.await??))
    }

    /// Returns the next line that is not blank.
    async fn next_line(&mut self) -> Result<Option<BytesMut>, AdminError> {
        loop {
            let line = match self.buffered_line() {
                Some(line) => line,
                None if self.buffer.len() > self.line_bytes_max => {
                    let (number, kib) = (self.number + 1, self.line_bytes_max / 1024);
                    let message = format!("line {number} is longer than {kib} KiB");
                    return Err(AdminError::too_large(message));
                }
                None if self.receive().await? => continue,
                None if self.buffer.is_empty() || self.permit.is_stopping() => return Ok(None),
                None => std::mem::take(&mut self.buffer),
            };

            self.number += 1;
            if !is_blank(&line) {
                return Ok(Some(line));
            }
            tokio::task::coop::consume_budget().await;
        }
    }

    fn buffered_line(&mut self) -> Option<BytesMut> {
        let new = self.buffer.get(self.searched..).unwrap_or_default();
        let Some(end) = memchr::memchr(b'\n', new) else {
            self.searched = self.buffer.len();
            return None;
        };
        let line = self.buffer.split_to(self.searched + end + 1);
        self.searched = 0;
        Some(line)
    }

    /// Appends the next chunk to the buffer. Returns `false` at the end of the file, or if a stop was requested.
    async fn receive(&mut self) -> Result<bool, AdminError> {
        let next = loop {
            if !self.permit.should_continue()? {
                return Ok(false);
            }
            if let Ok(next) = tokio::time::timeout(STOP_CHECK_INTERVAL, self.upload.next()).await {
                break next?;
            }
        };
        let Some(chunk) = next else {
            return Ok(false);
        };

        if !self.buffer.try_reclaim(chunk.len()) {
            // The buffer doubles.
            reserve(2 * (self.buffer.len() + chunk.len())).await?;
        }
        self.buffer.extend_from_slice(&chunk);
        self.permit
            .update(|change| change.done += chunk.len() as u64);
        self.permit.should_continue()
    }
}

/// Waits for memory that the file is about to take.
async fn reserve(bytes: usize) -> Result<(), AdminError> {
    request_memory::reserve(bytes).await.map_err(|_| {
        AdminError::too_large(
            "the member has too little free memory for this file; split it, or convert etcdctl's output to lines with \
             `jq -c '.kvs[]'`",
        )
    })
}

/// Checks that etcdctl's output is complete, and returns the text of its list `kvs`.
fn parse_response(text: &Bytes) -> Result<Bytes, AdminError> {
    let invalid = |error: serde_json::Error| {
        AdminError::unprocessable(format!(
            "the file is not the output of `etcdctl get -w json`: unexpected input at line {}, column {}",
            error.line(),
            error.column()
        ))
    };
    let response: RangeResponse = serde_json::from_slice(text).map_err(invalid)?;
    let list = response.kvs.map(RawValue::get);
    let elements: Vec<IgnoredAny> = serde_json::from_str(list.unwrap_or("[]")).map_err(invalid)?;

    check_selection(elements.len(), response.count, response.more)
        .map_err(AdminError::unprocessable)?;
    Ok(text.slice_ref(list.unwrap_or_default().as_bytes()))
}

/// Removes the next element from the rest of a valid JSON list, with the bracket or comma before it. Returns `None` at the
/// end, and `Some(None)` for an element that is not a key.
fn next_element(list: &mut Bytes) -> Option<Option<ParsedLine>> {
    let rest = list.trim_ascii_start().get(1..)?.trim_ascii_start();
    if matches!(rest, [] | [b']']) {
        return None;
    }

    let start = &rest[..rest.len().min(LINE_BYTES_MAX)];
    let mut elements = serde_json::Deserializer::from_slice(start).into_iter::<JsonLine<'_>>();
    let element = elements.next()?.ok().and_then(JsonLine::decode);

    let end = list.len() - rest.len() + elements.byte_offset();
    list.advance(end);
    Some(element)
}

/// Returns a short form of a key, so that the memory for a file does not depend on the length of its keys.
fn digest(key: &[u8]) -> KeyDigest {
    let digest = Sha256::digest(key);
    std::array::from_fn(|position| digest[position])
}
