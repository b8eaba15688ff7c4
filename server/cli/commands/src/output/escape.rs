//! Escapes untrusted names, which could otherwise clear the screen or forge lines of output.

use kvorum_types::{is_invisible, shell_quote};

/// Escapes all characters of a name that control a terminal or the text direction.
pub(crate) fn escape_for_terminal(name: &str) -> String {
    let mut escaped = String::with_capacity(name.len());
    for c in name.chars() {
        match c {
            c if is_invisible(c) => escaped.extend(c.escape_default()),
            c => escaped.push(c),
        }
    }
    escaped
}

/// Quotes a key for a command that the user can copy.
pub(crate) fn shell_key(key: &[u8]) -> String {
    std::str::from_utf8(key).map_or_else(|_| format!("$'{}'", key.escape_ascii()), shell_quote)
}

/// Like [`escape_for_terminal`], but keeps line breaks and tabs.
pub(crate) fn escape_lines(text: &str) -> String {
    let escape_line = |line: &str| {
        let cells: Vec<String> = line.split('\t').map(escape_for_terminal).collect();
        cells.join("\t")
    };
    let lines: Vec<String> = text.split('\n').map(escape_line).collect();
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escapes_control_characters() {
        assert_eq!(escape_for_terminal("Ünïcode-1 b"), "Ünïcode-1 b");
        assert_eq!(escape_lines("a\tb\r\n\x07\n"), "a\tb\\r\n\\u{7}\n");
        assert_eq!(escape_for_terminal("a\nb"), "a\\nb");
        assert_eq!(escape_for_terminal("\x1b[2Ja"), "\\u{1b}[2Ja");
        assert_eq!(
            escape_for_terminal("\u{9b}2J\u{202e}x"),
            "\\u{9b}2J\\u{202e}x"
        );
    }
}
