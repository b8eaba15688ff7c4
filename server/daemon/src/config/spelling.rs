//! Finds the name that a person has meant.

/// Returns the letters and digits of a name, in lowercase. People mix up its case and its separators.
pub(super) fn letters(name: &str) -> String {
    name.to_ascii_lowercase()
        .replace(|next: char| !next.is_ascii_alphanumeric(), "")
}

/// Returns the known name with the fewest typos, if it has at most one for every `letters_per_typo` of its letters.
pub(super) fn closest<'a>(
    typed: &str,
    known: impl Iterator<Item = &'a str>,
    letters_per_typo: usize,
) -> Option<&'a str> {
    let typed = letters(typed);
    let close = known.filter_map(|name| {
        let spelled = letters(name);
        let typos = strsim::osa_distance(&typed, &spelled);
        (typos <= spelled.len() / letters_per_typo).then_some((typos, name))
    });
    close.min().map(|(_, name)| name)
}
