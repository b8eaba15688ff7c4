//! Key prefixes as a person enters them, in every form that grants access.

use kvorum_admin_api::applications::{KeyScope, Prefixes};

use crate::api::ApiError;

/// What the user enters as the prefix to mean all keys. An empty field is too easily an oversight.
const ALL_KEYS: &str = "*";

/// Returns the prefix without surrounding spaces; an empty one for all keys.
pub(super) fn parse_prefix(text: &str) -> Result<&str, ApiError> {
    match text.trim() {
        ALL_KEYS => Ok(""),
        // `/shop/*` would match only the keys that have this asterisk.
        prefix if prefix.is_empty() || prefix.ends_with('*') => Err(ApiError::invalid_input(
            "enter a prefix without a wildcard, such as /config/, or * for all keys",
        )),
        prefix => Ok(prefix),
    }
}

/// Parses one prefix per line, and ignores blank lines.
pub fn parse_prefixes(text: &str) -> Result<KeyScope, ApiError> {
    if parse_prefix(text).is_ok_and(str::is_empty) {
        return Ok(KeyScope::All);
    }

    let mut prefixes = Vec::new();
    for line in text.lines().filter(|line| !line.trim().is_empty()) {
        match parse_prefix(line)? {
            "" => {
                return Err(ApiError::invalid_input(
                    "enter either prefixes, or * for all keys",
                ));
            }
            prefix => prefixes.push(prefix.to_owned()),
        }
    }

    if prefixes.is_empty() {
        return Err(ApiError::invalid_input("enter a prefix, such as /config/"));
    }
    Ok(KeyScope::Prefix(Prefixes::Many(prefixes)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ignores_spaces_and_blank_lines_and_rejects_wildcards() {
        let scope = parse_prefixes(" /a/ \n\n \r\n/b/\n").expect("valid");
        assert_eq!(
            scope.prefixes(),
            Some(&["/a/", "/b/"].map(str::to_owned)[..])
        );
        assert_eq!(parse_prefixes(" * \n"), Ok(KeyScope::All));

        for invalid in ["", " \n", "/shop/*", "/a/\n/shop/* ", "/a/\n*"] {
            assert!(parse_prefixes(invalid).is_err(), "{invalid:?}");
        }
    }
}
