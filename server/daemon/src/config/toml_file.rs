//! Mistakes in the TOML files that people edit. Text from a web page or a chat often has characters that no editor shows.

use std::collections::BTreeMap;

use toml::de::{DeTable, DeValue};

/// Finds the line of an offset in a text.
pub(super) struct LineIndex {
    line_ends: Vec<usize>,
}

impl LineIndex {
    pub(super) fn new(text: &str) -> Self {
        let line_ends = text.match_indices('\n').map(|(offset, _)| offset);
        Self {
            line_ends: line_ends.collect(),
        }
    }

    pub(super) fn line_of(&self, offset: usize) -> usize {
        self.line_ends.partition_point(|end| *end < offset) + 1
    }
}

/// Returns the line and the cause of each syntax error. No cause quotes its line, which may have a secret.
#[must_use]
pub fn syntax_errors(text: &str) -> Vec<(usize, String)> {
    let found = parser_errors(text);
    if found.is_empty() {
        return Vec::new();
    }

    let mut errors = parser_errors(&repaired(text));
    for (number, line) in (1..).zip(text.lines()) {
        // Such a character is harmless in a comment or a string.
        let cause = line.chars().find_map(describe);
        if let Some(cause) = cause.filter(|_| found.contains_key(&number)) {
            errors.entry(number).or_insert(cause);
        }
    }
    Vec::from_iter(if errors.is_empty() { found } else { errors })
}

/// Returns the first error of each line; the others follow from it.
fn parser_errors(text: &str) -> BTreeMap<usize, String> {
    let lines = LineIndex::new(text);
    let mut errors = BTreeMap::new();
    for error in DeTable::parse_recoverable(text).1 {
        let line = lines.line_of(error.span().map_or(0, |span| span.start));
        errors
            .entry(line)
            .or_insert_with(|| error.message().to_owned());
    }
    errors
}

/// Returns the text as its author has seen it, in the lines that have a syntax error.
pub(super) fn repaired(text: &str) -> String {
    let errors = parser_errors(text);
    let mut repaired = String::new();
    for (number, line) in (1..).zip(text.split_inclusive('\n')) {
        if errors.contains_key(&number) {
            repaired.extend(line.chars().filter_map(meant));
        } else {
            repaired += line;
        }
    }
    repaired
}

/// Returns the character that one looks like; `None` if it has no width.
fn meant(character: char) -> Option<char> {
    match character {
        '\u{ad}'
        | '\u{200b}'..='\u{200f}'
        | '\u{202a}'..='\u{202e}'
        | '\u{2060}'..='\u{2069}'
        | '\u{feff}' => None,
        '“' | '”' | '„' => Some('"'),
        '‘' | '’' => Some('\''),
        _ if character.is_whitespace() && !character.is_ascii() => Some(' '),
        _ => Some(character),
    }
}

fn describe(character: char) -> Option<String> {
    let code = format!("U+{:04X}", u32::from(character));
    match meant(character) {
        Some(same) if same == character => None,
        Some(' ') => Some(format!(
            "invisible character {code} (no-break or other special space); replace it with a space"
        )),
        Some(quote) => Some(format!("typographic quote {code}; replace it with {quote}")),
        None => Some(format!(
            "invisible character {code} (zero width); delete it"
        )),
    }
}

/// Describes the first invisible character of a text.
#[must_use]
pub fn find_invisible(text: &str) -> Option<String> {
    let is_invisible = |character: &char| matches!(meant(*character), None | Some(' '));

    // Emoji and several scripts need these two after a letter of theirs.
    let is_joiner = |character| matches!(character, '\u{200c}' | '\u{200d}');
    let previous = [' '].into_iter().chain(text.chars());
    let pairs = previous.zip(text.chars());
    let stray = pairs.filter(|(previous, character)| previous.is_ascii() || !is_joiner(*character));
    stray
        .map(|(_, character)| character)
        .filter(is_invisible)
        .find_map(describe)
}

/// Returns the line and the description of each string that has an invisible character. An escape sequence is visible.
pub(super) fn invisible_in_strings(text: &str) -> Vec<(usize, String)> {
    let file = DeTable::parse_recoverable(text).0.into_inner();
    let mut spans = Vec::from_iter(file.keys().map(|key| key.span()));
    let mut values = Vec::from_iter(file.values());
    while let Some(value) = values.pop() {
        match value.get_ref() {
            DeValue::Array(items) => values.extend(items.iter()),
            DeValue::Table(table) => {
                spans.extend(table.keys().map(|key| key.span()));
                values.extend(table.values());
            }
            _ => spans.push(value.span()),
        }
    }

    spans.sort_by_key(|span| span.start);
    let lines = LineIndex::new(text);
    let found = spans
        .into_iter()
        .filter_map(|span| Some((lines.line_of(span.start), find_invisible(text.get(span)?)?)));
    found.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_a_character_only_if_it_is_the_cause() {
        for (text, cause) in [
            ("a =\u{a0}'b'", "U+00A0"),
            ("\u{200b}a = 1", "U+200B"),
            ("a = “b”", "typographic quote"),
            ("a = b # c\u{a0}d", "quoted"),
        ] {
            let errors = syntax_errors(&format!("z = 1\n{text}\n"));
            assert!(
                matches!(&errors[..], [(2, found)] if found.contains(cause)),
                "{text}: {errors:?}"
            );
        }

        let valid = "a = 'b’s 👨\u{200d}💻'\n# c\u{a0}d\ne = ['f\u{a0}']\ng = \"\\u00a0\"\n";
        assert_eq!(syntax_errors(valid), []);
        assert!(matches!(&invisible_in_strings(valid)[..], [(3, _)]));
    }
}
