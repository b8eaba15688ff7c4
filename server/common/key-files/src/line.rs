//! The formats that a member reads. Both have one key per line, so that files of any size can be streamed.
//!
//! JSON Lines has keys and values in base64. The other format is the subset of YAML that the admin API exports by default: a
//! mapping of quoted strings, with `!!binary` for anything that is not text.

use std::borrow::Cow;

use kvorum_admin_api::base64;
use serde::Deserialize;

/// Line length limit, in bytes. Fits the largest value that a member accepts by default, in base64.
pub const LINE_BYTES_MAX: usize = 4 << 20;

/// Returns the line length limit of a member that accepts requests of this size, in bytes.
#[must_use]
pub fn line_bytes_max(request_bytes_max: usize) -> usize {
    LINE_BYTES_MAX.max(request_bytes_max.saturating_add(request_bytes_max / 2))
}

/// Size of the largest file that fits into a line in base64, together with its path.
pub const FILE_BYTES_MAX: usize = LINE_BYTES_MAX / 4 * 3 - 8192;

/// Position of a line in an export.
///
/// JSON Lines stay valid when they are cut off after a line, and other tools expect a key on every line. An export
/// therefore marks its first and its last key with an extra field.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ExportMarks {
    pub is_first: bool,
    pub is_last: bool,
}

impl ExportMarks {
    /// Returns by how much this line changes the number of exports that have begun, but not ended.
    #[must_use]
    pub fn balance(self) -> i64 {
        i64::from(self.is_first) - i64::from(self.is_last)
    }
}

/// Key with its value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileLine {
    pub key: Vec<u8>,
    pub value: Vec<u8>,
    /// Lease ID, or 0 for none.
    pub lease: i64,
}

/// Key in JSON. Unknown fields, such as those in etcdctl's output, are ignored.
#[derive(Deserialize)]
pub struct JsonLine<'a> {
    #[serde(borrow)]
    key: Cow<'a, str>,
    /// etcdctl omits an empty value, and all values with `--keys-only`.
    value: Option<String>,
    #[serde(default)]
    lease: i64,
    /// Confirms that the key is not text.
    #[serde(default)]
    binary: bool,
    /// Set by etcdctl.
    mod_revision: Option<i64>,
    #[serde(default)]
    first_of_export: bool,
    #[serde(default)]
    last_of_export: bool,
}

impl JsonLine<'_> {
    /// Returns `None` if the base64 is invalid.
    pub fn decode(self) -> Option<ParsedLine> {
        let line = FileLine {
            key: base64::decode(&self.key)?,
            value: base64::decode(self.value.as_deref().unwrap_or_default())?,
            lease: self.lease,
        };
        let is_padded = self.key.ends_with('=')
            || self
                .value
                .as_ref()
                .is_some_and(|value| value.ends_with('='));
        let is_encoded =
            is_text(&line.key) || is_padded || self.binary || self.mod_revision.is_some();
        Some(ParsedLine {
            line,
            may_be_unencoded: !is_encoded,
            has_value: self.value.is_some(),
            marks: ExportMarks {
                is_first: self.first_of_export,
                is_last: self.last_of_export,
            },
        })
    }
}

/// Line of an import.
#[derive(Debug, PartialEq, Eq)]
pub struct ParsedLine {
    pub line: FileLine,
    /// False if the value is empty only because the line has none.
    pub has_value: bool,
    /// True if nothing shows that the line is base64 on purpose. A name such as `/app/log` is valid base64 too.
    pub may_be_unencoded: bool,
    pub marks: ExportMarks,
}

impl FileLine {
    /// Returns the key in JSON Lines, with its line break.
    #[must_use]
    pub fn to_json(&self, marks: ExportMarks) -> String {
        let [key, value] = [&self.key, &self.value].map(|bytes| base64::encode(bytes));
        let lease = match self.lease {
            0 => String::new(),
            lease => format!(r#","lease":{lease}"#),
        };
        let flag = |is_set: bool, field: &'static str| if is_set { field } else { "" };

        [
            r#"{"key":""#,
            &key,
            r#"","value":""#,
            &value,
            "\"",
            &lease,
            flag(!is_text(&self.key), r#","binary":true"#),
            flag(marks.is_first, r#","first_of_export":true"#),
            flag(marks.is_last, r#","last_of_export":true"#),
            "}\n",
        ]
        .concat()
    }

    /// Appends a key without a lease in the form that is quickest to read: text as it is, unless it needs escapes.
    pub(crate) fn append_to(&self, line: &mut Vec<u8>) {
        for (bytes, end) in [(&self.key, "': "), (&self.value, "'\n")] {
            if memchr::memchr2(b'\'', b'\n', bytes).is_none() && str::from_utf8(bytes).is_ok() {
                line.push(b'\'');
                line.extend_from_slice(bytes);
            } else {
                line.extend_from_slice(b"!!binary '");
                line.extend_from_slice(base64::encode(bytes).as_bytes());
            }
            line.extend_from_slice(end.as_bytes());
        }
    }

    /// Parses a line in either format.
    pub fn parse(line: &[u8]) -> Option<ParsedLine> {
        let line = std::str::from_utf8(line).ok()?.trim();
        if line.starts_with('{') {
            return serde_json::from_str::<JsonLine<'_>>(line).ok()?.decode();
        }

        let (key, rest) = parse_scalar(line)?;
        let (value, rest) = parse_scalar(rest.trim_start().strip_prefix(':')?.trim_start())?;
        is_blank(rest.as_bytes()).then_some(ParsedLine {
            line: Self {
                key,
                value,
                lease: 0,
            },
            has_value: true,
            may_be_unencoded: false,
            marks: ExportMarks::default(),
        })
    }
}

/// Returns `true` for white space and comments.
pub fn is_blank(line: &[u8]) -> bool {
    match line.trim_ascii() {
        [] => true,
        // In YAML, a carriage return ends a comment too, so keys may follow it.
        [b'#', comment @ ..] => !comment.contains(&b'\r'),
        _ => false,
    }
}

/// Checks that the output of etcdctl has as many `elements` as its request has selected.
///
/// # Errors
/// Returns the problem.
pub fn check_selection(elements: usize, count: usize, has_more: bool) -> Result<(), String> {
    if has_more || count > elements {
        return Err(format!(
            "the file has only {elements} of the keys that were selected; write it without --limit, --count-only and filters"
        ));
    }
    Ok(())
}

/// Returns the key of an entry in YAML, whose value may be cut off.
pub(crate) fn key_of_entry(entry: &str) -> Option<Vec<u8>> {
    parse_scalar(entry).map(|(key, _)| key)
}

fn is_text(key: &[u8]) -> bool {
    str::from_utf8(key).is_ok_and(|text| !text.contains(char::is_control))
}

/// Returns the scalar at the start of `text`, and the rest.
fn parse_scalar(text: &str) -> Option<(Vec<u8>, &str)> {
    match text.strip_prefix("!!binary ") {
        Some(text) => {
            parse_quoted(text).and_then(|(encoded, rest)| Some((base64::decode(&encoded)?, rest)))
        }
        None => parse_quoted(text).map(|(string, rest)| (string.into_bytes(), rest)),
    }
}

fn parse_quoted(text: &str) -> Option<(String, &str)> {
    let Some(mut rest) = text.strip_prefix('\'') else {
        let mut strings = serde_json::Deserializer::from_str(text).into_iter::<String>();
        return Some((strings.next()?.ok()?, text.get(strings.byte_offset()..)?));
    };

    let mut string = String::new();
    loop {
        let end = memchr::memchr(b'\'', rest.as_bytes())?;
        let (part, after) = (&rest[..end], &rest[end + 1..]);
        string += part;
        let Some(after_escape) = after.strip_prefix('\'') else {
            return Some((string, after));
        };
        string.push('\'');
        rest = after_escape;
    }
}
