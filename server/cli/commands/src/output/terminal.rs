//! The terminal on standard output, if there is one: its width, colors, and text that is wrapped to fit.
//!
//! Scripts read the same commands, so without a terminal every function here leaves its text unchanged.

use std::sync::atomic::{AtomicBool, Ordering};

use console::{Style, Term};
use textwrap::{Options, WordSplitter};

/// Stands in for the spaces of a quoted command while a line is wrapped. Escaping has removed it from the text.
const PROTECTED_SPACE: char = '\u{1f}';

/// Off in unit tests, whose results must not depend on the developer's window.
static IS_ENABLED: AtomicBool = AtomicBool::new(false);

/// Adapts all further output of this process to its terminal.
pub(crate) fn enable() {
    IS_ENABLED.store(true, Ordering::Relaxed);
}

/// Returns the terminal's current number of columns; `None` if standard output is a pipe or a file.
pub(crate) fn width() -> Option<u16> {
    let size = Term::stdout()
        .size_checked()
        .filter(|_| IS_ENABLED.load(Ordering::Relaxed));
    size.map(|(_, columns)| columns)
}

/// The meaning of a color. The words always say the same, for readers who do not see it.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Tone {
    Good,
    Warning,
    Critical,
    Note,
    Muted,
}

impl Tone {
    /// Colors escaped text, unless `NO_COLOR` is set.
    pub(crate) fn paint(self, text: &str) -> String {
        if width().is_none() {
            return text.to_owned();
        }

        let style = match self {
            Self::Good => Style::new().green().bold(),
            Self::Warning => Style::new().yellow().bold(),
            Self::Critical => Style::new().red().bold(),
            Self::Note => Style::new().cyan(),
            Self::Muted => Style::new().dim(),
        };
        style.apply_to(text).to_string()
    }
}

/// Wraps each line of escaped text at the terminal's width, and indents its continuation by `indent` columns.
pub(crate) fn fit(text: &str, indent: usize) -> String {
    let Some(width) = width() else {
        return text.to_owned();
    };

    let lines = text.split('\n').map(|line| wrap(line, width, indent));
    lines.collect::<Vec<_>>().join("\n")
}

/// Wraps one line at its spaces. A word, or a command in backticks, stays in one piece so that it can be copied.
pub(crate) fn wrap(line: &str, width: u16, indent: usize) -> String {
    let mut is_quoted = false;
    let protected: String = line
        .chars()
        .map(|letter| {
            is_quoted ^= letter == '`';
            if is_quoted && letter == ' ' {
                PROTECTED_SPACE
            } else {
                letter
            }
        })
        .collect();

    let indent = " ".repeat(indent);
    let options = Options::new(width.into())
        .subsequent_indent(&indent)
        .word_splitter(WordSplitter::NoHyphenation)
        .break_words(false);
    textwrap::fill(&protected, options).replace(PROTECTED_SPACE, " ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wrapping_keeps_commands_and_names_whole() {
        let line = "Member down: run `kvorum member remove kv-3` or see health-checks.md";
        assert_eq!(
            wrap(line, 30, 2),
            "Member down: run\n  `kvorum member remove kv-3`\n  or see health-checks.md"
        );
    }
}
