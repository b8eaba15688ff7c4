//! Syntax highlighting of JSON and YAML. It accepts incomplete input, and the tokens always add up to the text.

use crate::text::value_format::{TokenKind, token_len};

/// Size of the largest text that is highlighted, in bytes. More would make typing slow.
const TEXT_BYTES_MAX: usize = 64 * 1024;

/// Consecutive pieces of a text, each with its kind.
pub type Tokens<'a> = Vec<(TokenKind, &'a str)>;

/// Splits a text into tokens. A text that is neither JSON nor YAML is a single token.
pub fn tokens(text: &str) -> Tokens<'_> {
    tokens_of_part(text, text)
}

/// Splits some consecutive lines of `whole` into tokens.
pub fn tokens_of_part<'a>(whole: &str, text: &'a str) -> Tokens<'a> {
    let mut tokens = Vec::new();
    if text.len() > TEXT_BYTES_MAX {
        tokens.push((TokenKind::Text, text));
    } else if whole.trim_start().starts_with(['{', '[']) {
        json(text, &mut tokens);
    } else if is_yaml(whole) {
        yaml(text, &mut tokens);
    } else {
        tokens.push((TokenKind::Text, text));
    }

    tokens.retain(|(_, token)| !token.is_empty());
    tokens
}

/// Moves the first `len` bytes of `rest` into a token.
fn take<'a>(rest: &mut &'a str, len: usize, kind: TokenKind, tokens: &mut Tokens<'a>) {
    let (token, tail) = rest.split_at(len);
    tokens.push((kind, token));
    *rest = tail;
}

fn json<'a>(mut rest: &'a str, tokens: &mut Tokens<'a>) {
    let is_punctuation = |c: char| c.is_whitespace() || "{}[],:".contains(c);
    loop {
        let len = rest.len() - rest.trim_start_matches(is_punctuation).len();
        take(&mut rest, len, TokenKind::Punctuation, tokens);
        let Some(first) = rest.chars().next() else {
            return;
        };

        let len = token_len(rest, first);
        let kind = if rest[len..].trim_start().starts_with(':') {
            TokenKind::Key
        } else {
            scalar_kind(&rest[..len])
        };
        take(&mut rest, len, kind, tokens);
    }
}

fn scalar_kind(scalar: &str) -> TokenKind {
    let digits = scalar.strip_prefix('-').unwrap_or(scalar);
    let is_number = digits.starts_with(|c: char| c.is_ascii_digit())
        && digits
            .chars()
            .all(|c| c.is_ascii_digit() || ".eE+-".contains(c))
        && digits.matches('.').count() <= 1;

    match scalar {
        "true" | "false" | "null" | "~" => TokenKind::Literal,
        _ if is_number => TokenKind::Number,
        _ => TokenKind::Text,
    }
}

/// Returns `true` if the first line that is not a comment starts a YAML document, list or map.
fn is_yaml(text: &str) -> bool {
    let mut lines = text.lines().map(str::trim);
    let first = lines.find(|line| !line.is_empty() && !line.starts_with('#'));
    first.is_some_and(|line| line == "---" || line.starts_with("- ") || key_len(line).is_some())
}

/// Returns the length of the map key at the start of a line.
fn key_len(line: &str) -> Option<usize> {
    let quoted = quoted_len(line);
    let rest = line[quoted..].split(" #").next()?.trim_end();
    let colon = rest
        .find(": ")
        .or_else(|| rest.strip_suffix(':').map(str::len))?;
    (!line.starts_with(['#', '{', '['])).then_some(quoted + colon)
}

/// Returns the length of the quoted string at the start of a text; 0 if there is none.
fn quoted_len(text: &str) -> usize {
    match text.chars().next() {
        Some('"') => token_len(text, '"'),
        Some('\'') => text[1..].find('\'').map_or(text.len(), |end| end + 2),
        _ => 0,
    }
}

fn yaml<'a>(text: &'a str, tokens: &mut Tokens<'a>) {
    // Indentation of the entry whose block scalar is being read.
    let mut block = None;
    for mut line in text.split_inclusive('\n') {
        let content = line.trim_start_matches(' ');
        let indent = line.len() - content.len();
        if block.is_some_and(|parent| indent > parent || content.trim().is_empty()) {
            tokens.push((TokenKind::Text, line));
            continue;
        }

        let start = line.len() - content.trim_start_matches("- ").len();
        take(&mut line, start, TokenKind::Punctuation, tokens);
        let key = key_len(line);
        if let Some(len) = key {
            take(&mut line, len, TokenKind::Key, tokens);
            take(&mut line, 1, TokenKind::Punctuation, tokens);
        }

        let value = line.trim_start();
        let value_start = line.len() - value.len() + quoted_len(value);
        let comment = line[value_start..].find(" #").map(|at| value_start + at);
        let len = if value.starts_with('#') {
            0
        } else {
            comment.unwrap_or(line.len())
        };

        let parent = if key.is_some() { start } else { indent };
        block = value.starts_with(['|', '>']).then_some(parent);
        let kind = scalar_kind(line[..len].trim());
        take(&mut line, len, kind, tokens);
        tokens.push((TokenKind::Punctuation, line));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const JSON: &str = "{ \"a\" :[1.5, \"ü:\\\"\", null]}\r\n";
    const YAML: &str =
        "# ä: 1\nurl: http://a:1 # b: c\nlist:\n- 'k: #': 2\n  text: |\n    not: key\n  on: true\n";

    fn of_kind(text: &str, wanted: TokenKind) -> Vec<&str> {
        let tokens = tokens(text).into_iter().filter(|(kind, _)| *kind == wanted);
        tokens.map(|(_, token)| token.trim()).collect()
    }

    #[test]
    fn recognizes_keys_and_scalars() {
        assert_eq!(of_kind(JSON, TokenKind::Key), ["\"a\""]);
        assert_eq!(of_kind(JSON, TokenKind::Number), ["1.5"]);
        assert_eq!(
            of_kind(YAML, TokenKind::Key),
            ["url", "list", "'k: #'", "text", "on"]
        );
        assert_eq!(of_kind(YAML, TokenKind::Literal), ["true"]);
        assert_eq!(
            tokens("http://a:1\n2"),
            [(TokenKind::Text, "http://a:1\n2")]
        );
    }

    #[test]
    fn tokens_add_up_to_partial_input() {
        for text in [JSON, YAML] {
            for (end, _) in text.char_indices() {
                for part in [&text[..end], &text[end..]] {
                    let joined: String = tokens(part).iter().map(|(_, token)| *token).collect();
                    assert_eq!(joined, part);
                }
            }
        }
    }
}
