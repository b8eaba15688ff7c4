//! Auto-compaction settings, in etcd's syntax.

use kvorum_member::CompactionPolicy;
use kvorum_member::settings::values;
use kvorum_settings as catalog;

use super::parser::ConfigParser;

pub(crate) fn read(parser: &mut ConfigParser) -> Option<CompactionPolicy> {
    let is_periodic = parser.choice(catalog::AUTO_COMPACTION_MODE)? == "periodic";
    parser.read(catalog::AUTO_COMPACTION_RETENTION, |text| {
        values::compaction_policy(text, is_periodic)
    })
}
