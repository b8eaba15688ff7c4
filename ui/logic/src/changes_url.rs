//! URL of the Changes page.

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
    /// Last revision of the selected entry.
    pub entry: Option<i64>,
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
        let revision = |name| {
            query
                .get(name)?
                .parse()
                .ok()
                .filter(|revision| *revision > 0)
        };
        Self {
            prefix: bytes_param(|name| query.get(name), "prefix").unwrap_or_default(),
            author: query.get("user").filter(|name| !name.is_empty()),
            entry: revision("entry"),
            roll_back_to: revision("rollback"),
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
        query.extend(self.entry.map(|revision| format!("entry={revision}")));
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

    /// Returns the same list with another entry selected, or none.
    #[must_use]
    pub fn select(&self, entry: Option<i64>) -> Self {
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
                entry: Some(7),
                roll_back_to: Some(3),
                ..ChangesUrl::under(prefix)
            };
            let href = url.href();
            let (_, query) = href.split_once('?').expect("a query");
            assert_eq!(ChangesUrl::parse(&Query::new(query.to_owned())), url);
        }
    }
}
