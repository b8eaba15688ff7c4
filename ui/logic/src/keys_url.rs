//! URL of the Keys page. It holds the complete page state, so that reloads, history navigation and shared links work.

use std::fmt::Write;

use kvorum_admin_api::backups::OpenBackupRequest;
use kvorum_admin_api::{KeyOutline, base64};

use crate::text::bytes;
use crate::text::value_format::ValueFormat;

/// Separator that groups keys into folders.
pub const DELIMITER: u8 = b'/';
const PATH: &str = "/keys";

/// State of the Keys page.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeysUrl {
    /// Common prefix of the listed keys.
    pub prefix: Vec<u8>,
    /// Shows all keys in one list instead of folders.
    pub flat: bool,
    /// Revision of the listing, or `None` for the latest.
    pub revision: Option<i64>,
    /// Point of the backups that is listed instead of the store.
    pub backup: Option<OpenBackupRequest>,
    /// Start of the page, as returned by the server, or any key as URL-safe base64.
    pub cursor: Option<String>,
    /// Number of entries between the cursor and the start of the page.
    pub after: u64,
    /// Number of entries on previous pages. 0 if unknown, such as after a jump to a key.
    pub skipped: u64,
    /// Text to search for. The matches are shown instead of the listing.
    pub find: Option<String>,
    /// Whether the search includes values.
    pub in_values: bool,
    /// Whether the bulk actions panel is open.
    pub bulk_actions: bool,
    /// Selected key.
    pub key: Option<Vec<u8>>,
    /// Whether the panel shows the key's history instead of its value.
    pub history: bool,
    /// Display format of the value, or `None` to detect it.
    pub format: Option<ValueFormat>,
    /// Revision of the displayed version of the selected key, if not the latest.
    pub at: Option<i64>,
    /// Revision to compare the displayed version with.
    pub compared: Option<i64>,
    /// Whether the editor is open, for the selected key or else a new key. With `at`, it starts from that version.
    pub edit: bool,
}

impl KeysUrl {
    /// Parses the query. Invalid parameters are ignored.
    pub fn parse(get: impl Fn(&str) -> Option<String>) -> Self {
        let revision = |name: &str| get(name)?.parse().ok().filter(|revision| *revision > 0);
        let count = |name: &str| get(name).and_then(|count| count.parse().ok());
        let prefix = bytes_param(&get, "prefix").unwrap_or_default();
        let cursor = get("cursor").filter(|cursor| !cursor.is_empty());
        if get("backup").is_some() {
            return Self {
                prefix,
                cursor,
                key: bytes_param(&get, "key"),
                backup: Some(OpenBackupRequest {
                    unix_ms: revision("time"),
                    revision: revision("rev"),
                    timeline: get("timeline"),
                }),
                ..Self::default()
            };
        }

        Self {
            prefix,
            flat: get("view").as_deref() == Some("flat"),
            revision: revision("rev"),
            backup: None,
            cursor,
            after: count("after").unwrap_or_default(),
            skipped: count("skip").unwrap_or_default(),
            find: get("find").filter(|text| !text.is_empty()),
            in_values: get("in").as_deref() == Some("values"),
            bulk_actions: get("whole").is_some(),
            key: bytes_param(&get, "key"),
            history: get("tab").as_deref() == Some("history"),
            format: get("as").and_then(|name| ValueFormat::named(&name)),
            at: revision("at"),
            compared: revision("with"),
            edit: get("edit").is_some(),
        }
    }

    /// Returns the path with its query string.
    pub fn href(&self) -> String {
        let mut query = Vec::new();
        push_bytes_param("prefix", &self.prefix, &mut query);
        if self.flat {
            query.push("view=flat".to_owned());
        }

        if let Some(point) = &self.backup {
            query.push("backup=1".to_owned());
            query.extend(point.revision.map(|revision| format!("rev={revision}")));
            query.extend(point.unix_ms.map(|unix_ms| format!("time={unix_ms}")));
            query.extend(
                point
                    .timeline
                    .as_deref()
                    .map(|id| format!("timeline={}", escape(id))),
            );
        }
        query.extend(self.revision.map(|revision| format!("rev={revision}")));
        query.extend(
            self.cursor
                .as_deref()
                .map(|cursor| format!("cursor={}", escape(cursor))),
        );

        let all = [("after", self.after), ("skip", self.skipped)];
        let counts = all.iter().filter(|(_, count)| *count > 0);
        query.extend(counts.map(|(name, count)| format!("{name}={count}")));
        query.extend(
            self.find
                .as_deref()
                .map(|text| format!("find={}", escape(text))),
        );

        let flags = [
            ("in=values", self.in_values),
            ("whole=1", self.bulk_actions),
            ("tab=history", self.history),
            ("edit=1", self.edit),
        ];
        push_bytes_param("key", self.key.as_deref().unwrap_or_default(), &mut query);
        query.extend(self.format.map(|format| format!("as={}", format.name())));
        query.extend(self.at.map(|at| format!("at={at}")));
        query.extend(self.compared.map(|with| format!("with={with}")));

        let flags = flags.iter().filter(|(_, is_set)| *is_set);
        query.extend(flags.map(|(flag, _)| (*flag).to_owned()));
        if query.is_empty() {
            PATH.to_owned()
        } else {
            format!("{PATH}?{}", query.join("&"))
        }
    }

    /// Returns the first page under another prefix, with no key selected.
    pub fn under(&self, prefix: &[u8]) -> Self {
        Self {
            prefix: prefix.to_vec(),
            flat: self.flat,
            revision: self.revision,
            backup: self.backup.clone(),
            ..Self::default()
        }
    }

    /// Returns this listing with `key` selected.
    pub fn open(&self, key: &[u8]) -> Self {
        Self {
            key: Some(key.to_vec()),
            ..self.closed()
        }
    }

    /// Returns this listing with the side panel closed.
    pub fn closed(&self) -> Self {
        Self {
            key: None,
            history: false,
            format: None,
            at: None,
            compared: None,
            edit: false,
            bulk_actions: false,
            ..self.clone()
        }
    }

    /// Returns this listing without a search or side panel.
    pub fn listing(&self) -> Self {
        Self {
            find: None,
            in_values: false,
            ..self.closed()
        }
    }

    /// Returns a search under this prefix.
    pub fn search(&self, text: &str, in_values: bool) -> Self {
        Self {
            find: Some(text.to_owned()).filter(|text| !text.is_empty()),
            in_values,
            ..self.first_page().listing()
        }
    }

    /// Returns this listing with the editor open.
    pub fn editing(&self) -> Self {
        Self {
            compared: None,
            edit: true,
            ..self.clone()
        }
    }

    /// Returns this listing with the latest version of the selected key, the only version that can be modified.
    pub fn latest_version(&self) -> Self {
        Self {
            at: None,
            compared: None,
            ..self.latest()
        }
    }

    /// Returns the next page.
    pub fn next_page(&self, cursor: &str, lines: u64) -> Self {
        Self {
            cursor: Some(cursor.to_owned()),
            after: 0,
            skipped: self.position().map_or(0, |position| position + lines),
            ..self.clone()
        }
    }

    /// Returns the number of rows before this page, if known.
    pub fn position(&self) -> Option<u64> {
        (self.cursor.is_none() || self.skipped > 0).then_some(self.skipped)
    }

    /// Returns the page that starts at or after `key`, which may be relative to the prefix.
    pub fn jump_to_key(&self, key: &[u8]) -> Self {
        let mut key = if key.starts_with(&self.prefix) {
            key.to_vec()
        } else {
            [&self.prefix, key].concat()
        };
        let name = key.get(self.prefix.len()..).unwrap_or_default();

        // In folder view, start at the folder that contains the key.
        if let Some(end) = name.iter().position(|byte| *byte == DELIMITER)
            && !self.flat
        {
            key.truncate(self.prefix.len() + end + 1);
        }

        Self {
            cursor: Some(base64::encode_url(&key)).filter(|cursor| !cursor.is_empty()),
            ..self.first_page()
        }
    }

    /// Returns the page that starts at row `position`.
    pub fn jump_to_row(&self, position: u64, outline: &KeyOutline) -> Self {
        let step = outline.lines_per_cursor.max(1);
        let index = usize::try_from(position / step).unwrap_or(usize::MAX);
        match outline.cursors.get(index) {
            Some(cursor) if position > 0 => Self {
                cursor: Some(cursor.clone()),
                after: position % step,
                skipped: position,

                ..self.clone()
            },
            _ => self.first_page(),
        }
    }

    /// Returns the first page of this listing.
    pub fn first_page(&self) -> Self {
        Self {
            cursor: None,
            after: 0,
            skipped: 0,
            ..self.clone()
        }
    }

    /// Returns the first page of this listing at the latest revision.
    pub fn latest(&self) -> Self {
        Self {
            revision: None,
            backup: None,
            ..self.first_page()
        }
    }

    /// Returns `true` if the listing shows the store's latest revision.
    pub const fn is_live(&self) -> bool {
        self.revision.is_none() && self.backup.is_none()
    }

    /// Returns the revision at which the selected key is read.
    pub fn key_revision(&self) -> Option<i64> {
        self.at.or(self.revision)
    }
}

/// Returns the parent folders of a prefix, as names and full prefixes, outermost first.
pub fn ancestors(prefix: &[u8]) -> Vec<(String, Vec<u8>)> {
    let mut found = Vec::new();
    let mut start = 0;
    for (index, byte) in prefix.iter().enumerate() {
        let last = index + 1 == prefix.len();
        if *byte == DELIMITER || last {
            found.push((
                bytes::escaped(&prefix[start..=index]),
                prefix[..=index].to_vec(),
            ));
            start = index + 1;
        }
    }

    found
}

/// Percent-encodes a query parameter value.
pub fn escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for byte in text.bytes() {
        if byte.is_ascii_alphanumeric() || b"-_.~/:".contains(&byte) {
            escaped.push(char::from(byte));
        } else {
            let _ = write!(escaped, "%{byte:02X}");
        }
    }
    escaped
}

/// Reads what [`push_bytes_param`] has written.
pub(crate) fn bytes_param(get: impl Fn(&str) -> Option<String>, name: &str) -> Option<Vec<u8>> {
    let decoded = get(&format!("{name}64")).and_then(|encoded| base64::decode(&encoded));
    decoded
        .or_else(|| get(name).map(String::into_bytes))
        .filter(|bytes| !bytes.is_empty())
}

/// Appends a byte string to the query, as text if possible and otherwise as base64.
pub(crate) fn push_bytes_param(name: &str, value: &[u8], query: &mut Vec<String>) {
    if value.is_empty() {
        return;
    }
    query.push(match bytes::readable(value) {
        Some(text) => format!("{name}={}", escape(text)),
        None => format!("{name}64={}", base64::encode_url(value)),
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses a URL like a browser.
    fn reparse(href: &str) -> KeysUrl {
        let query = href.split_once('?').map_or("", |(_, query)| query);
        KeysUrl::parse(|name| {
            query.split('&').find_map(|pair| {
                let (key, value) = pair.split_once('=')?;
                (key == name).then(|| unescape(value))
            })
        })
    }

    fn unescape(text: &str) -> String {
        let mut bytes = Vec::new();
        let mut rest = text.bytes();
        while let Some(byte) = rest.next() {
            if byte == b'%' {
                let hex = [
                    rest.next().expect("two digits"),
                    rest.next().expect("two digits"),
                ];
                let hex = std::str::from_utf8(&hex).expect("ASCII");
                bytes.push(u8::from_str_radix(hex, 16).expect("hexadecimal"));
            } else {
                bytes.push(byte);
            }
        }

        String::from_utf8(bytes).expect("text was escaped")
    }

    #[test]
    fn url_round_trips() {
        let full = KeysUrl {
            prefix: b"app/a b&c=d/".to_vec(),
            flat: true,
            revision: Some(7),
            cursor: Some("YXBw".into()),
            after: 7,
            skipped: 100,
            find: Some("a&b = ü".into()),
            in_values: true,
            bulk_actions: true,
            backup: None,
            key: Some(b"app/\xff\x00".to_vec()),
            history: true,
            format: Some(ValueFormat::Hex),
            at: Some(5),
            compared: Some(4),
            edit: true,
        };
        for url in [
            KeysUrl::default(),
            full.clone(),
            full.closed(),
            full.latest(),
        ] {
            assert_eq!(reparse(&url.href()), url, "{}", url.href());
        }
    }

    #[test]
    fn keeps_text_readable() {
        let url = KeysUrl {
            prefix: b"app/config/".to_vec(),
            ..KeysUrl::default()
        };
        assert_eq!(url.href(), "/keys?prefix=app/config/");
    }

    #[test]
    fn next_page_stays_live() {
        let next = KeysUrl::default().next_page("abc", 100);
        assert_eq!((next.revision, next.skipped), (None, 100));
        assert_eq!(next.latest(), KeysUrl::default());
    }

    #[test]
    fn jumps_to_row_or_key() {
        let listing = KeysUrl {
            prefix: b"app/".to_vec(),
            ..KeysUrl::default()
        };
        let outline = KeyOutline {
            revision: 9,
            lines: 250,
            cursors: vec!["a".into(), "b".into(), "c".into()],
            lines_per_cursor: 100,
            ..KeyOutline::default()
        };
        let page = listing.jump_to_row(230, &outline);
        assert_eq!((page.cursor.as_deref(), page.after), (Some("c"), 30));
        assert_eq!((page.position(), page.revision), (Some(230), None));
        assert_eq!(page.next_page("d", 100).position(), Some(330));
        assert_eq!(page.jump_to_row(0, &outline).cursor, None);

        let cursor = |listing: &KeysUrl, key: &[u8]| {
            let page = listing.jump_to_key(key);
            assert_eq!(page.position(), None);
            assert_eq!(page.next_page("d", 100).position(), None);
            page.cursor.and_then(|cursor| base64::decode(&cursor))
        };
        for key in [&b"app/web/x"[..], b"web/x"] {
            assert_eq!(cursor(&listing, key).as_deref(), Some(&b"app/web/"[..]));
        }

        let flat = KeysUrl {
            flat: true,
            ..listing
        };
        assert_eq!(cursor(&flat, b"web/x").as_deref(), Some(&b"app/web/x"[..]));
    }

    #[test]
    fn ignores_invalid_parameters() {
        let parsed = KeysUrl::parse(|name| {
            Some(format!("??{name}")).filter(|_| name != "prefix" && name != "key")
        });
        assert_eq!(
            (parsed.revision, parsed.at, parsed.format, parsed.key),
            (None, None, None, None)
        );
    }

    #[test]
    fn lists_ancestor_folders() {
        let names = |prefix: &[u8]| -> Vec<String> {
            ancestors(prefix)
                .into_iter()
                .map(|(name, _)| name)
                .collect()
        };
        assert_eq!(names(b"app/config/w"), ["app/", "config/", "w"]);
        assert_eq!(names(b"/registry/"), ["/", "registry/"]);
        assert!(names(b"").is_empty());
    }
}
