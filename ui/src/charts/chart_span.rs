//! Time range selection for charts. It is stored in the URL and preserved by links between pages with charts.

use crate::keys_url;

/// Query parameter that holds the span.
pub(crate) const PARAMETER: &str = "span";
/// Pages that show recorded history.
const PAGES: [&str; 3] = ["/", "/latency", "/disk"];

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum ChartSpan {
    #[default]
    TenMinutes,
    Hour,
    SixHours,
    Day,
    TwoWeeks,
}

impl ChartSpan {
    pub(crate) const ALL: [Self; 5] = [
        Self::TenMinutes,
        Self::Hour,
        Self::SixHours,
        Self::Day,
        Self::TwoWeeks,
    ];

    /// Returns the query parameter value.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::TenMinutes => "10m",
            Self::Hour => "1h",
            Self::SixHours => "6h",
            Self::Day => "24h",
            Self::TwoWeeks => "14d",
        }
    }

    /// Parses the query parameter, falling back to the default for missing or unknown values.
    pub(crate) fn named(name: Option<&str>) -> Self {
        let named = Self::ALL.into_iter().find(|span| Some(span.name()) == name);
        named.unwrap_or_default()
    }

    pub(crate) const fn label(self) -> &'static str {
        match self {
            Self::TenMinutes => "10 min",
            Self::Hour => "1 h",
            Self::SixHours => "6 h",
            Self::Day => "24 h",
            Self::TwoWeeks => "14 days",
        }
    }

    pub(crate) const fn seconds(self) -> u32 {
        match self {
            Self::TenMinutes => 600,
            Self::Hour => 3600,
            Self::SixHours => 6 * 3600,
            Self::Day => 86_400,
            Self::TwoWeeks => 14 * 86_400,
        }
    }

    /// Returns the polling interval for new points.
    pub(crate) const fn refresh_ms(self) -> u32 {
        match self {
            Self::TenMinutes => 10_000,
            Self::Hour => 30_000,
            Self::SixHours | Self::Day | Self::TwoWeeks => 60_000,
        }
    }

    /// Returns the interval between time axis labels. A narrow chart fits five or six labels.
    pub(crate) const fn tick_s(self) -> u32 {
        match self {
            Self::TenMinutes => 120,
            Self::Hour => 900,
            Self::SixHours => 3600,
            Self::Day => 6 * 3600,
            Self::TwoWeeks => 4 * 86_400,
        }
    }
}

/// Returns the URL of `page`, carrying over the span from the query string `search` if that page has charts.
pub(crate) fn keep_span(page: &str, search: &str) -> String {
    let span = parameters(search).find(|(name, _)| *name == PARAMETER);
    match span {
        Some((_, value)) if PAGES.contains(&page) => format!("{page}?{PARAMETER}={value}"),
        _ => page.to_owned(),
    }
}

/// Builds a URL from `path` and the query string `search` with `changes` applied. A `None` value removes the parameter.
pub(crate) fn replace_parameters(
    path: &str,
    search: &str,
    changes: &[(&str, Option<&str>)],
) -> String {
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
        assert_eq!(keep_span("/disk", search), "/disk?span=1h");
        assert_eq!(keep_span("/keys", search), "/keys");
        assert_eq!(keep_span("/disk", "prefix=span"), "/disk");
    }

    #[test]
    fn replaces_only_given_parameters() {
        let search = "prefix=a%26b&span=1h";
        let replaced = |value| replace_parameters("/disk", search, &[("span", value)]);
        assert_eq!(replaced(Some("24 h")), "/disk?prefix=a%26b&span=24%20h");
        assert_eq!(replaced(None), "/disk?prefix=a%26b");
        assert_eq!(replace_parameters("/", "span=1h", &[("span", None)]), "/");
    }

    #[test]
    fn parses_span_names() {
        for span in ChartSpan::ALL {
            assert_eq!(ChartSpan::named(Some(span.name())), span);
        }
        assert_eq!(ChartSpan::named(Some("5")), ChartSpan::TenMinutes);
    }
}
