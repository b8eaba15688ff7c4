//! URL of the Undelete page: a point in the past and a folder.

use kvorum_admin_api::base64;

use crate::keys_url::escape;
use crate::query::Query;

/// Point in the history or the backups.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Point {
    #[default]
    Latest,
    Revision(i64),
    /// Unix milliseconds.
    Time(i64),
}

/// State of the Undelete page.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UndeleteUrl {
    /// `None` for the newest timeline that has the point.
    pub timeline: Option<String>,
    pub point: Point,
    pub prefix: Vec<u8>,
    /// Empty on the first page.
    pub cursor: String,
}

impl UndeleteUrl {
    /// Returns `None` if the URL is that of the start page.
    pub fn parse(query: &Query) -> Option<Self> {
        query.get("browse")?;
        let number = |name| query.get(name)?.parse().ok();
        let point = number("rev")
            .map(Point::Revision)
            .or(number("time").map(Point::Time));
        let prefix = query.get("prefix64").and_then(|text| base64::decode(&text));

        Some(Self {
            timeline: query.get("timeline"),
            point: point.unwrap_or_default(),
            prefix: prefix.unwrap_or_default(),
            cursor: query.get("cursor").unwrap_or_default(),
        })
    }

    /// Returns the path with its query string.
    pub fn href(&self) -> String {
        let mut href = "/keys/undelete?browse=1".to_owned();
        match self.point {
            Point::Latest => {}
            Point::Revision(revision) => href += &format!("&rev={revision}"),
            Point::Time(unix_ms) => href += &format!("&time={unix_ms}"),
        }

        if let Some(timeline) = &self.timeline {
            href += &format!("&timeline={}", escape(timeline));
        }
        if !self.prefix.is_empty() {
            href += &format!("&prefix64={}", base64::encode_url(&self.prefix));
        }
        if !self.cursor.is_empty() {
            href += &format!("&cursor={}", escape(&self.cursor));
        }
        href
    }

    /// Returns the URL of the first page of a folder in the same timeline.
    pub fn folder(&self, point: Point, prefix: &[u8]) -> String {
        let url = Self {
            timeline: self.timeline.clone(),
            point,
            prefix: prefix.to_vec(),
            cursor: String::new(),
        };
        url.href()
    }
}
