//! URL of the Watches page.

use kvorum_admin_api::Endpoint as _;
use kvorum_admin_api::queries::TailQuery;
use kvorum_admin_api::{base64, endpoints};

use crate::keys_url::escape;
use crate::text::bytes;

/// State of the page.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WatchesUrl {
    /// Range of the live tail; `None` shows the watches.
    pub tail: Option<TailRange>,
    /// Text filter for events.
    pub filter: String,
}

/// Key range of a live tail.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TailRange {
    /// Prefix, or the key if `is_key` is set.
    pub name: Vec<u8>,
    pub is_key: bool,
}

impl TailRange {
    /// Returns the event stream URL. Keys cannot be empty, so an empty name means all keys.
    pub fn stream_url(&self) -> String {
        let encoded = Some(base64::encode_url(&self.name));
        let mut query = TailQuery::default();
        if self.is_key && !self.name.is_empty() {
            query.key64 = encoded;
        } else {
            query.prefix64 = encoded;
        }
        endpoints::TailKeys.url(&query)
    }
}

impl WatchesUrl {
    /// Parses the query. Invalid parameters are ignored.
    pub fn parse(get: impl Fn(&str) -> Option<String>) -> Self {
        let encoded = get("tail64").and_then(|encoded| base64::decode(&encoded));
        let name = encoded.or_else(|| get("tail").map(String::into_bytes));
        Self {
            tail: name.map(|name| TailRange {
                name,
                is_key: get("only").is_some(),
            }),
            filter: get("find").unwrap_or_default(),
        }
    }

    /// Returns the path with its query string.
    pub fn href(&self) -> String {
        let mut query = Vec::new();

        if let Some(TailRange { name, is_key }) = &self.tail {
            query.push(match bytes::readable(name) {
                Some(text) => format!("tail={}", escape(text)),
                None => format!("tail64={}", base64::encode_url(name)),
            });
            if *is_key {
                query.push("only=1".to_owned());
            }
        }

        if !self.filter.is_empty() {
            query.push(format!("find={}", escape(&self.filter)));
        }
        if query.is_empty() {
            "/watches".to_owned()
        } else {
            format!("/watches?{}", query.join("&"))
        }
    }

    /// Returns the live tail of a range, with the same filter.
    pub fn follow(&self, tail: TailRange) -> Self {
        Self {
            tail: Some(tail),
            filter: self.filter.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn url_round_trips() {
        let tail = |name: &[u8], is_key| {
            let name = name.to_vec();
            WatchesUrl::default().follow(TailRange { name, is_key })
        };

        for (url, href) in [
            (WatchesUrl::default(), "/watches"),
            (tail(b"", false), "/watches?tail="),
            (tail(b"app/", true), "/watches?tail=app/&only=1"),
            (tail(b"\xff", false), "/watches?tail64=_w"),
        ] {
            assert_eq!(url.href(), href);
            let query = href.split_once('?').map_or("", |(_, query)| query);
            let read = WatchesUrl::parse(|name| {
                let mut pairs = query.split('&').filter_map(|pair| pair.split_once('='));
                let value = pairs.find(|(key, _)| *key == name)?.1;
                Some(value.to_owned())
            });
            assert_eq!(read, url, "{href}");
        }
    }
}
