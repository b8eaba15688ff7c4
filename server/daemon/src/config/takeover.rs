//! Settings for the conversion of etcd's data directory.

use kvorum_settings::TAKEOVER_SKIP_CHECKS;

use super::parser::{ConfigParser, split};

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SkippedChecks {
    pub(crate) v2_keys: bool,
    pub(crate) certificates: bool,
}

pub(crate) fn read(parser: &mut ConfigParser) -> SkippedChecks {
    let parsed = parser.read(TAKEOVER_SKIP_CHECKS, |text| {
        let mut skipped = SkippedChecks::default();
        for name in split(text) {
            match name {
                "v2-keys" => skipped.v2_keys = true,
                "certificates" => skipped.certificates = true,
                _ => return Err("use v2-keys, certificates, or both with a comma".into()),
            }
        }
        Ok(skipped)
    });
    parsed.unwrap_or_default()
}
