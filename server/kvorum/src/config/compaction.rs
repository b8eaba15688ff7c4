//! Auto-compaction settings, in etcd's syntax.

use kvorum_member::CompactionPolicy;
use kvorum_member::settings::values;

use super::options;
use super::parser::ConfigParser;

pub(super) fn read(parser: &mut ConfigParser) -> Option<CompactionPolicy> {
    let is_periodic = parser.read(options::AUTO_COMPACTION_MODE, |text| match text {
        "periodic" => Ok(true),
        "revision" => Ok(false),
        _ => Err("use periodic or revision".into()),
    })?;
    parser.read(options::AUTO_COMPACTION_RETENTION, |text| {
        values::compaction_policy(text, is_periodic)
    })
}
