//! Text of a form's error message.

/// Formats a server error as a sentence, with an initial capital and a period.
pub fn sentence(message: &str) -> String {
    let mut text = message.to_owned();
    // ASCII only: messages are in English, and Unicode case tables would enlarge the bundle.
    if let Some(first) = text.get_mut(..1) {
        first.make_ascii_uppercase();
    }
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
