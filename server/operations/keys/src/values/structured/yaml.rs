//! YAML writer with kubectl's layout. Strings are quoted wherever a parser could read them as another type.

use std::fmt::Write as _;

use super::Node;

/// Words that YAML 1.1 or 1.2 parses as a boolean, null or an operator.
const KEYWORDS: [&str; 12] = [
    "null", "~", "true", "false", "yes", "no", "on", "off", "y", "n", "=", "<<",
];

/// Returns the YAML for a node, and `true` if it was truncated to `bytes_max`.
pub(super) fn write(node: &Node, bytes_max: usize) -> (String, bool) {
    let mut writer = YamlWriter {
        text: String::new(),
        bytes_max,
    };
    writer.block(node, 0);

    let is_truncated = writer.is_full();
    let mut end = writer.text.len().min(bytes_max);
    while !writer.text.is_char_boundary(end) {
        end -= 1;
    }

    writer.text.truncate(end);
    (writer.text, is_truncated)
}

struct YamlWriter {
    text: String,
    bytes_max: usize,
}

impl YamlWriter {
    /// Writes a node at the current position and ends the line. Continuation lines are indented by `indent`.
    fn block(&mut self, node: &Node, indent: usize) {
        match node {
            Node::Map(members) if !members.is_empty() => {
                for (index, (name, value)) in members.iter().enumerate() {
                    if self.is_full() {
                        return;
                    }
                    self.start_line(index, indent);
                    self.scalar(name, None);
                    self.text.push(':');
                    self.value(value, indent);
                }
            }
            Node::List(items) if !items.is_empty() => {
                for (index, item) in items.iter().enumerate() {
                    if self.is_full() {
                        return;
                    }
                    self.start_line(index, indent);
                    self.text.push_str("- ");
                    self.block(item, indent + 2);
                }
            }
            Node::Map(_) => self.text.push_str("{}\n"),
            Node::List(_) => self.text.push_str("[]\n"),
            Node::Literal(text) => {
                self.text.push_str(text);
                self.text.push('\n');
            }
            Node::Text(text) => {
                self.scalar(text, Some(indent));
                self.text.push('\n');
            }
        }
    }

    /// Writes the value of a map entry after the colon.
    fn value(&mut self, value: &Node, indent: usize) {
        match value {
            Node::Map(members) if !members.is_empty() => {
                self.new_line(indent + 2);
                self.block(value, indent + 2);
            }
            Node::List(items) if !items.is_empty() => {
                self.new_line(indent);
                self.block(value, indent);
            }
            _ => {
                self.text.push(' ');
                self.block(value, indent + 2);
            }
        }
    }

    /// Indents every line of a block except the first, which the caller has already positioned.
    fn start_line(&mut self, index: usize, indent: usize) {
        if index > 0 {
            self.text.extend(std::iter::repeat_n(' ', indent));
        }
    }

    fn new_line(&mut self, indent: usize) {
        self.text.push('\n');
        self.text.extend(std::iter::repeat_n(' ', indent));
    }

    /// Writes a string as a plain scalar, a literal block (if `indent` is given), or a quoted scalar.
    fn scalar(&mut self, text: &str, indent: Option<usize>) {
        if is_plain(text) {
            self.text.push_str(text);
            return;
        }

        if let Some(indent) = indent
            && is_block(text)
        {
            let lines = text.trim_end_matches('\n');
            self.text.push_str(match text.len() - lines.len() {
                0 => "|-",
                1 => "|",
                _ => "|+",
            });

            let text = text.strip_suffix('\n').unwrap_or(text);
            for line in text.split('\n') {
                match line {
                    "" => self.text.push('\n'),
                    line => {
                        self.new_line(indent.max(2));
                        self.text.push_str(line);
                    }
                }
            }

            return;
        }

        self.text.push('"');
        for c in text.chars() {
            match c {
                '"' | '\\' => self.text.extend(['\\', c]),
                '\n' => self.text.push_str("\\n"),
                '\r' => self.text.push_str("\\r"),
                '\t' => self.text.push_str("\\t"),
                // Includes bidirectional control characters, which reorder adjacent text.
                c if !is_printable(c) => {
                    let _ = write!(self.text, "\\u{:04x}", u32::from(c));
                }
                c => self.text.push(c),
            }
        }

        self.text.push('"');
    }

    fn is_full(&self) -> bool {
        self.text.len() >= self.bytes_max
    }
}

/// Returns `true` for visible characters that do not affect text direction.
fn is_printable(c: char) -> bool {
    !c.is_control()
        && !matches!(c, '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{2069}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}')
}

/// Returns `true` if a string needs no quotes.
fn is_plain(text: &str) -> bool {
    const RESERVED: &[char] = &[
        ',', '[', ']', '{', '}', '#', '&', '*', '!', '|', '>', '\'', '"', '%', '@', '`', ' ',
    ];

    let indicator = text.strip_prefix(['-', '?', ':']);
    let is_indicator = indicator.is_some_and(|rest| rest.is_empty() || rest.starts_with(' '))
        // Document start and end markers.
        || text.starts_with("---")
        || text.starts_with("...");
    !text.is_empty()
        && !is_indicator
        && !text.starts_with(RESERVED)
        && !text.ends_with([' ', ':'])
        && !text.contains(": ")
        && !text.contains(" #")
        && text.chars().all(is_printable)
        && !KEYWORDS.contains(&text.to_ascii_lowercase().as_str())
        && !looks_like_number(text)
}

/// Returns `true` if some YAML parser would read the string as a number, date or time.
fn looks_like_number(text: &str) -> bool {
    let digits = text
        .strip_prefix(['+', '-'])
        .unwrap_or(text)
        .replace('_', "")
        .to_ascii_lowercase();
    let is_special = ["0x", "0o", "0b", ".inf", ".nan"]
        .iter()
        .any(|prefix| digits.starts_with(prefix));
    let is_time_char = |c: char| c.is_ascii_digit() || ":-+.tz ".contains(c);
    let is_time = digits.contains([':', '-']) && digits.chars().all(is_time_char);
    digits.starts_with(|c: char| c.is_ascii_digit() || c == '.')
        && (is_special || is_time || digits.parse::<f64>().is_ok())
}

/// Returns `true` if a string can be written as a literal block, which supports no escapes and treats leading spaces as
/// indentation.
fn is_block(text: &str) -> bool {
    text.trim_end_matches('\n').contains('\n')
        && !text.starts_with([' ', '\n', '\t'])
        && text
            .chars()
            .all(|c| is_printable(c) || matches!(c, '\n' | '\t'))
}
