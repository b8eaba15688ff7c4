//! Settings of traces.

use super::options;
use super::parser::ConfigParser;
use super::url;

/// Destination and number of traces.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TraceConfig {
    /// URL of the collector.
    pub(crate) url: String,
    /// Traced requests of a million, if the client does not decide it.
    pub(crate) per_million: u32,
}

/// Parses the settings. The inner value is `None` if no traces are sent.
pub(super) fn read(reader: &mut ConfigParser) -> Option<Option<TraceConfig>> {
    let per_million = reader.count(options::TRACES_PER_MILLION, 0, 1_000_000)?;
    if !reader.is_set(options::TRACES_TO) {
        return Some(None);
    }

    let url = reader.read(options::TRACES_TO, |text| if text.starts_with("https://") {
Err("must be an http:// URL: run a collector on this machine, which can forward the traces".to_owned())
} else {
url::advertise(text)
})?;
    Some(Some(TraceConfig {
        url,
        per_million: u32::try_from(per_million).ok()?,
    }))
}
