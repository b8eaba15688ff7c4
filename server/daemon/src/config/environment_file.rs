//! Parser for the files of systemd's `EnvironmentFile=`, as `systemd.exec(5)` describes them.
//!
//! Parsers of `.env` files follow the shell instead: they expand a `$` in a password, and end it at a `#`.

use std::collections::BTreeMap;
use std::str::Chars;

const BLANKS: [char; 2] = [' ', '\t'];
const LINE_ENDS: [char; 2] = ['\n', '\r'];
const COMMENT_MARKS: [char; 2] = ['#', ';'];
const BYTE_ORDER_MARK: char = '\u{feff}';

const NOT_UTF8: &str = "systemd reads only UTF-8; save the file in that encoding";
const OPEN_QUOTE: &str = "a quote is not closed, so the value would include the rest of the file";
const COMMENT_IN_VALUE: &str = "includes the # and all after it; move a comment to a line of its own, or quote the whole value";

struct Value {
    text: String,
    /// True if it has a `#` at which a shell would start a comment.
    has_comment: bool,
}

/// What systemd makes of a file.
#[derive(Debug, Default)]
pub(super) struct EnvironmentFile {
    /// The last value of each variable.
    pub(super) variables: BTreeMap<String, String>,
    /// The lines that do not set what their author meant. No text quotes its line, which may have a secret.
    pub(super) problems: Vec<String>,
    /// The lines that are valid, but may not be meant so.
    pub(super) warnings: Vec<String>,
}

/// Parses a file. It is not decoded like the other files of settings: what systemd skips must not work for the commands alone.
pub(super) fn parse(bytes: &[u8]) -> EnvironmentFile {
    let mut file = EnvironmentFile::default();
    if bytes.contains(&0) {
        file.problems.push(NOT_UTF8.to_owned());
        return file;
    }

    let text = String::from_utf8_lossy(bytes);
    let mut line = 1;
    let mut chars = text.chars();
    while !chars.as_str().is_empty() {
        let start = chars.as_str();
        match read_statement(&mut chars) {
            Ok(None) => {}
            Ok(Some((name, value))) => {
                if value.has_comment {
                    file.warnings.push(format!(
                        "line {line}: the value of {name} {COMMENT_IN_VALUE}"
                    ));
                }
                file.variables.insert(name, value.text);
            }
            Err(problem) => file.problems.push(format!("line {line}: {problem}")),
        }

        let length = start.len() - chars.as_str().len();
        line += start[..length].matches('\n').count();
    }
    file
}

/// Reads an assignment, or `None` for a comment or a blank line.
fn read_statement(chars: &mut Chars<'_>) -> Result<Option<(String, Value)>, &'static str> {
    while next_if(chars, |next| BLANKS.contains(&next)).is_some() {}
    let is_comment = chars.as_str().starts_with(COMMENT_MARKS);

    let mut name = String::new();
    while let Some(next) = next_if(chars, |next| {
        !LINE_ENDS.contains(&next) && (is_comment || next != '=')
    }) {
        name.push(next);
    }
    let name = name.trim_end_matches(BLANKS);
    let value = match chars.next() {
        Some('=') => Some(read_value(chars)?),
        _ => None,
    };

    let visible = name.trim_start_matches(BYTE_ORDER_MARK);
    if visible.starts_with(COMMENT_MARKS) || (visible.is_empty() && value.is_none()) {
        return Ok(None);
    }
    match value {
        _ if name.starts_with(BYTE_ORDER_MARK) => Err(
            "systemd ignores a line that starts with a byte order mark; save the file as UTF-8 without one",
        ),
        _ if name.starts_with("export ") => {
            Err("systemd ignores a line with `export`; write only NAME=VALUE")
        }
        Some(value) if value.text.contains(char::REPLACEMENT_CHARACTER) => Err(NOT_UTF8),
        Some(value) if is_valid_name(name) => Ok(Some((name.to_owned(), value))),
        _ => Err(
            "systemd ignores this line; write NAME=VALUE, with only letters, digits and underscores in the name",
        ),
    }
}

/// Takes the next character if it meets a condition.
fn next_if(chars: &mut Chars<'_>, condition: impl Fn(char) -> bool) -> Option<char> {
    chars.clone().next().filter(|next| condition(*next))?;
    chars.next()
}

fn is_valid_name(name: &str) -> bool {
    name.starts_with(|first: char| !first.is_ascii_digit())
        && name
            .chars()
            .all(|letter| letter.is_ascii_alphanumeric() || letter == '_')
}

/// Reads a value, and the end of its line. Quotes count only before the first unquoted character.
fn read_value(chars: &mut Chars<'_>) -> Result<Value, &'static str> {
    let mut value = String::new();
    let mut follows_blank = false;
    while let Some(next) = next_if(chars, |next| {
        BLANKS.contains(&next) || matches!(next, '\'' | '"')
    }) {
        follows_blank = BLANKS.contains(&next);
        match next {
            '\'' => read_single_quoted(chars, &mut value).ok_or(OPEN_QUOTE)?,
            '"' => read_double_quoted(chars, &mut value).ok_or(OPEN_QUOTE)?,
            _ => {}
        }
    }

    let mut length_without_blanks = value.len();
    let mut has_comment = false;
    while let Some(next) = chars.next().filter(|next| !LINE_ENDS.contains(next)) {
        has_comment |= follows_blank && next == '#';
        follows_blank = BLANKS.contains(&next);

        if next == '\\' {
            value.extend(chars.next().filter(|escaped| !LINE_ENDS.contains(escaped)));
        } else {
            value.push(next);
        }
        if !BLANKS.contains(&next) {
            length_without_blanks = value.len();
        }
    }
    value.truncate(length_without_blanks);
    Ok(Value {
        text: value,
        has_comment,
    })
}

/// Returns `None` if the file ends before the closing quote.
fn read_single_quoted(chars: &mut Chars<'_>, value: &mut String) -> Option<()> {
    loop {
        match chars.next()? {
            '\'' => return Some(()),
            next => value.push(next),
        }
    }
}

/// Returns `None` if the file ends before the closing quote.
fn read_double_quoted(chars: &mut Chars<'_>, value: &mut String) -> Option<()> {
    loop {
        match chars.next()? {
            '"' => return Some(()),
            '\\' => match chars.next()? {
                escaped @ ('"' | '\\' | '`' | '$') => value.push(escaped),
                '\n' => {}
                other => value.extend(['\\', other]),
            },
            next => value.push(next),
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
            ("# c\rA=a\rB=b", Some("a")),
            ("# it's B='\n;A=a\ntext\n\nA=b", Some("b")),
            ("export A=a\n#A=a", None),
        ] {
            assert_eq!(
                parse(text.as_bytes())
                    .variables
                    .get("A")
                    .map(String::as_str),
                expected,
                "{text:?}"
            );
        }
    }

    #[test]
    fn warns_of_a_comment_after_a_value() {
        for text in ["A=hunter2 # c", "A='hunter2'\t#c", "A= # c"] {
            let file = parse(format!("B=b\n{text}").as_bytes());
            let [warning] = &file.warnings[..] else {
                panic!("{text}: {file:?}");
            };
            assert!(
                warning.starts_with("line 2: the value of A") && !warning.contains("hunter2"),
                "{warning}"
            );
            assert!(file.problems.is_empty() && file.variables["A"].contains('#'));
        }

        assert_eq!(
            parse(b"A=a#b\nB='a #b'\nC=#a\nD=a\\ #b\n # c").warnings,
            [""; 0]
        );
    }

    #[test]
    fn reports_each_line_without_effect_and_quotes_none() {
        for (text, problem) in [
            (
                &b"A='a\nb'\nexport B=hunter2\n"[..],
                "line 3: systemd ignores a line with `export`",
            ),
            (
                b"\xef\xbb\xbfB=hunter2\nA=a",
                "line 1: systemd ignores a line that starts with a byte",
            ),
            (b"A=a\n\nB: hunter2\n", "line 3: systemd ignores this line"),
            (b"[default]\nA=a\n", "line 1: systemd ignores this line"),
            (b"B-1=hunter2", "line 1: systemd ignores this line"),
            (b"B=\"hunter2\nA=a\n", "line 1: a quote is not closed"),
            (b"B='hunter2\nA=a\n", "line 1: a quote is not closed"),
            (b"B=hunter2\xe4\n", "line 1: systemd reads only UTF-8"),
            (b"\xff\xfeB\0=\0", "systemd reads only UTF-8"),
        ] {
            let file = parse(text);
            let [found] = &file.problems[..] else {
                panic!("{file:?}");
            };
            assert!(
                found.starts_with(problem) && !found.contains("hunter2"),
                "{found}"
            );
            assert!(!file.variables.contains_key("B"), "{file:?}");
        }

        let harmless = parse(b"\xef\xbb\xbf# Z\xfcrich\r\n \r\n; a=b\nA=a\r\n");
        assert_eq!((harmless.problems.len(), harmless.variables.len()), (0, 1));
    }
}
