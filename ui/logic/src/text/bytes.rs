//! Formats keys and values: as text where possible, otherwise escaped, and never as markup.

use std::fmt::Write;

use kvorum_admin_api::KUBERNETES_PREFIX;
pub use kvorum_admin_api::display::escape_invisible;
pub use kvorum_admin_api::display::escaped;
use kvorum_admin_api::display::is_invisible;
pub use kvorum_admin_api::display::visible_lines;

/// Shown instead of a masked value.
pub(crate) const MASKED: &str = "•••••• masked";

/// Bytes per line of a hex dump.
const HEX_LINE_BYTES: usize = 16;

/// Returns the text if the bytes are UTF-8 without control characters other than newlines and tabs.
pub fn readable(bytes: &[u8]) -> Option<&str> {
    let text = std::str::from_utf8(bytes).ok()?;
    let plain = |c: char| !c.is_control() || matches!(c, '\n' | '\r' | '\t');
    text.chars().all(plain).then_some(text)
}

/// Collapses whitespace so that a text fits on one line.
pub fn one_line(text: &str) -> String {
    escape_invisible(text.split_ascii_whitespace().collect::<Vec<_>>().join(" "))
}

/// Formats a hex dump with offset, hexadecimal and ASCII columns.
pub(crate) fn hex_dump(bytes: &[u8]) -> String {
    let mut dump = String::new();
    for (line, chunk) in bytes.chunks(HEX_LINE_BYTES).enumerate() {
        let _ = write!(dump, "{:08x}  ", line * HEX_LINE_BYTES);
        for column in 0..HEX_LINE_BYTES {
            match chunk.get(column) {
                Some(byte) => {
                    let _ = write!(dump, "{byte:02x} ");
                }
                None => dump.push_str("   "),
            }
            if column == HEX_LINE_BYTES / 2 - 1 {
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

/// Returns `true` if a key is under the default prefix of kube-apiserver.
pub fn is_kubernetes_key(key: &[u8]) -> bool {
    key.starts_with(KUBERNETES_PREFIX)
}

/// Returns the part of a key after the prefix it is listed under, or the whole key if that part is empty.
pub fn last_segment<'a>(key: &'a [u8], parent: &[u8]) -> &'a [u8] {
    key.strip_prefix(parent)
        .filter(|name| !name.is_empty())
        .unwrap_or(key)
}

/// Returns the end of the range that contains the keys with this prefix: the next byte string that does not begin with
/// it, or a zero byte if there is none.
pub fn prefix_end(prefix: &[u8]) -> Vec<u8> {
    match prefix.iter().rposition(|byte| *byte < 0xff) {
        Some(last) => {
            let mut end = prefix[..=last].to_vec();
            end[last] += 1;
            end
        }
        None => vec![0],
    }
}

/// Formats a key, or the range from `key` to `end` (exclusive). An `end` of `\0` means that the range is unbounded.
pub fn range(key: &[u8], end: Option<&[u8]>) -> String {
    let name = escaped(key);
    match end {
        None => name,
        Some([0]) if key.is_empty() || key == [0] => "all keys".to_owned(),
        Some(end) if end == prefix_end(key) => format!("keys under {name}"),
        Some([0]) => format!("keys from {name} onward"),
        Some(end) => format!("keys from {name} to {}", escaped(end)),
    }
}

/// Quotes a key as a command's last argument, adding `--` if it would otherwise be parsed as an option.
pub fn shell_key(key: &[u8]) -> String {
    let dashes = if key.starts_with(b"-") { "-- " } else { "" };
    format!("{dashes}{}", shell_word(key))
}

/// Quotes an argument for a POSIX shell, for commands to copy.
pub fn shell_word(bytes: &[u8]) -> String {
    let safe = |byte: &u8| byte.is_ascii_alphanumeric() || b"/._-:,=@%+".contains(byte);
    if !bytes.is_empty() && bytes.iter().all(safe) {
        return String::from_utf8_lossy(bytes).into_owned();
    }

    let is_hidden = |c: char| is_invisible(c) && !matches!(c, '\n' | '\r' | '\t');
    match readable(bytes).filter(|text| !text.contains(is_hidden)) {
        // Terminals interpret a pasted carriage return as Enter.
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
    fn leaves_plain_text_unescaped() {
        assert_eq!(escaped("app/straße/東京".as_bytes()), "app/straße/東京");
    }

    #[test]
    fn escapes_non_text_bytes() {
        assert_eq!(escaped(b"a\xff\x00\xc3b"), "a\\xff\\x00\\xc3b");
    }

    #[test]
    fn escapes_bidi_controls() {
        assert_eq!(escaped("a\u{202e}b".as_bytes()), "a\\u{202e}b");
        assert_eq!(escaped(b"a\\xff"), "a\\\\xff");
    }

    #[test]
    fn hex_dump_aligns_last_line() {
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
    fn quotes_shell_words() {
        assert_eq!(shell_word(b"app/x"), "app/x");
        assert_eq!(shell_word(b"it's"), "'it'\\''s'");
        assert_eq!(shell_word(b""), "''");
        assert_eq!(shell_word(b"it's\\\r\nb"), "$'it\\'s\\\\\\r\nb'");
        assert_eq!(shell_word(b"\xff"), "$'\\xff'");
        assert_eq!(shell_word("\u{202e}".as_bytes()), "$'\\xe2\\x80\\xae'");
        assert_eq!(shell_key(b"-x"), "-- -x");
    }

    #[test]
    fn formats_ranges() {
        let output = |key: &[u8], end: &[u8]| range(key, Some(end));
        assert_eq!(range(b"a", None), "a");
        assert_eq!(output(b"app/", b"app0"), "keys under app/");
        assert_eq!(output(b"a\xff", b"b"), "keys under a\\xff");
        assert_eq!(output(b"\0", b"\0"), "all keys");
        assert_eq!(output(b"b", b"\0"), "keys from b onward");
        assert_eq!(output(b"a", b"c"), "keys from a to c");
    }

    #[test]
    fn binary_is_not_readable() {
        assert!(readable(b"k8s\0").is_none());
        assert!(readable(b"line\nline").is_some());
    }
}
