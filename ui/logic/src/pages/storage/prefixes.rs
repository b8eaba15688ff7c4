//! URL of the storage usage under a prefix.

use kvorum_admin_api::base64;

use crate::charts::chart_span::replace_parameters;
use crate::text::bytes;

/// Returns this page's URL for another prefix.
pub fn with_prefix(path: &str, search: &str, prefix: &[u8]) -> String {
    let encoded = base64::encode_url(prefix);
    let changes = match bytes::readable(prefix) {
        Some("") => [("prefix", None), ("prefix64", None)],
        Some(text) => [("prefix", Some(text)), ("prefix64", None)],
        None => [("prefix", None), ("prefix64", Some(&*encoded))],
    };
    replace_parameters(path, search, &changes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefix_link_preserves_span() {
        let search = "span=1h&prefix=app/";
        for (prefix, url) in [
            (&b""[..], "/storage?span=1h"),
            (b"app/config/", "/storage?span=1h&prefix=app/config/"),
            (b"\xff", "/storage?span=1h&prefix64=_w"),
        ] {
            assert_eq!(with_prefix("/storage", search, prefix), url);
        }
    }
}
