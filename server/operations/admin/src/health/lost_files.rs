//! Detects that files were deleted under a running member. It continues to work with the open files, but loses them when
//! it stops.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use kvorum_admin_api::health::CheckSeverity::{Critical, Warning};
use kvorum_admin_api::health::{CheckName, HealthCheck};

use super::tracker::link;

const TITLE: &str = "Files deleted";
/// Time for which a file must be missing. The member itself replaces its state file and its log now and then.
const MISSING_MIN: Duration = Duration::from_secs(2);

/// What earlier evaluations have found in the data directory.
#[derive(Debug, Default)]
pub(super) struct LostFiles {
    /// Entries that have existed. Not every member has all of them.
    seen: BTreeSet<&'static str>,
    missing_since: Option<Instant>,
}

impl LostFiles {
    /// Returns the entries that have disappeared, given those that are intact now.
    pub(super) fn update(
        &mut self,
        intact: &BTreeSet<&'static str>,
        now: Instant,
    ) -> Vec<&'static str> {
        self.seen.extend(intact);
        let missing: Vec<_> = self.seen.difference(intact).copied().collect();
        if missing.is_empty() {
            self.missing_since = None;
            return missing;
        }

        let since = *self.missing_since.get_or_insert(now);
        if now - since < MISSING_MIN {
            return Vec::new();
        }
        missing
    }
}

/// Describes the loss of the entries `missing`. It is critical if no other voter has the data.
pub(super) fn check(member: &str, missing: &[&str], is_only_voter: bool) -> HealthCheck {
    let observed = format!(
        "{member} is running, but its data directory has lost {}.",
        missing.join(" and ")
    );
    if !is_only_voter {
        let detail = format!(
            "{observed} Restart it while the other members are online, so that it copies their data. If it does not \
             start, replace it."
        );
        let check = HealthCheck::new(CheckName::DataLoss, Warning, TITLE, detail);
        return check.with_remedy(link("View members", "/members"));
    }

    let detail = format!(
        "{observed} Do not stop it yet, because no other voter has the data. Stop the applications that write, and \
         save a snapshot on the Backups page or with `kvorum snapshot save FILE`. If the member's sockets are gone too, \
         that command needs --endpoints and an administrator's certificate. Then stop the member, and restore that snapshot with `kvorum restore`; \
         --pki-dir or --recovery-key keeps the cluster CA."
    );
    let check = HealthCheck::new(CheckName::DataLoss, Critical, TITLE, detail);
    check.with_remedy(link("Download a snapshot", "/backups"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_only_entries_that_existed_and_stay_missing() {
        let start = Instant::now();
        let mut files = LostFiles::default();
        let mut update = |second, intact: &[&'static str]| {
            let intact = intact.iter().copied().collect();
            files.update(&intact, start + Duration::from_secs(second))
        };

        assert!(update(0, &["log", "state"]).is_empty());
        assert!(update(3, &["log"]).is_empty(), "it may be being replaced");
        assert!(update(6, &["log", "state"]).is_empty());
        assert!(update(9, &["log"]).is_empty());
        assert_eq!(update(12, &["log"]), ["state"]);
    }
}
