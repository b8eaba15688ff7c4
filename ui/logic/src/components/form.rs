//! Text of a form's error message.

use crate::text::case::capitalize;

/// Formats a server error as a sentence, with an initial capital and a period.
pub fn sentence(message: &str) -> String {
    let mut text = capitalize(message);
    if !text.ends_with(['.', '!', '?']) {
        text.push('.');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::sentence;

    #[test]
    fn formats_error_as_sentence() {
        assert_eq!(sentence("the name is wrong"), "The name is wrong.");
        assert_eq!(sentence("Élan."), "Élan.");
    }
}
