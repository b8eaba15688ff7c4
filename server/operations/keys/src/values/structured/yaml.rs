//! YAML writer with kubectl's layout. Strings are quoted wherever a parser could read them as another type.

use kvorum_key_files::yaml::{block, quoted};
use kvorum_types::is_invisible;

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

        // A block that begins with white space would have to state its indentation, which depends on its parent.
        let has_lines = text.trim_end_matches('\n').contains('\n');
        let indent = indent.filter(|_| has_lines && !text.starts_with([' ', '\n', '\t']));
        let lines = indent.and_then(|indent| block(text, indent.max(2)));
        self.text.push_str(&lines.unwrap_or_else(|| quoted(text)));
    }

    fn is_full(&self) -> bool {
        self.text.len() >= self.bytes_max
    }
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
        && !text.contains(is_invisible)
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
