//! Quoting for printed commands, so that users can paste them, whatever names and paths they contain.

use crate::invisible::{escape_code_point, is_invisible};

/// Quotes a text as one shell argument. Control characters become escapes that bash, ksh and zsh understand.
#[must_use]
pub fn shell_quote(text: &str) -> String {
    let is_safe = |byte: u8| byte.is_ascii_alphanumeric() || b"/._-:,=@%+".contains(&byte);
    // zsh treats brackets as a pattern, and replaces a word with a leading equals sign by the path of a command.
    if !text.is_empty() && !text.starts_with('=') && text.bytes().all(is_safe) {
        return text.to_owned();
    }
    if !text.chars().any(is_invisible) {
        return format!("'{}'", text.replace('\'', r"'\''"));
    }

    let escaped = text.chars().map(|c| match c {
        '\'' | '\\' => format!("\\{c}"),
        c if is_invisible(c) => escape_code_point(c),
        c => c.to_string(),
    });
    format!("$'{}'", escaped.collect::<String>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotes_as_single_argument() {
        assert_eq!(shell_quote("/a/b.key"), "/a/b.key");
        assert_eq!(shell_quote("a b"), "'a b'");
        assert_eq!(shell_quote("it's"), r"'it'\''s'");
        assert_eq!(shell_quote(""), "''");
        assert_eq!(shell_quote("https://[::1]:2379"), "'https://[::1]:2379'");
        assert_eq!(shell_quote("=ls"), "'=ls'");
        assert_eq!(shell_quote("a=b"), "a=b");
        assert_eq!(shell_quote("a\n'\u{202e}"), r"$'a\u000a\'\u202e'");
    }
}
