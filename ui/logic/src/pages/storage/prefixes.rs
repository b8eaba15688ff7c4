//! URL of the storage usage under a prefix, and when it is measured again.

use kvorum_admin_api::base64;

use crate::charts::chart_span::replace_parameters;
use crate::text::bytes;

/// Shortest time between two measurements.
const REST_MIN_MS: u64 = 3000;
/// A measurement reads every record, so the next one waits this many times as long as it took.
const REST_FACTOR: u64 = 10;

/// The live facts beside which the usage is shown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StoreSize {
    pub bytes: u64,
    pub alarms: usize,
}

/// Circumstances of the displayed usage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Measurement {
    /// The store when the request was sent.
    pub store: StoreSize,
    pub started_ms: u64,
    pub ended_ms: u64,
}

impl Measurement {
    /// Returns `true` if the usage must be measured again. After a change of the alarms, it does not wait.
    pub fn is_due(&self, store: StoreSize, now_ms: u64) -> bool {
        let rest_ms = REST_FACTOR * self.ended_ms.abs_diff(self.started_ms);
        let has_rested = now_ms.abs_diff(self.ended_ms) >= rest_ms.max(REST_MIN_MS);
        store.alarms != self.store.alarms || store.bytes != self.store.bytes && has_rested
    }
}

/// Returns this page's URL for another prefix.
pub fn with_prefix(path: &str, search: &str, prefix: &[u8]) -> String {
    let encoded = base64::encode_url(prefix);
    let changes = match bytes::readable(prefix) {
        Some("") => [("prefix", None), ("prefix64", None)],
        Some(text) => [("prefix", Some(text)), ("prefix64", None)],
        None => [("prefix", None), ("prefix64", Some(&*encoded))],
    };
    replace_parameters(path, search, &changes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn measures_again_after_a_rest_or_an_alarm() {
        let size = |bytes, alarms| StoreSize { bytes, alarms };
        let measured = Measurement {
            store: size(100, 0),
            started_ms: 0,
            ended_ms: 1000,
        };

        assert!(!measured.is_due(size(100, 0), 60_000));
        assert!(!measured.is_due(size(200, 0), 10_000));
        assert!(measured.is_due(size(200, 0), 11_000));
        assert!(measured.is_due(size(200, 1), 1001));
    }

    #[test]
    fn prefix_link_preserves_span() {
        let search = "span=1h&prefix=app/";
        for (prefix, url) in [
            (&b""[..], "/storage?span=1h"),
            (b"app/config/", "/storage?span=1h&prefix=app/config/"),
            (b"\xff", "/storage?span=1h&prefix64=_w"),
        ] {
            assert_eq!(with_prefix("/storage", search, prefix), url);
        }
    }
}
