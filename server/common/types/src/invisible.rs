//! The characters that no display shows as they are.

use std::fmt::Write as _;

/// Returns `true` for a character that has no shape, or that controls a terminal or the direction of text: controls, line
/// separators, two noncharacters, and Unicode's default-ignorable code points except the variation selectors of emoji.
#[must_use]
pub fn is_invisible(character: char) -> bool {
    character.is_control()
        || matches!(
            character,
            '\u{ad}' | '\u{34f}' | '\u{61c}' | '\u{115f}' | '\u{1160}' | '\u{17b4}' | '\u{17b5}'
                | '\u{180b}'..='\u{180f}' | '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{206f}'
                | '\u{3164}' | '\u{feff}' | '\u{ffa0}' | '\u{fffe}' | '\u{ffff}' | '\u{e0000}'..='\u{e0fff}'
        )
}

/// Returns a character as the escape that YAML and the shells share.
#[must_use]
pub fn escape_code_point(character: char) -> String {
    match u32::from(character) {
        code @ ..=0xffff => format!("\\u{code:04x}"),
        code => format!("\\U{code:08x}"),
    }
}

/// Returns bytes as text for a display. Escapes what is not UTF-8 and what [is invisible](is_invisible), except tabs and line
/// breaks. A carriage return without a line feed is escaped, because a terminal would overwrite the line.
#[must_use]
pub fn visible_lines(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        let mut characters = chunk.valid().chars().peekable();
        while let Some(character) = characters.next() {
            match character {
                '\n' | '\t' => text.push(character),
                '\r' if characters.peek() == Some(&'\n') => text.push(character),
                _ if character.is_ascii_control() => push_byte(&mut text, character as u8),
                _ if is_invisible(character) => text.extend(character.escape_unicode()),
                _ => text.push(character),
            }
        }

        for byte in chunk.invalid() {
            push_byte(&mut text, *byte);
        }
    }
    text
}

fn push_byte(text: &mut String, byte: u8) {
    let _ = write!(text, "\\x{byte:02x}");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_text_and_escapes_what_would_act_on_a_display() {
        let plain = "Grüße\t❤\u{fe0f}\r\n\\n\n";
        assert_eq!(visible_lines(plain.as_bytes()), plain);

        let acting = ["\x1b[2J\r\u{9b}\u{202e}".as_bytes(), b"\xff"].concat();
        assert_eq!(visible_lines(&acting), r"\x1b[2J\x0d\u{9b}\u{202e}\xff");
    }

    #[test]
    fn escapes_beyond_the_basic_plane_have_eight_digits() {
        assert_eq!(escape_code_point('\u{202e}'), r"\u202e");
        assert_eq!(escape_code_point('\u{e0041}'), r"\U000e0041");
    }
}
