//! Which alerts a page repeats, so that it never knows less than the Overview.

use kvorum_admin_api::health::{CheckName, HealthCheck, needing_attention};

/// Returns the most urgent alert that changes the meaning of the page at `path`.
pub fn most_urgent<'a>(checks: &'a [HealthCheck], path: &str) -> Option<&'a HealthCheck> {
    needing_attention(checks).find(|check| check.severity.is_alert() && concerns(check.name, path))
}

fn concerns(name: CheckName, path: &str) -> bool {
    match name {
        // Whatever a member without a leader shows may be outdated. The Recovery page is about that.
        CheckName::Quorum | CheckName::NoLeader => path != "/recovery",
        CheckName::WritesFailing => true,
        // A write that does not complete is in no latency, so these pages can look better than usual.
        CheckName::MemberDown | CheckName::MemberLag => matches!(
            path,
            "/members" | "/metrics" | "/metrics/latency" | "/storage/disks"
        ),
        CheckName::SlowDisk => matches!(path, "/metrics/latency" | "/storage/disks"),
        CheckName::Alarm
        | CheckName::ApplicationLimit
        | CheckName::Quota
        | CheckName::DiskSpace
        | CheckName::MemoryLimit => path == "/storage",
        CheckName::DataLoss => matches!(path, "/members" | "/backups"),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use kvorum_admin_api::health::CheckSeverity::{self, Advice, Critical, Warning};

    use super::*;
    use crate::page_list::PAGES;

    fn pages(name: CheckName, severity: CheckSeverity) -> Vec<&'static str> {
        let checks = [HealthCheck::new(name, severity, "", String::new())];
        let paths = PAGES.iter().map(|page| page.path);
        paths
            .filter(|path| most_urgent(&checks, path).is_some())
            .collect()
    }

    #[test]
    fn alerts_appear_where_they_change_the_meaning_of_a_page() {
        assert_eq!(pages(CheckName::Quorum, Critical).len(), PAGES.len() - 1);
        assert!(pages(CheckName::MemberDown, Warning).contains(&"/storage/disks"));
        assert_eq!(pages(CheckName::Quota, Warning), ["/storage"]);
        assert!(pages(CheckName::MemberDown, Advice).is_empty());
    }
}
