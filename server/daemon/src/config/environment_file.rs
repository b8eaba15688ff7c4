//! Parser for the files of systemd's `EnvironmentFile=`, as `systemd.exec(5)` describes them.
//!
//! Parsers of `.env` files follow the shell instead: they expand a `$` in a password, and end it at a `#`.

use std::collections::BTreeMap;
use std::iter::Peekable;
use std::str::Chars;

const BLANKS: [char; 3] = [' ', '\t', '\r'];

/// Returns the last value of each variable. Like systemd, this skips comments and all lines that are no assignment.
pub(super) fn parse(text: &str) -> BTreeMap<String, String> {
    let mut variables = BTreeMap::new();
    let mut chars = text.chars().peekable();
    while chars.peek().is_some() {
        while chars.next_if(|next| BLANKS.contains(next)).is_some() {}
        let is_comment = matches!(chars.peek(), Some('#' | ';'));

        let mut name = String::new();
        while let Some(next) = chars.next_if(|next| *next != '\n' && (is_comment || *next != '=')) {
            name.push(next);
        }
        if chars.next() != Some('=') {
            continue;
        }

        let name = name.trim_end_matches(BLANKS);
        let value = read_value(&mut chars);
        if is_valid_name(name) {
            variables.insert(name.to_owned(), value);
        }
    }
    variables
}

fn is_valid_name(name: &str) -> bool {
    name.starts_with(|first: char| !first.is_ascii_digit())
        && name
            .chars()
            .all(|letter| letter.is_ascii_alphanumeric() || letter == '_')
}

/// Reads a value, and the end of its line. Quotes count only before the first unquoted character.
fn read_value(chars: &mut Peekable<Chars<'_>>) -> String {
    let mut value = String::new();
    while let Some(next) = chars.next_if(|next| BLANKS.contains(next) || matches!(next, '\'' | '"'))
    {
        match next {
            '\'' => value.extend(chars.by_ref().take_while(|next| *next != '\'')),
            '"' => read_double_quoted(chars, &mut value),
            _ => {}
        }
    }

    let mut length_without_blanks = value.len();
    while let Some(next) = chars.next().filter(|next| *next != '\n') {
        if next == '\\' {
            value.extend(chars.next().filter(|escaped| *escaped != '\n'));
        } else {
            value.push(next);
        }
        if !BLANKS.contains(&next) {
            length_without_blanks = value.len();
        }
    }
    value.truncate(length_without_blanks);
    value
}

fn read_double_quoted(chars: &mut Peekable<Chars<'_>>, value: &mut String) {
    while let Some(next) = chars.next().filter(|next| *next != '"') {
        if next != '\\' {
            value.push(next);
            continue;
        }

        match chars.next() {
            Some(escaped @ ('"' | '\\' | '`' | '$')) => value.push(escaped),
            Some('\n') | None => {}
            Some(other) => value.extend(['\\', other]),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected values are those that systemd 252 passes to a service.
    #[test]
    fn reads_values_as_systemd_does() {
        for (text, expected) in [
            ("A=a$b #c=/+", Some("a$b #c=/+")),
            ("  A = a b \t\r\nB=c", Some("a b")),
            ("A='a \\\"$b\nc '", Some("a \\\"$b\nc ")),
            ("A=\"a\\\"\\$\\n\\\nb \" ", Some("a\"$\\nb ")),
            ("A=\"a\" 'b'c\"d\"", Some("abc\"d\"")),
            ("A=a\\\nb\\ ", Some("ab ")),
            ("A=a\nA=", Some("")),
            ("# it's B='\n;A=a\ntext\n\nA=b", Some("b")),
            ("export A=a\n#A=a", None),
        ] {
            assert_eq!(
                parse(text).get("A").map(String::as_str),
                expected,
                "{text:?}"
            );
        }
    }
}
