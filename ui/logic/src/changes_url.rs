//! URL of the Changes page.

use kvorum_admin_api::changes::RevisionRange;

use crate::keys_url::{bytes_param, escape, push_bytes_param};
use crate::query::Query;

/// Path of the page.
pub const PATH: &str = "/keys/changes";

/// State of the Changes page.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ChangesUrl {
    pub prefix: Vec<u8>,
    /// Name of the only user whose changes are listed.
    pub author: Option<String>,
    /// Time at which the list begins, in Unix milliseconds. Without one, it is live.
    pub until_unix_ms: Option<i64>,
    /// Revisions of the selected entry; empty if there is none.
    pub entry: Vec<RevisionRange>,
    /// Revision for which the page opens the preview of a rollback.
    pub roll_back_to: Option<i64>,
}

impl ChangesUrl {
    /// Returns all changes under a prefix.
    pub fn under(prefix: &[u8]) -> Self {
        Self {
            prefix: prefix.to_vec(),
            ..Self::default()
        }
    }

    /// Parses the query. Invalid parameters are ignored.
    pub fn parse(query: &Query) -> Self {
        let entry = query
            .get("entry")
            .map(|text| RevisionRange::parse_list(&text));
        let number = |name| query.get(name)?.parse().ok().filter(|number| *number > 0);
        Self {
            prefix: bytes_param(|name| query.get(name), "prefix").unwrap_or_default(),
            author: query.get("user").filter(|name| !name.is_empty()),
            until_unix_ms: number("until"),
            entry: entry.and_then(Result::ok).unwrap_or_default(),
            roll_back_to: number("rollback"),
        }
    }

    /// Returns the path with its query string.
    pub fn href(&self) -> String {
        let mut query = Vec::new();
        push_bytes_param("prefix", &self.prefix, &mut query);
        query.extend(
            self.author
                .as_deref()
                .map(|name| format!("user={}", escape(name))),
        );
        query.extend(self.until_unix_ms.map(|unix_ms| format!("until={unix_ms}")));
        if !self.entry.is_empty() {
            query.push(format!("entry={}", RevisionRange::format_list(&self.entry)));
        }
        query.extend(
            self.roll_back_to
                .map(|revision| format!("rollback={revision}")),
        );

        if query.is_empty() {
            PATH.to_owned()
        } else {
            format!("{PATH}?{}", query.join("&"))
        }
    }

    /// Returns the same list without a selected entry.
    #[must_use]
    pub fn unselected(&self) -> Self {
        self.select(Vec::new())
    }

    /// Returns the same list, in which the entry with these revisions is selected.
    #[must_use]
    pub fn select(&self, entry: Vec<RevisionRange>) -> Self {
        Self {
            entry,
            roll_back_to: None,
            ..self.clone()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn url_round_trips() {
        for prefix in [&b""[..], b"a b&c/", b"\xff"] {
            let url = ChangesUrl {
                author: Some("lease expired".to_owned()),
                until_unix_ms: Some(1_800_000_000_000),
                entry: RevisionRange::parse_list("4,6-7").expect("valid"),
                roll_back_to: Some(3),
                ..ChangesUrl::under(prefix)
            };
            let href = url.href();
            let (_, query) = href.split_once('?').expect("a query");
            assert_eq!(ChangesUrl::parse(&Query::new(query.to_owned())), url);
        }
    }
}
