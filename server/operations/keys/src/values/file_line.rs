//! Lines of an export. Both formats have one key per line, so that files of any size can be streamed and diffed.
//!
//! JSON Lines has keys and values in base64. The readable format is a subset of YAML: a mapping of quoted strings, with
//! `!!binary` for anything that is not text.

use kvorum_admin_api::base64;
use kvorum_admin_api::queries::FileFormat;
use serde::Deserialize;

/// Key with its value.
#[derive(Debug, PartialEq, Eq)]
pub struct FileLine {
    pub key: Vec<u8>,
    pub value: Vec<u8>,
    /// Lease ID, or 0 for none.
    pub lease: i64,
}

/// Key in JSON. Unknown fields, such as those in etcdctl's output, are ignored.
#[derive(Deserialize)]
pub struct JsonLine {
    key: String,
    /// etcdctl omits an empty value, and all values with `--keys-only`.
    value: Option<String>,
    #[serde(default)]
    lease: i64,
}

impl JsonLine {
    /// Returns `None` if the base64 is invalid.
    pub fn decode(self) -> Option<ParsedLine> {
        let line = FileLine {
            key: base64::decode(&self.key)?,
            value: base64::decode(self.value.as_deref().unwrap_or_default())?,
            lease: self.lease,
        };
        Some(ParsedLine {
            line,
            has_value: self.value.is_some(),
        })
    }
}

/// Line of an import.
#[derive(Debug, PartialEq, Eq)]
pub struct ParsedLine {
    pub line: FileLine,
    /// False if the value is empty only because the line has none.
    pub has_value: bool,
}

impl FileLine {
    /// Returns the line, without a line break.
    pub fn write(&self, format: FileFormat) -> String {
        let [key, value] = [&self.key, &self.value].map(|bytes| match format {
            FileFormat::Jsonl => base64::encode(bytes),
            FileFormat::Yaml => write_scalar(bytes),
        });

        match (format, self.lease) {
            (FileFormat::Jsonl, 0) => format!(r#"{{"key":"{key}","value":"{value}"}}"#),
            (FileFormat::Jsonl, lease) => {
                format!(r#"{{"key":"{key}","value":"{value}","lease":{lease}}}"#)
            }
            (FileFormat::Yaml, 0) => format!("{key}: {value}"),
            // An import skips keys with a lease.
            (FileFormat::Yaml, _) => format!("# leased: {key}: {value}"),
        }
    }

    /// Parses a line in either format.
    pub fn parse(line: &[u8]) -> Option<ParsedLine> {
        let line = std::str::from_utf8(line).ok()?.trim();
        if line.starts_with('{') {
            return serde_json::from_str::<JsonLine>(line).ok()?.decode();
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
        })
    }
}

/// Returns `true` for white space and comments.
pub fn is_blank(line: &[u8]) -> bool {
    matches!(line.trim_ascii(), [] | [b'#', ..])
}

fn write_scalar(bytes: &[u8]) -> String {
    let is_binary = |character: char| character.is_control() && !"\n\r\t".contains(character);
    match std::str::from_utf8(bytes) {
        // Single quotes keep JSON values free of backslashes.
        Ok(text) if !text.contains(char::is_control) => format!("'{}'", text.replace('\'', "''")),
        Ok(text) if !text.contains(is_binary) => serde_json::Value::from(text).to_string(),
        _ => format!("!!binary '{}'", base64::encode(bytes)),
    }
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
        let (part, after) = rest.split_once('\'')?;
        string += part;
        let Some(after_escape) = after.strip_prefix('\'') else {
            return Some((string, after));
        };
        string.push('\'');
        rest = after_escape;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_bytes_survive_both_formats() {
        let samples: [&[u8]; 8] = [
            b"",
            b"'",
            b"a'': 'b' # c",
            b"{\"a\": 1}",
            b" a\r\n\"b\\",
            b"\0",
            b"\xff",
            b"!!binary 'YQ=='",
        ];
        for format in [FileFormat::Jsonl, FileFormat::Yaml] {
            for sample in samples {
                let line = FileLine {
                    key: sample.into(),
                    value: sample.into(),
                    lease: 0,
                };
                let text = line.write(format);
                assert!(!text.contains('\n'), "{text}");
                let parsed = FileLine::parse(text.as_bytes());
                assert_eq!(parsed.map(|parsed| parsed.line), Some(line), "{text}");
            }
        }
    }

    #[test]
    fn other_yaml_is_rejected_rather_than_guessed() {
        for line in ["a: b", "'a': 1", "'a': |", "'a': 'b", "'a': 'b' c", "'a':"] {
            assert_eq!(FileLine::parse(line.as_bytes()), None, "{line}");
        }
    }
}
