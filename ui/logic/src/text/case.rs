//! Letter case.

/// Returns the text with an initial capital.
pub fn capitalize(text: &str) -> String {
    let mut text = text.to_owned();
    // ASCII only: messages are in English, and Unicode case tables would enlarge the bundle.
    if let Some(first) = text.get_mut(..1) {
        first.make_ascii_uppercase();
    }
    text
}
