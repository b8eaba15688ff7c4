//! Writes keys as a YAML map. Every scalar is quoted or a block, so that no version of YAML reads it as another type.

use std::fmt::Write as _;

use kvorum_admin_api::base64;

use crate::line::FileLine;

/// First line of an export. YAML stays valid when it is cut off, so a file with this line must also have [`END`].
pub const START: &str = "# kvorum export\n";
/// Last line of a complete export.
pub const END: &str = "# end of the export\n";

/// Start of the comment that holds a key with a lease.
pub(crate) const LEASED: &str = "# leased: ";

/// YAML requires a question mark before a key of more than 1,024 characters.
const IMPLICIT_KEY_BYTES_MAX: usize = 1000;

/// Returns an entry of the map, with its line break. With `is_multiline`, each line of the value has its own.
#[must_use]
pub fn entry(line: &FileLine, is_multiline: bool) -> String {
    let key = inline(&line.key);
    // An import skips keys with a lease.
    if line.lease != 0 {
        return format!("{LEASED}{key}: {}\n", inline(&line.value));
    }

    let value = match as_text(&line.value) {
        Some(text) if is_multiline && text.contains('\n') => multiline(text),
        _ => inline(&line.value),
    };
    if is_multiline && key.len() > IMPLICIT_KEY_BYTES_MAX {
        format!("? {key}\n: {value}\n")
    } else {
        format!("{key}: {value}\n")
    }
}

fn as_text(bytes: &[u8]) -> Option<&str> {
    let is_binary = |c: char| c.is_control() && !"\n\r\t".contains(c);
    str::from_utf8(bytes)
        .ok()
        .filter(|text| !text.contains(is_binary))
}

/// Returns `true` for a character that some parsers reject, drop or take for a line break.
fn needs_escape(c: char) -> bool {
    c.is_control() || "\u{2028}\u{2029}\u{feff}\u{fffe}\u{ffff}".contains(c)
}

fn inline(bytes: &[u8]) -> String {
    match as_text(bytes) {
        // Single quotes keep JSON values free of backslashes.
        Some(text) if !text.contains(needs_escape) => format!("'{}'", text.replace('\'', "''")),
        Some(text) => format!("\"{}\"", escape(text)),
        None => format!("!!binary '{}'", base64::encode(bytes)),
    }
}

/// Uses only the escapes that YAML shares with JSON.
fn escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '"' | '\\' | '\n' | '\r' | '\t' => escaped.extend(c.escape_default()),
            _ if needs_escape(c) => {
                write!(escaped, "\\u{:04x}", u32::from(c)).expect("a string has room")
            }
            _ => escaped.push(c),
        }
    }
    escaped
}

/// Returns a block scalar if that keeps the exact bytes. Otherwise, as with CRLF, returns a string with continued lines.
fn multiline(text: &str) -> String {
    if text.trim().is_empty() || text.contains(|c| needs_escape(c) && !"\n\t".contains(c)) {
        let lines = text.split_inclusive('\n').map(|line| {
            let indentation_guard = if line.starts_with(' ') { "\\" } else { "" };
            format!("{indentation_guard}{}", escape(line))
        });
        return format!("\"{}\"", Vec::from_iter(lines).join("\\\n  "));
    }

    let indentation = if text.starts_with([' ', '\t', '\n']) {
        "2"
    } else {
        ""
    };
    let (body, chomping) = match text.strip_suffix('\n') {
        None => (text, "-"),
        Some(body) if body.ends_with('\n') => (body, "+"),
        Some(body) => (body, ""),
    };

    let mut block = format!("|{indentation}{chomping}");
    for line in body.split('\n') {
        block += if line.is_empty() { "\n" } else { "\n  " };
        block += line;
    }
    block
}
