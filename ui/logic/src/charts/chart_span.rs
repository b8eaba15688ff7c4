//! Time range selection for charts. It is stored in the URL and preserved by links between pages with charts.

use kvorum_admin_api::format;

use crate::keys_url;

/// Query parameter that holds the name of a preset.
pub const PRESET: &str = "span";
/// Query parameters that hold an absolute range, in Unix seconds. It takes precedence over the preset.
pub const FROM: &str = "from";
/// End of the range that starts at [`FROM`].
pub const TO: &str = "to";
/// Pages that show recorded history.
const PAGES: [&str; 9] = [
    "/watches",
    "/events?kind=leader",
    "/events",
    "/logs",
    "/clients",
    "/",
    "/metrics",
    "/metrics/latency",
    "/storage/disks",
];

/// Shortest and longest span, in seconds.
pub(crate) const SPAN_MIN_S: u64 = 10;
pub(crate) const SPAN_MAX_S: u64 = 14 * 86_400;

/// Name in the URL, label and seconds of each range that ends now.
pub const PRESETS: [(&str, &str, u64); 5] = [
    ("10m", "10 min", 600),
    ("1h", "1 h", 3600),
    ("6h", "6 h", 6 * 3600),
    ("24h", "24 h", 86_400),
    ("14d", "14 days", SPAN_MAX_S),
];

/// Requested time range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChartSpan {
    pub seconds: u64,
    /// End of an absolute range, in Unix seconds; `None` if the range follows the current time.
    pub end_unix_s: Option<u64>,
}

impl Default for ChartSpan {
    fn default() -> Self {
        Self {
            seconds: 3600,
            end_unix_s: None,
        }
    }
}

impl ChartSpan {
    /// Returns `true` if a time lies in this span. One that follows the current time has no end, because an event can be newer
    /// than the charts, which end at `now_ms`.
    pub fn contains(self, unix_ms: u64, now_ms: u64) -> bool {
        let end_ms = self.end_unix_s.map(|unix_s| unix_s * 1000);
        let start_ms = end_ms.unwrap_or(now_ms).saturating_sub(self.seconds * 1000);
        (start_ms..=end_ms.unwrap_or(u64::MAX)).contains(&unix_ms)
    }

    /// Returns an absolute range. One that is too short or too long keeps its end.
    pub fn between(from_unix_s: u64, to_unix_s: u64) -> Self {
        Self {
            seconds: to_unix_s
                .saturating_sub(from_unix_s)
                .clamp(SPAN_MIN_S, SPAN_MAX_S),
            end_unix_s: Some(to_unix_s),
        }
    }

    /// Reads the range from a query string, falling back to the default for missing or invalid values.
    pub fn parse(search: &str) -> Self {
        let get =
            |wanted| parameters(search).find_map(|(name, value)| (name == wanted).then_some(value));
        let time = |name| get(name)?.parse::<u32>().ok().map(u64::from);
        if let (Some(from), Some(to)) = (time(FROM), time(TO))
            && from < to
        {
            return Self::between(from, to);
        }

        let preset = PRESETS
            .into_iter()
            .find(|(name, ..)| Some(*name) == get(PRESET));
        preset.map_or_else(Self::default, |(.., seconds)| Self {
            seconds,
            end_unix_s: None,
        })
    }

    /// Returns the first and the last second of an absolute range, for the API. Both are `None` if it follows the current time.
    pub fn bounds(self) -> (Option<u32>, Option<u32>) {
        let clamp = |unix_s| u32::try_from(unix_s).unwrap_or(u32::MAX);
        self.end_unix_s
            .map(|to| (clamp(to.saturating_sub(self.seconds)), clamp(to)))
            .unzip()
    }
}

/// Names the length of a range, as the range picker does if it is a preset.
pub fn label(span_ms: u64) -> String {
    let mut presets = PRESETS.into_iter();
    match presets.find(|(.., seconds)| seconds * 1000 == span_ms) {
        Some((_, label, _)) => label.to_owned(),
        None => format::duration(span_ms),
    }
}

/// Returns the URL of `page`, carrying over the range from the query string `search` if that page has charts.
pub fn keep_span(page: &str, search: &str) -> String {
    let range: Vec<_> = parameters(search)
        .filter(|(name, _)| PAGES.contains(&page) && [PRESET, FROM, TO].contains(name))
        .map(|(name, value)| (name, Some(value)))
        .collect();
    let (path, query) = page.split_once('?').unwrap_or((page, ""));
    replace_parameters(path, query, &range)
}

/// Builds a URL from `path` and the query string `search` with `changes` applied. A `None` value removes the parameter.
pub fn replace_parameters(path: &str, search: &str, changes: &[(&str, Option<&str>)]) -> String {
    let is_kept = |name: &str| changes.iter().all(|(changed, _)| *changed != name);
    let kept = parameters(search)
        .filter(|(name, _)| is_kept(name))
        .map(|(name, value)| format!("{name}={value}"));
    let new = changes
        .iter()
        .filter_map(|(name, value)| Some(format!("{name}={}", keys_url::escape((*value)?))));
    let query: Vec<String> = kept.chain(new).collect();
    if query.is_empty() {
        path.to_owned()
    } else {
        format!("{path}?{}", query.join("&"))
    }
}

/// Splits a query string into names and values, without decoding them.
fn parameters(search: &str) -> impl Iterator<Item = (&str, &str)> {
    let pairs = search.trim_start_matches('?').split('&');
    pairs
        .filter(|pair| !pair.is_empty())
        .map(|pair| pair.split_once('=').unwrap_or((pair, "")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_span_only_for_chart_pages() {
        let search = "prefix=app/&span=1h";
        assert_eq!(
            keep_span("/storage/disks", search),
            "/storage/disks?span=1h"
        );
        assert_eq!(keep_span("/keys", search), "/keys");
        assert_eq!(keep_span("/storage/disks", "prefix=span"), "/storage/disks");
    }

    #[test]
    fn replaces_only_given_parameters() {
        let search = "prefix=a%26b&span=1h";
        let replaced = |value| replace_parameters("/storage/disks", search, &[("span", value)]);
        assert_eq!(
            replaced(Some("24 h")),
            "/storage/disks?prefix=a%26b&span=24%20h"
        );
        assert_eq!(replaced(None), "/storage/disks?prefix=a%26b");
        assert_eq!(replace_parameters("/", "span=1h", &[("span", None)]), "/");
    }

    #[test]
    fn absolute_range_takes_precedence_if_valid() {
        let parse = |search| {
            let span = ChartSpan::parse(search);
            (span.seconds, span.end_unix_s)
        };
        assert_eq!(parse("span=1h&from=100&to=160"), (60, Some(160)));
        assert_eq!(parse("from=100&to=101"), (SPAN_MIN_S, Some(101)));
        assert_eq!(parse("span=1h&from=160&to=100"), (3600, None));
        assert_eq!(parse("span=5&from=1&to=99999999999999999"), (3600, None));
        assert_eq!(
            keep_span("/metrics", "from=1&x=y&to=2"),
            "/metrics?from=1&to=2"
        );
    }
}
