//! Formatting of an error with its causes.

/// Formats an error and its causes as `outer: cause: root cause`.
///
/// Many library errors already include their source in their own message. Unlike anyhow's `{:#}`, this does not repeat
/// such a source.
pub fn error_chain(error: &anyhow::Error) -> String {
    let mut message = error.to_string();
    for cause in error.chain().skip(1) {
        let cause = cause.to_string();
        if !message.contains(&cause) {
            message.push_str(": ");
            message.push_str(&cause);
        }
    }

    message
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::*;

    #[test]
    fn prints_each_cause_once() {
        #[derive(Debug, thiserror::Error)]
        #[error("write failed: {0}")]
        struct WriteError(#[source] io::Error);

        let error = anyhow::Error::new(WriteError(io::Error::other("disk full")));
        assert_eq!(
            error_chain(&error.context("failed to save")),
            "failed to save: write failed: disk full"
        );
    }
}
