//! Formatting of keys and values: as text if possible, otherwise escaped, never as markup.

use std::fmt::Write;

/// Bytes per line of a hex dump.
const HEX_LINE_BYTES: usize = 16;

/// Formats bytes unambiguously on one line: control, bidirectional and non-UTF-8 bytes are escaped.
pub(crate) fn escaped(bytes: &[u8]) -> String {
    let mut line = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        chunk
            .valid()
            .chars()
            .for_each(|c| escape_into(c, &mut line));
        for byte in chunk.invalid() {
            let _ = write!(line, "\\x{byte:02x}");
        }
    }

    line
}

fn escape_into(c: char, line: &mut String) {
    match c {
        '\n' => line.push_str("\\n"),
        '\r' => line.push_str("\\r"),
        '\t' => line.push_str("\\t"),
        '\\' => line.push_str("\\\\"),
        c if c.is_ascii_control() => {
            let _ = write!(line, "\\x{:02x}", c as u32);
        }
        c if c.is_control() || misleads(c) || c == '\u{a0}' => {
            let _ = write!(line, "\\u{{{:x}}}", c as u32);
        }
        c => line.push(c),
    }
}

/// Returns `true` for characters that reorder others or are invisible, and could make different keys look alike.
fn misleads(c: char) -> bool {
    matches!(c, '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{2069}' | '\u{feff}')
}

/// Returns the text if the bytes are UTF-8 without control characters other than line ends and tabs.
pub(crate) fn readable(bytes: &[u8]) -> Option<&str> {
    let text = std::str::from_utf8(bytes).ok()?;
    let plain = |c: char| !c.is_control() || matches!(c, '\n' | '\r' | '\t');
    text.chars().all(plain).then_some(text)
}

/// Shows the characters that reorder others as escapes, so that a text does not look like another one.
pub(crate) fn in_order(text: String) -> String {
    escape(text, reorders)
}

/// Shows all invisible characters as escapes, so that texts look alike only if they are equal.
pub(crate) fn distinct(text: String) -> String {
    escape(text, |c| misleads(c) || c == '\u{a0}')
}

fn escape(text: String, hides: fn(char) -> bool) -> String {
    if !text.contains(hides) {
        return text;
    }

    let mut shown = String::with_capacity(text.len());
    for c in text.chars() {
        if hides(c) {
            escape_into(c, &mut shown)
        } else {
            shown.push(c)
        }
    }

    shown
}

/// Shows a text on one line.
pub(crate) fn one_line(text: &str) -> String {
    in_order(text.split_whitespace().collect::<Vec<_>>().join(" "))
}

fn reorders(c: char) -> bool {
    matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Formats a hex dump with offset, hexadecimal and ASCII columns.
pub(crate) fn hex_dump(bytes: &[u8]) -> String {
    let mut dump = String::new();
    for (line, chunk) in bytes.chunks(HEX_LINE_BYTES).enumerate() {
        let _ = write!(dump, "{:08x}  ", line * HEX_LINE_BYTES);
        for place in 0..HEX_LINE_BYTES {
            match chunk.get(place) {
                Some(byte) => {
                    let _ = write!(dump, "{byte:02x} ");
                }
                None => dump.push_str("   "),
            }
            if place == HEX_LINE_BYTES / 2 - 1 {
                dump.push(' ');
            }
        }

        dump.push(' ');
        let visible = |byte: &u8| matches!(byte, 0x20..=0x7e);
        dump.extend(chunk.iter().map(|byte| {
            if visible(byte) {
                char::from(*byte)
            } else {
                '·'
            }
        }));
        dump.push('\n');
    }

    dump
}

/// Returns the part of a key after the prefix it is listed under.
pub(crate) fn last_segment<'a>(key: &'a [u8], parent: &[u8]) -> &'a [u8] {
    key.strip_prefix(parent).unwrap_or(key)
}

/// Returns the end of the range that contains the keys with this prefix: the next byte string that does not begin with
/// it, or a zero byte if there is none.
pub(crate) fn prefix_end(prefix: &[u8]) -> Vec<u8> {
    match prefix.iter().rposition(|byte| *byte < 0xff) {
        Some(last) => {
            let mut end = prefix[..=last].to_vec();
            end[last] += 1;
            end
        }
        None => vec![0],
    }
}

/// Formats a key, or the range from `key` to `end`, exclusive. An end of one zero byte means no end.
pub(crate) fn range(key: &[u8], end: Option<&[u8]>) -> String {
    let name = escaped(key);
    match end {
        None => name,
        Some([0]) if key.is_empty() || key == [0] => "all keys".to_owned(),
        Some(end) if end == prefix_end(key) => format!("keys under {name}"),
        Some([0]) => format!("keys from {name} on"),
        Some(end) => format!("keys from {name} to {}", escaped(end)),
    }
}

/// Quotes a key as the last argument of a command. One that begins with a dash must not become an option.
pub(crate) fn shell_key(key: &[u8]) -> String {
    let dashes = if key.starts_with(b"-") { "-- " } else { "" };
    format!("{dashes}{}", shell_word(key))
}

/// Quotes an argument for a POSIX shell, for commands to copy.
pub(crate) fn shell_word(bytes: &[u8]) -> String {
    let safe = |byte: &u8| byte.is_ascii_alphanumeric() || b"/._-:,=@%+".contains(byte);
    if !bytes.is_empty() && bytes.iter().all(safe) {
        return String::from_utf8_lossy(bytes).into_owned();
    }

    match readable(bytes).filter(|text| !text.contains(reorders)) {
        // A terminal takes a pasted carriage return for the Enter key.
        Some(text) if text.contains('\r') => {
            let text = text.replace('\\', "\\\\").replace('\'', "\\'");
            format!("$'{}'", text.replace('\r', "\\r"))
        }
        Some(text) => format!("'{}'", text.replace('\'', "'\\''")),
        None => {
            let mut word = String::from("$'");
            for byte in bytes {
                let _ = write!(word, "\\x{byte:02x}");
            }
            word.push('\'');
            word
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ordinary_keys_are_shown_as_they_are() {
        assert_eq!(escaped("app/straße/東京".as_bytes()), "app/straße/東京");
    }

    #[test]
    fn bytes_that_are_no_text_are_escaped_one_by_one() {
        assert_eq!(escaped(b"a\xff\x00\xc3b"), "a\\xff\\x00\\xc3b");
    }

    #[test]
    fn a_key_cannot_pose_as_another_by_direction_marks() {
        assert_eq!(escaped("a\u{202e}b".as_bytes()), "a\\u{202e}b");
        assert_eq!(escaped(b"a\\xff"), "a\\\\xff");
        let value = "\u{202e}gnp.exe\n".to_owned();
        assert_eq!(in_order(value), "\\u{202e}gnp.exe\n");
    }

    #[test]
    fn a_hex_dump_aligns_its_last_line() {
        let dump = hex_dump(b"0123456789abcdefG");
        let lines: Vec<&str> = dump.lines().collect();
        assert_eq!(
            lines[0],
            "00000000  30 31 32 33 34 35 36 37  38 39 61 62 63 64 65 66  0123456789abcdef"
        );
        assert!(lines[1].starts_with("00000010  47 "));
        assert_eq!(lines[1].find('G'), lines[0].rfind("0123"));
    }

    #[test]
    fn commands_quote_what_a_shell_would_split() {
        assert_eq!(shell_word(b"app/x"), "app/x");
        assert_eq!(shell_word(b"it's"), "'it'\\''s'");
        assert_eq!(shell_word(b""), "''");
        assert_eq!(shell_word(b"it's\\\r\nb"), "$'it\\'s\\\\\\r\nb'");
        assert_eq!(shell_word(b"\xff"), "$'\\xff'");
        assert_eq!(shell_word("\u{202e}".as_bytes()), "$'\\xe2\\x80\\xae'");
        assert_eq!(shell_key(b"-x"), "-- -x");
    }

    #[test]
    fn ranges_are_named_by_what_they_contain() {
        let shown = |key: &[u8], end: &[u8]| range(key, Some(end));
        assert_eq!(range(b"a", None), "a");
        assert_eq!(shown(b"app/", b"app0"), "keys under app/");
        assert_eq!(shown(b"a\xff", b"b"), "keys under a\\xff");
        assert_eq!(shown(b"\0", b"\0"), "all keys");
        assert_eq!(shown(b"b", b"\0"), "keys from b on");
        assert_eq!(shown(b"a", b"c"), "keys from a to c");
    }

    #[test]
    fn binary_values_are_not_offered_as_text() {
        assert!(readable(b"k8s\0").is_none());
        assert!(readable(b"line\nline").is_some());
    }
}
