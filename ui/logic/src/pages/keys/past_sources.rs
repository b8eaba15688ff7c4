//! Sources of earlier keys: the history and the backups.

use kvorum_admin_api::PrefixDeletion;
use kvorum_admin_api::backups::RestorableRange;

use crate::changes_url::ChangesUrl;

/// The revisions from which keys can be restored.
#[derive(Clone, Debug)]
pub struct PastSources {
    pub compact_revision: i64,
    /// `None` if the user may not read the backups, or their contents are unknown.
    pub backups: Option<Vec<RestorableRange>>,
}

impl PastSources {
    /// Returns the name of the source that has a revision, or the reason why none has.
    pub fn find(&self, revision: i64) -> Result<&'static str, &'static str> {
        let has_revision =
            |range: &RestorableRange| (range.from_revision..=range.to_revision).contains(&revision);
        match &self.backups {
            _ if revision >= self.compact_revision => Ok("from the history"),
            Some(ranges) if ranges.iter().any(has_revision) => Ok("from the backups"),
            Some(_) => Err("Compacted, and not in any backup"),
            None => Err("Compacted; an administrator may find the keys in a backup"),
        }
    }

    /// Returns the label and URL of the link that undoes a deletion, if that is possible.
    pub fn link(&self, deletion: &PrefixDeletion) -> Option<(String, String)> {
        self.find(deletion.revision).ok()?;
        let url = ChangesUrl {
            roll_back_to: Some(deletion.revision),
            ..ChangesUrl::under(&deletion.prefix.bytes())
        };
        Some(("Roll back".to_owned(), url.href()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offers_only_revisions_that_a_source_has() {
        let range = RestorableRange {
            timeline: String::new(),
            from_revision: 10,
            from_unix_ms: 0,
            to_revision: 60,
            to_unix_ms: 0,
        };
        let sources = PastSources {
            compact_revision: 50,
            backups: Some(vec![range]),
        };

        assert_eq!(sources.find(50), Ok("from the history"));
        assert_eq!(sources.find(49), Ok("from the backups"));
        assert!(sources.find(9).is_err());
    }
}
