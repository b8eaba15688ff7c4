//! Tracing settings.

use super::options;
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
pub(super) fn read(parser: &mut ConfigParser) -> Option<Option<TraceConfig>> {
    let per_million = parser.count(options::TRACING_SAMPLES_PER_MILLION, 0, 1_000_000)?;
    if !parser.is_set(options::TRACING_ENDPOINT) {
        return Some(None);
    }

    let url = parser.read(options::TRACING_ENDPOINT, |text| {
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
