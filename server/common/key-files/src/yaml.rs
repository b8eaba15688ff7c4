//! Writes keys as a YAML map. Every scalar is quoted or a block, so that no version of YAML reads it as another type.

use kvorum_admin_api::base64;
use kvorum_admin_api::display::{escape_code_point, is_invisible};

use crate::line::FileLine;

/// First line of an export. YAML stays valid when it is cut off, so a file with this line must also have [`END`].
pub const START: &str = "# kvorum export\n";
/// Last line of a complete export.
pub const END: &str = "# end of the export\n";
/// What a command appends to an export that has failed. It is valid YAML, so it also survives other tools.
pub const FAILED_EXPORT: &str = "\nINCOMPLETE: the export failed here\n";

/// The problem of a file that has [`FAILED_EXPORT`], or lacks [`END`].
pub(crate) const INCOMPLETE: &str = "the export failed or was cut off; export the keys again";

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

    let has_lines = is_multiline && line.value.contains(&b'\n');
    let value = match has_lines.then(|| as_text(&line.value)).flatten() {
        Some(text) => multiline(text),
        None => inline(&line.value),
    };
    if is_multiline && key.len() > IMPLICIT_KEY_BYTES_MAX {
        format!("? {key}\n: {value}\n")
    } else {
        [&key, ": ", &value, "\n"].concat()
    }
}

fn as_text(bytes: &[u8]) -> Option<&str> {
    let is_binary = |c: char| c.is_control() && !matches!(c, '\n' | '\r' | '\t');
    str::from_utf8(bytes)
        .ok()
        .filter(|text| !text.contains(is_binary))
}

fn inline(bytes: &[u8]) -> String {
    // Most text is printable ASCII. Without an early exit, the compiler checks many bytes at once.
    let is_plain = |byte: &u8| matches!(byte, b' '..=b'~') & (*byte != b'\'');
    if bytes.iter().fold(true, |all, byte| all & is_plain(byte))
        && let Ok(text) = str::from_utf8(bytes)
    {
        return ["'", text, "'"].concat();
    }

    match as_text(bytes) {
        // Single quotes keep JSON values free of backslashes.
        Some(text) if !text.contains(is_invisible) => format!("'{}'", text.replace('\'', "''")),
        Some(text) => quoted(text),
        None => format!("!!binary '{}'", base64::encode(bytes)),
    }
}

/// Returns a scalar in double quotes, which can hold any text.
#[must_use]
pub fn quoted(text: &str) -> String {
    format!("\"{}\"", escape(text))
}

/// Some parsers reject or drop invisible characters, or take them for a line break.
fn escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '"' | '\\' | '\n' | '\r' | '\t' => escaped.extend(c.escape_default()),
            _ if is_invisible(c) => escaped += &escape_code_point(c),
            _ => escaped.push(c),
        }
    }
    escaped
}

/// Returns a block scalar if that keeps the exact bytes. Otherwise, as with CRLF, returns a string with continued lines.
fn multiline(text: &str) -> String {
    block(text, 2).unwrap_or_else(|| {
        let lines = text.split_inclusive('\n').map(|line| {
            let indentation_guard = if line.starts_with(' ') { "\\" } else { "" };
            format!("{indentation_guard}{}", escape(line))
        });
        format!("\"{}\"", Vec::from_iter(lines).join("\\\n  "))
    })
}

/// Returns a block scalar whose lines have `indent` spaces, two more than its parent. Returns `None` if the text needs escapes.
#[must_use]
pub fn block(text: &str, indent: usize) -> Option<String> {
    if text.trim().is_empty() || text.contains(|c| is_invisible(c) && !matches!(c, '\n' | '\t')) {
        return None;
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
        block.push('\n');
        if !line.is_empty() {
            block.extend(std::iter::repeat_n(' ', indent));
            block += line;
        }
    }
    Some(block)
}
