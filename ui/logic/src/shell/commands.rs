//! What the command palette can find: pages and actions, by name or by synonym.

use crate::auth::Rights;
use crate::keys_url::KeysUrl;
use crate::page_list::{self, PAGES};

const MATCHES_MAX: usize = 9;

/// Synonyms of each page, by path.
const PAGE_KEYWORDS: &[(&str, &str)] = &[
    ("/", "home dashboard health status attention warning alert"),
    (
        "/keys",
        "browse data value edit delete secret kubernetes history",
    ),
    ("/watches", "watcher stream lag"),
    ("/leases", "ttl keepalive expire election mutex"),
    (
        "/metrics",
        "chart graph cpu memory network errors requests monitoring",
    ),
    ("/clients", "top load traffic hot prefix noisy"),
    ("/metrics/latency", "slow p99 fsync performance"),
    ("/storage/disks", "fsync free throughput"),
    ("/logs", "debug errors messages"),
    ("/notifications", "alert webhook slack ntfy email smtp"),
    (
        "/members",
        "node server leader learner promote remove replace quorum",
    ),
    ("/backups", "restore snapshot s3 download"),
    (
        "/storage",
        "space size usage full largest alarm nospace defragment quota maintenance",
    ),
    ("/settings", "configuration options flags"),
    (
        "/users",
        "account permission rbac acl everyone administrator observer",
    ),
    ("/certificates", "certificate tls ssl pki"),
    (
        "/events",
        "audit log history leader changes alert sign-in login",
    ),
    (
        "/applications",
        "access connect client certificate credentials snippet etcdctl go python java kubernetes",
    ),
    ("/recovery", "recover restore quorum lost disaster outage"),
    (
        "/upgrade",
        "update rolling restart finalize rollback downgrade",
    ),
    (
        "/keys/changes",
        "rollback revert restore recover undo undelete deleted prefix backup live tail follow diff",
    ),
];

/// Label, URL and synonyms of an action.
type Action = (&'static str, &'static str, &'static str);

/// Actions that need no root role.
const ACTIONS: &[Action] = &[
    ("Create key", "/keys?edit=1", "new add put"),
    (
        "Import or export keys",
        "/keys?whole=1",
        "upload download file yaml json bulk",
    ),
    (
        "Leader changes",
        "/events?kind=leader",
        "election failover timeline",
    ),
    (
        "Release lock",
        "/leases?view=locks",
        "unlock election mutex",
    ),
    ("Change password", "/account?password=1", "my account"),
];

/// Actions that require the root role.
const ROOT_ACTIONS: &[Action] = &[
    (
        "New application",
        "/applications?add=1",
        "add create connect issue client certificate",
    ),
    ("Add member", "/members?add=1", "new join node server scale"),
    (
        "Set up backups",
        "/backups?setup=1",
        "configure s3 bucket directory target",
    ),
    ("Download snapshot", "/backups", "backup save"),
    ("Download support bundle", "/logs", "doctor diagnostics"),
    (
        "Add notification channel",
        "/notifications?add=1",
        "new alert webhook slack ntfy email smtp",
    ),
    (
        "Change storage quota",
        "/settings?edit=quota-backend-bytes",
        "increase raise limit size",
    ),
    (
        "Rename cluster",
        "/settings?edit=cluster-name",
        "change name",
    ),
    (
        "Change log level",
        "/settings?edit=log-level",
        "debug verbose",
    ),
    (
        "Compact history",
        "/storage?compact=1",
        "compaction free space quota revisions",
    ),
    ("Clear alarm", "/storage", "disarm nospace"),
    ("Add user", "/users?add=1", "new create account"),
    (
        "Add role",
        "/users?view=roles&add-role=1",
        "new create grant permission rbac",
    ),
    (
        "Check access",
        "/users?view=roles",
        "permission denied role",
    ),
    (
        "Enable or disable authentication",
        "/users?view=roles",
        "rbac",
    ),
    (
        "New administrator certificate",
        "/certificates?add=1",
        "add issue enroll token",
    ),
    ("Revoke certificate", "/certificates", "tls expire"),
    (
        "Rotate root CA",
        "/certificates",
        "certificate authority tls acme",
    ),
];

/// Returns the label and URL of each match for the input. Matches by name come before matches by synonym, and the last
/// two entries search for the input in key names, and treat it as a key prefix.
pub fn find(text: &str, rights: Rights) -> Vec<(String, String)> {
    let text = text.trim();
    let lower = text.to_ascii_lowercase();

    let pages = PAGES.iter().filter(|page| page.is_open_to(rights));
    let actions = ACTIONS
        .iter()
        .filter(|(_, href, _)| is_permitted(href, rights));
    let root_actions = ROOT_ACTIONS.iter().filter(|_| rights.is_root);
    let known = pages
        .map(page_entry)
        .chain(actions.chain(root_actions).copied());

    let mut matches = Vec::new();
    let mut by_synonym = Vec::new();
    for (name, href, keywords) in known {
        let found = (name.to_owned(), href.to_owned());
        if has_words(name, &lower) {
            matches.push(found);
        } else if has_words(&format!("{name} {keywords}"), &lower) {
            by_synonym.push(found);
        }
    }

    matches.append(&mut by_synonym);
    matches.truncate(MATCHES_MAX);
    if !text.is_empty() && !rights.is_only_observer {
        let search = KeysUrl::default().search(text, false);
        matches.push((format!("Search keys for {text}"), search.href()));
        let keys = KeysUrl::default().under(text.as_bytes());
        matches.push((format!("Keys with prefix {text}"), keys.href()));
    }
    matches
}

/// Returns `true` if a user with these rights can complete the action with this URL.
fn is_permitted(href: &str, rights: Rights) -> bool {
    match href {
        "/keys?edit=1" | "/leases?view=locks" => rights.can_write,
        "/account?password=1" => rights.has_password,
        _ => {
            let page = page_list::find(href.split('?').next().unwrap_or_default());
            page.is_none_or(|page| page.admits(rights))
        }
    }
}

fn page_entry(page: &page_list::PageInfo) -> Action {
    let keywords = PAGE_KEYWORDS.iter().find(|(path, _)| *path == page.path);
    (
        page.name,
        page.path,
        keywords.map_or("", |(_, keywords)| keywords),
    )
}

/// Returns `true` if each word of `input`, in singular or plural, starts a word of `text`.
fn has_words(text: &str, input: &str) -> bool {
    let text = text.to_ascii_lowercase();
    input.split_whitespace().all(|word| {
        let stem = word
            .strip_suffix('s')
            .filter(|stem| stem.len() > 2)
            .unwrap_or(word);
        text.split(' ').any(|candidate| candidate.starts_with(stem))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(text: &str, is_root: bool) -> Vec<String> {
        let rights = Rights {
            is_root,
            can_read_all: is_root,
            can_write: is_root,
            has_password: true,
            ..Rights::default()
        };
        find(text, rights)
            .into_iter()
            .map(|(name, _)| name)
            .collect()
    }

    #[test]
    fn matches_pages_actions_and_prefixes() {
        assert_eq!(
            names("MEMB", true),
            [
                "Members",
                "Add member",
                "Search keys for MEMB",
                "Keys with prefix MEMB"
            ]
        );
        assert_eq!(
            names("users", false),
            ["Search keys for users", "Keys with prefix users"]
        );
        assert_eq!(names("", true).len(), MATCHES_MAX);
    }

    #[test]
    fn reader_is_offered_no_changes() {
        for name in ["Create key", "Release lock", "Clients"] {
            let is_offered = |is_root| names(name, is_root).iter().any(|found| found == name);
            assert!(is_offered(true) && !is_offered(false), "{name}");
        }
    }

    #[test]
    fn matches_synonyms() {
        for (text, expected) in [
            ("certs", "Applications"),
            ("backup", "Set up backups"),
            ("restore", "Recovery"),
            ("raise quota", "Change storage quota"),
            ("webhook", "Add notification channel"),
            ("alert", "Notifications"),
        ] {
            assert!(
                names(text, true).iter().any(|name| name == expected),
                "{text}"
            );
        }
    }

    #[test]
    fn entries_lead_to_permitted_pages() {
        let page = |href: &str| page_list::find(href.split('?').next().unwrap_or_default());
        assert!(
            ACTIONS
                .iter()
                .all(|(_, href, _)| page(href).is_some_and(|page| !page.requires_root))
        );
        assert!(ROOT_ACTIONS.iter().all(|(_, href, _)| page(href).is_some()));
        assert!(PAGE_KEYWORDS.iter().all(|(path, _)| page(path).is_some()));
    }
}
