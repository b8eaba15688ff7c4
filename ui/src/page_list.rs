//! List of pages, which drives the navigation, window titles, keyboard shortcuts and the command palette.

use crate::components::IconName;

/// Navigation entry for a page.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct PageInfo {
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
    path: &'static str,
    name: &'static str,
    icon: IconName,
    key: &'static str,
) -> PageInfo {
    PageInfo {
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
pub(crate) const PAGES: [PageInfo; 12] = [
    page("/", "Overview", IconName::Gauge, "o"),
    page("/keys", "Keys", IconName::Key, "k"),
    page("/watches", "Watches", IconName::Eye, "w"),
    page("/leases", "Leases and locks", IconName::Hourglass, "e"),
    page("/members", "Members", IconName::Members, "m"),
    page("/latency", "Latency", IconName::Pulse, "l"),
    page("/disk", "Disk", IconName::Disk, "d"),
    requires_root(page("/maintenance", "Maintenance", IconName::Wrench, "n")),
    requires_root(page("/users", "Users", IconName::Person, "u")),
    page("/security", "Security", IconName::Shield, "s"),
    requires_root(page("/settings", "Settings", IconName::Sliders, "t")),
    PageInfo {
        is_member_local: true,
        ..page("/about", "About", IconName::About, "a")
    },
];

/// Label and URL of each command palette action.
pub(crate) const ACTIONS: [(&str, &str); 7] = [
    ("Create key", "/keys?edit=1"),
    ("Open live tail", "/watches?tail="),
    ("Release lock", "/leases?view=locks"),
    ("Add member", "/members?add=1"),
    ("Download snapshot", "/maintenance"),
    ("View logs", "/settings?tab=log"),
    ("Change password", "/security"),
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
