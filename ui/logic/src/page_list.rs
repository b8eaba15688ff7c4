//! List of pages, which drives the menu, its tabs, window titles, keyboard shortcuts and the command palette.

use kvorum_admin_api::Overview;
use kvorum_admin_api::health::{CheckName, HealthCheck};

use crate::auth::Rights;
use crate::icons::IconName;
use Place::{Menu, Tab, Unlisted};

/// Where a page appears.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    /// Entry of the menu, with its label, its icon and the letter after `g` that opens it.
    Menu(&'static str, IconName, &'static str),
    /// Tab of the preceding menu entry.
    Tab,
    /// Reached through links and the command palette only.
    Unlisted,
}

/// Entry in the list of pages.
#[derive(Debug, PartialEq, Eq)]
pub struct PageInfo {
    pub path: &'static str,
    pub name: &'static str,
    pub place: Place,
    pub requires_root: bool,
}

const fn page(path: &'static str, name: &'static str, place: Place) -> PageInfo {
    PageInfo {
        path,
        name,
        place,
        requires_root: false,
    }
}

const fn root(path: &'static str, name: &'static str, place: Place) -> PageInfo {
    PageInfo {
        requires_root: true,
        ..page(path, name, place)
    }
}

/// All pages, in navigation order.
#[rustfmt::skip]
pub(crate) static PAGES: &[PageInfo] = &[
    page("/", "Overview", Menu("Overview", IconName::Gauge, "o")),
    page("/keys", "Keys", Menu("Keys", IconName::Key, "k")),
    page("/keys/changes", "Changes", Tab),
    page("/watches", "Watches", Menu("Watches", IconName::Eye, "w")),
    page("/leases", "Leases and locks", Menu("Leases and locks", IconName::Hourglass, "l")),
    root("/applications", "Applications", Menu("Applications", IconName::Grid, "a")),
    page("/members", "Members", Menu("Members", IconName::Members, "m")),
    root("/upgrade", "Upgrade", Tab),
    root("/recovery", "Recovery", Tab),
    page("/metrics", "Metrics", Menu("Metrics", IconName::Chart, "r")),
    page("/metrics/latency", "Commit latency", Tab),
    page("/clients", "Clients", Tab),
    page("/events", "Events", Menu("Events", IconName::Pulse, "e")),
    root("/logs", "Logs", Tab),
    page("/storage", "Storage", Menu("Storage", IconName::Disk, "s")),
    page("/storage/disks", "Disk metrics", Tab),
    root("/backups", "Backups", Menu("Backups", IconName::Archive, "b")),
    root("/users", "Users and roles", Menu("Access", IconName::Shield, "u")),
    root("/certificates", "Certificates", Tab),
    root("/settings", "Settings", Menu("Settings", IconName::Sliders, "t")),
    root("/notifications", "Notifications", Tab),
    page("/account", "Account", Unlisted),
];

/// Headings in the menu, each with the path of the entry that follows it.
pub const SECTIONS: [(&str, &str); 3] = [
    ("/keys", "Data"),
    ("/members", "Cluster"),
    ("/backups", "Administration"),
];

/// URL and label of each tab of the pages that have several, or whose name would repeat the heading.
const VIEWS: &[(&str, &str)] = &[
    ("/keys", "Browse"),
    ("/leases", "Leases"),
    ("/leases?view=locks", "Locks"),
    ("/members", "Status"),
    ("/metrics", "Requests and resources"),
    ("/events", "Timeline"),
    ("/events?kind=leader", "Leader changes"),
    ("/storage", "Usage"),
    ("/users", "Everyone"),
    ("/users?view=roles", "Roles"),
    ("/settings", "Cluster"),
    ("/settings?tab=members", "Per member"),
];

impl PageInfo {
    /// Returns the URL and label of each tab that leads to this page.
    pub fn tabs(&self) -> Vec<(&'static str, &'static str)> {
        let is_own = |(href, _): &(&str, &str)| href.split('?').next() == Some(self.path);
        let views: Vec<_> = VIEWS.iter().copied().filter(is_own).collect();
        if views.is_empty() {
            vec![(self.path, self.name)]
        } else {
            views
        }
    }

    /// Returns `true` if the page has anything to show to a user with these rights.
    pub fn is_open_to(&self, rights: Rights) -> bool {
        // These consist of other clients' key names.
        let needs_all_keys = matches!(self.path, "/watches" | "/clients");
        self.admits(rights) && (rights.can_read_all || !needs_all_keys)
    }

    /// Returns `false` if the user lacks the role for this page.
    pub fn admits(&self, rights: Rights) -> bool {
        match self.path {
            "/backups" if rights.is_observer => true,
            "/keys" | "/keys/changes" | "/leases" => !rights.is_only_observer,
            _ => rights.is_root || !self.requires_root,
        }
    }

    /// Returns `false` for a page about a situation that the cluster is not in. It then has no tab, and only links and the
    /// command palette lead to it.
    pub fn applies_to(&self, overview: &Overview) -> bool {
        let is_failing = |names: [CheckName; 2]| {
            let is_named = |check: &HealthCheck| {
                names.contains(&check.name) && check.known_severity().is_some()
            };
            overview.checks.iter().any(is_named)
        };

        match self.path {
            "/upgrade" => {
                overview.feature_level.next_level.is_some()
                    || is_failing([CheckName::RestartPending, CheckName::MixedVersions])
            }
            "/recovery" => is_failing([CheckName::Quorum, CheckName::ForcedRecovery]),
            _ => true,
        }
    }

    /// Returns `true` if the page's heading or one of its tabs already says `title`.
    pub fn is_titled(&self, title: &str) -> bool {
        self.name == title || self.tabs().iter().any(|(_, label)| *label == title)
    }
}

/// Returns the page with this path.
pub fn find(path: &str) -> Option<&'static PageInfo> {
    PAGES.iter().find(|page| page.path == path)
}

/// Returns the window title for a path. `cluster` is empty until the name is known.
///
/// Browser tabs truncate long titles, so the alert comes first, and then the name that tells the tabs of several sites apart.
pub fn window_title(path: &str, cluster: &str, alert: Option<&str>) -> String {
    let page = find(path).map_or("Page not found", |page| page.name);
    let mut parts = vec![alert.unwrap_or_default(), cluster, page, "kvorum"];
    parts.retain(|part| !part.is_empty());
    parts.join(" · ")
}

/// Returns the pages that share a menu entry with `path`, that entry first.
pub fn group(path: &str) -> &'static [PageInfo] {
    let mut groups = PAGES.chunk_by(|_, next| next.place == Tab);
    groups
        .find(|group| group.iter().any(|page| page.path == path))
        .unwrap_or_default()
}

/// Returns each menu entry's page, label, icon and shortcut letter.
pub fn menu() -> impl Iterator<Item = (&'static PageInfo, &'static str, IconName, &'static str)> {
    PAGES.iter().filter_map(|page| match page.place {
        Menu(label, icon, key) => Some((page, label, icon, key)),
        Tab | Unlisted => None,
    })
}

#[cfg(test)]
mod tests {
    use kvorum_admin_api::health::CheckSeverity;

    use super::*;

    #[test]
    fn window_title_names_alert_cluster_and_page() {
        assert_eq!(window_title("/watches", "", None), "Watches · kvorum");
        assert_eq!(
            window_title("/watches", "store-17", Some("Member down")),
            "Member down · store-17 · Watches · kvorum"
        );
    }

    #[test]
    fn upgrade_and_recovery_have_tabs_only_when_they_apply() {
        let tabs = |failing: Option<CheckName>| {
            let check = |name| HealthCheck::new(name, CheckSeverity::Advice, "", String::new());
            let overview = Overview {
                checks: failing.map(check).into_iter().collect(),
                ..Overview::default()
            };
            let pages = group("/members")
                .iter()
                .filter(|page| page.applies_to(&overview));
            pages.map(|page| page.name).collect::<Vec<_>>()
        };

        assert_eq!(tabs(None), ["Members"]);
        assert_eq!(
            tabs(Some(CheckName::RestartPending)),
            ["Members", "Upgrade"]
        );
        assert_eq!(tabs(Some(CheckName::Quorum)), ["Members", "Recovery"]);
    }

    #[test]
    fn observer_has_the_backups_and_no_page_of_keys() {
        let rights = Rights {
            is_observer: true,
            is_only_observer: true,
            ..Rights::default()
        };
        let open = menu().filter(|(page, ..)| page.is_open_to(rights));
        assert_eq!(
            open.map(|(_, label, ..)| label).collect::<Vec<_>>(),
            [
                "Overview", "Members", "Metrics", "Events", "Storage", "Backups"
            ]
        );
    }

    #[test]
    fn shortcut_keys_are_unique() {
        let mut keys: Vec<_> = menu().map(|(.., key)| key).collect();
        keys.sort_unstable();
        keys.dedup();
        assert_eq!(keys.len(), menu().count());
    }
}
