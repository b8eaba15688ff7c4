//! List of pages, which drives the navigation, window titles, keyboard shortcuts and the pages in the command palette.

use Section::{Access, Cluster, Data, Footer, Monitoring, Top, Unlisted};

use crate::components::IconName;

/// Where a page appears in the navigation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Section {
    Top,
    Data,
    Monitoring,
    Cluster,
    Access,
    Footer,
    /// Reached through links and the command palette only.
    Unlisted,
}

/// Sections of the navigation, with their headings.
pub(crate) const SECTIONS: [(Section, &str); 5] = [
    (Top, ""),
    (Data, "Data"),
    (Monitoring, "Monitoring"),
    (Cluster, "Cluster"),
    (Access, "Access"),
];

/// Navigation entry for a page.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct PageInfo {
    pub(crate) section: Section,
    pub(crate) path: &'static str,
    pub(crate) name: &'static str,
    pub(crate) icon: IconName,
    /// Letter after `g` that opens the page.
    pub(crate) key: &'static str,
    /// Whether the page requires the root role.
    pub(crate) requires_root: bool,
    /// Whether the page describes only the member that serves it, rather than the cluster.
    pub(crate) is_member_local: bool,
}

const fn page(
    section: Section,
    path: &'static str,
    name: &'static str,
    icon: IconName,
    key: &'static str,
) -> PageInfo {
    PageInfo {
        section,
        path,
        name,
        icon,
        key,
        requires_root: false,
        is_member_local: false,
    }
}

const fn requires_root(page: PageInfo) -> PageInfo {
    PageInfo {
        requires_root: true,
        ..page
    }
}

/// All pages, in navigation order.
pub(crate) const PAGES: [PageInfo; 21] = [
    page(Top, "/", "Overview", IconName::Gauge, "o"),
    page(Data, "/keys", "Keys", IconName::Key, "k"),
    page(Data, "/watches", "Watches", IconName::Eye, "w"),
    page(
        Data,
        "/leases",
        "Leases and locks",
        IconName::Hourglass,
        "e",
    ),
    page(Monitoring, "/metrics", "Metrics", IconName::Chart, "r"),
    page(Monitoring, "/clients", "Clients", IconName::Clients, "c"),
    page(Monitoring, "/latency", "Latency", IconName::Pulse, "l"),
    page(Monitoring, "/disk", "Disk", IconName::Disk, "d"),
    requires_root(page(Monitoring, "/logs", "Logs", IconName::Lines, "j")),
    requires_root(page(
        Monitoring,
        "/notifications",
        "Notifications",
        IconName::Bell,
        "f",
    )),
    page(Cluster, "/members", "Members", IconName::Members, "m"),
    requires_root(page(Cluster, "/backups", "Backups", IconName::Archive, "b")),
    requires_root(page(
        Cluster,
        "/maintenance",
        "Maintenance",
        IconName::Wrench,
        "n",
    )),
    requires_root(page(
        Cluster,
        "/settings",
        "Settings",
        IconName::Sliders,
        "t",
    )),
    requires_root(page(Access, "/users", "Users", IconName::Person, "u")),
    page(Access, "/security", "Security", IconName::Shield, "s"),
    requires_root(page(
        Access,
        "/audit",
        "Audit log",
        IconName::Clipboard,
        "i",
    )),
    requires_root(page(
        Unlisted,
        "/connect",
        "Connect an application",
        IconName::Plug,
        "p",
    )),
    requires_root(page(
        Unlisted,
        "/recovery",
        "Recovery",
        IconName::Lifebuoy,
        "v",
    )),
    requires_root(page(Unlisted, "/upgrade", "Upgrade", IconName::Wrench, "y")),
    PageInfo {
        is_member_local: true,
        ..page(Footer, "/about", "About", IconName::About, "a")
    },
];

pub(crate) fn find(path: &str) -> Option<&'static PageInfo> {
    PAGES.iter().find(|page| page.path == path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shortcut_keys_are_unique() {
        let mut keys: Vec<_> = PAGES.iter().map(|page| page.key).collect();
        keys.sort_unstable();
        keys.dedup();
        assert_eq!(keys.len(), PAGES.len());
    }
}
