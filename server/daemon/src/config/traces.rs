//! Tracing settings.

use kvorum_settings as catalog;

use super::parser::ConfigParser;
use super::url;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TraceConfig {
    /// URL of the collector.
    pub(crate) url: String,
    /// Requests to sample per million, unless the client has made a sampling decision.
    pub(crate) per_million: u32,
}

/// Parses the settings. The inner value is `None` if no traces are sent.
pub(crate) fn read(parser: &mut ConfigParser) -> Option<Option<TraceConfig>> {
    let per_million = parser.count(catalog::TRACING_SAMPLES_PER_MILLION)?;
    if !parser.is_set(catalog::TRACING_ENDPOINT) {
        return Some(None);
    }

    let url = parser.read(catalog::TRACING_ENDPOINT, |text| {
        if text.starts_with("https://") {
            return Err(
                "must be an http:// URL; run a local collector to forward traces over TLS".into(),
            );
        }
        url::advertise(text)
    })?;
    Some(Some(TraceConfig {
        url,
        per_million: u32::try_from(per_million).ok()?,
    }))
}
