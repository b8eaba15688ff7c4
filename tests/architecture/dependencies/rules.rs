//! Allowed dependencies between the crates, checked in the resolved graph.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

/// Allowed dependencies of one crate.
struct Rule {
    krate: &'static str,
    /// Workspace crates that it may depend on, for any purpose.
    workspace: &'static [&'static str],
    /// If set, the only external crates that it may depend on outside its tests.
    only: Option<&'static [&'static str]>,
    /// External crates that it must not depend on directly.
    deny_direct: &'static [&'static str],
    /// External crates that it must not depend on, even transitively.
    deny_transitive: &'static [&'static str],
}

const SERVER: &[&str] = &[
    "kvorum-admin",
    "kvorum-admin-api",
    "kvorum-admin-http",
    "kvorum-allocator",
    "kvorum-backup",
    "kvorum-commands",
    "kvorum-core",
    "kvorum-ctl",
    "kvorum-daemon",
    "kvorum-etcd-files",
    "kvorum-host",
    "kvorum-key-files",
    "kvorum-keys",
    "kvorum-member",
    "kvorum-musl-overrides",
    "kvorum-net",
    "kvorum-notify",
    "kvorum-peer",
    "kvorum-pki",
    "kvorum-proto",
    "kvorum-settings",
    "kvorum-storage",
    "kvorum-telemetry",
    "kvorum-trust",
    "kvorum-types",
    "kvorum-v3rpc",
];
/// Crates of the workspace that the tests of any crate may use.
const TEST_SUPPORT: &[&str] = &[
    "kvorum-chaos",
    "kvorum-oracle",
    "kvorum-test-support",
    "kvorum-tests",
    "kvorum-ui-logic",
    "workspace-hack",
];
const ASYNC: &[&str] = &[
    "async-std",
    "axum",
    "h2",
    "hyper",
    "mio",
    "smol",
    "tokio",
    "tonic",
];
const TELEMETRY: &[&str] = &["log", "metrics", "prometheus", "tracing"];

const RULES: &[Rule] = &[
    Rule {
        krate: "kvorum-types",
        workspace: &[],
        only: Some(&["chrono", "serde", "thiserror", "utoipa"]),
        deny_direct: &[],
        deny_transitive: &[],
    },
    Rule {
        krate: "kvorum-admin-api",
        workspace: &["kvorum-types"],
        // utoipa is optional, and only the server enables it.
        only: Some(&["base64", "serde", "serde_urlencoded", "utoipa"]),
        deny_direct: &[],
        deny_transitive: &[],
    },
    Rule {
        krate: "kvorum-key-files",
        workspace: &["kvorum-admin-api"],
        only: Some(&[
            "memchr",
            "saphyr-parser",
            "serde",
            "serde_json",
            "thiserror",
        ]),
        deny_direct: &[],
        deny_transitive: &[],
    },
    Rule {
        krate: "kvorum-settings",
        workspace: &[],
        only: Some(&[]),
        deny_direct: &[],
        deny_transitive: &[],
    },
    Rule {
        krate: "kvorum-host",
        workspace: &[],
        only: Some(&["parking_lot"]),
        deny_direct: &[],
        deny_transitive: &[],
    },
    Rule {
        krate: "kvorum-allocator",
        workspace: &[],
        only: Some(&["mimalloc"]),
        deny_direct: &[],
        deny_transitive: &[],
    },
    Rule {
        krate: "kvorum-musl-overrides",
        workspace: &[],
        only: Some(&[]),
        deny_direct: &[],
        deny_transitive: &[],
    },
    Rule {
        krate: "kvorum-proto",
        workspace: &[],
        only: Some(&["bytes", "prost", "prost-build", "protox", "thiserror"]),
        deny_direct: &[],
        deny_transitive: ASYNC,
    },
    Rule {
        krate: "kvorum-core",
        workspace: &["kvorum-proto", "kvorum-types"],
        only: Some(&[
            "bytes",
            "crc32c",
            "data-encoding",
            "prost",
            "raft",
            "sha2",
            "slog",
            "thiserror",
        ]),
        deny_direct: TELEMETRY,
        deny_transitive: &[
            "async-std",
            "axum",
            "h2",
            "hyper",
            "metrics",
            "mio",
            "prometheus",
            "redb",
            "rustix",
            "smol",
            "socket2",
            "tokio",
            "tonic",
            "tracing",
        ],
    },
    Rule {
        krate: "kvorum-storage",
        workspace: &["kvorum-core", "kvorum-host", "kvorum-proto"],
        only: None,
        deny_direct: &[],
        deny_transitive: &[
            "async-std",
            "axum",
            "h2",
            "hyper",
            "mio",
            "rustls",
            "smol",
            "socket2",
            "tokio",
            "tonic",
        ],
    },
    Rule {
        krate: "kvorum-etcd-files",
        workspace: &["kvorum-core", "kvorum-proto", "kvorum-storage"],
        only: None,
        deny_direct: &[],
        deny_transitive: ASYNC,
    },
    Rule {
        krate: "kvorum-backup",
        workspace: &[
            "kvorum-admin-api",
            "kvorum-core",
            "kvorum-etcd-files",
            "kvorum-host",
            "kvorum-member",
            "kvorum-net",
            "kvorum-peer",
            "kvorum-pki",
            "kvorum-proto",
            "kvorum-settings",
            "kvorum-storage",
            "kvorum-telemetry",
            "kvorum-trust",
            "kvorum-types",
        ],
        only: None,
        deny_direct: &["raft", "redb"],
        // No second HTTP client or TLS library in addition to the server's.
        deny_transitive: &["openssl", "reqwest"],
    },
    Rule {
        krate: "kvorum-notify",
        workspace: &["kvorum-admin-api", "kvorum-net", "kvorum-types"],
        only: None,
        deny_direct: &[],
        deny_transitive: &["native-tls", "openssl", "reqwest"],
    },
    Rule {
        krate: "kvorum-net",
        workspace: &[],
        only: None,
        deny_direct: &[],
        deny_transitive: &["native-tls", "openssl", "reqwest"],
    },
    Rule {
        krate: "kvorum-pki",
        workspace: &["kvorum-net", "kvorum-types"],
        only: None,
        deny_direct: &["raft", "redb"],
        deny_transitive: &[],
    },
    Rule {
        krate: "kvorum-telemetry",
        workspace: &[
            "kvorum-admin-api",
            "kvorum-core",
            "kvorum-host",
            "kvorum-proto",
            "kvorum-storage",
            "kvorum-types",
        ],
        only: None,
        deny_direct: &["raft", "redb", "tokio"],
        deny_transitive: &[],
    },
    Rule {
        krate: "kvorum-peer",
        workspace: &[
            "kvorum-core",
            "kvorum-host",
            "kvorum-net",
            "kvorum-pki",
            "kvorum-proto",
            "kvorum-storage",
            "kvorum-telemetry",
            "kvorum-types",
        ],
        only: None,
        deny_direct: &["axum", "raft", "redb"],
        deny_transitive: &[],
    },
    Rule {
        krate: "kvorum-member",
        workspace: &[
            "kvorum-admin-api",
            "kvorum-allocator",
            "kvorum-core",
            "kvorum-etcd-files",
            "kvorum-host",
            "kvorum-net",
            "kvorum-peer",
            "kvorum-pki",
            "kvorum-proto",
            "kvorum-settings",
            "kvorum-storage",
            "kvorum-telemetry",
            "kvorum-types",
        ],
        only: None,
        deny_direct: &["axum", "hyper", "raft", "tonic"],
        deny_transitive: &[],
    },
    Rule {
        krate: "kvorum-trust",
        workspace: &[
            "kvorum-admin-api",
            "kvorum-core",
            "kvorum-host",
            "kvorum-member",
            "kvorum-net",
            "kvorum-peer",
            "kvorum-pki",
            "kvorum-proto",
            "kvorum-storage",
            "kvorum-telemetry",
            "kvorum-types",
        ],
        only: None,
        deny_direct: &["axum", "raft", "redb"],
        deny_transitive: &[],
    },
    Rule {
        krate: "kvorum-v3rpc",
        workspace: &[
            "kvorum-core",
            "kvorum-member",
            "kvorum-net",
            "kvorum-peer",
            "kvorum-pki",
            "kvorum-proto",
            "kvorum-telemetry",
            "kvorum-trust",
        ],
        only: None,
        deny_direct: &["raft", "redb"],
        deny_transitive: &[],
    },
    Rule {
        krate: "kvorum-keys",
        workspace: &[
            "kvorum-admin-api",
            "kvorum-backup",
            "kvorum-core",
            "kvorum-host",
            "kvorum-key-files",
            "kvorum-member",
            "kvorum-proto",
            "kvorum-settings",
            "kvorum-storage",
            "kvorum-telemetry",
            "kvorum-types",
        ],
        only: None,
        deny_direct: &["axum", "http", "hyper", "raft", "redb"],
        deny_transitive: &[],
    },
    Rule {
        krate: "kvorum-admin",
        workspace: &[
            "kvorum-admin-api",
            "kvorum-backup",
            "kvorum-core",
            "kvorum-host",
            "kvorum-keys",
            "kvorum-member",
            "kvorum-notify",
            "kvorum-peer",
            "kvorum-pki",
            "kvorum-proto",
            "kvorum-settings",
            "kvorum-storage",
            "kvorum-telemetry",
            "kvorum-trust",
            "kvorum-types",
        ],
        only: None,
        deny_direct: &["axum", "http", "hyper", "raft", "redb"],
        deny_transitive: &[],
    },
    Rule {
        krate: "kvorum-admin-http",
        workspace: &[
            "console-build",
            "kvorum-admin",
            "kvorum-admin-api",
            "kvorum-allocator",
            "kvorum-backup",
            "kvorum-core",
            "kvorum-key-files",
            "kvorum-keys",
            "kvorum-member",
            "kvorum-net",
            "kvorum-peer",
            "kvorum-pki",
            "kvorum-proto",
            "kvorum-settings",
            "kvorum-telemetry",
            "kvorum-trust",
            "kvorum-types",
        ],
        only: None,
        deny_direct: &["raft", "redb"],
        deny_transitive: &[],
    },
    Rule {
        krate: "kvorum-ctl",
        workspace: &[
            "kvorum-host",
            "kvorum-net",
            "kvorum-pki",
            "kvorum-proto",
            "kvorum-types",
        ],
        only: None,
        deny_direct: &["raft", "redb"],
        deny_transitive: &[],
    },
    Rule {
        krate: "kvorum-daemon",
        workspace: SERVER,
        only: None,
        deny_direct: &["raft", "redb"],
        deny_transitive: &[],
    },
    Rule {
        krate: "kvorum-commands",
        workspace: SERVER,
        only: None,
        deny_direct: &["raft", "redb"],
        deny_transitive: &[],
    },
    Rule {
        krate: "kvorum",
        workspace: SERVER,
        only: None,
        deny_direct: &["redb"],
        deny_transitive: &[],
    },
    Rule {
        krate: "kvorum-ui-logic",
        workspace: &["kvorum-admin-api", "kvorum-settings"],
        // No browser crates: its tests run on the host.
        only: Some(&["serde", "serde_json", "similar", "thiserror"]),
        deny_direct: &[],
        deny_transitive: &["redb", "raft"],
    },
    Rule {
        krate: "kvorum-ui",
        workspace: &[
            "kvorum-admin-api",
            "kvorum-key-files",
            "kvorum-settings",
            "kvorum-ui-logic",
        ],
        only: None,
        deny_direct: &[],
        deny_transitive: &["redb", "raft"],
    },
    Rule {
        krate: "kvorum-oracle",
        workspace: &["kvorum-core", "kvorum-proto"],
        only: None,
        deny_direct: &[],
        deny_transitive: ASYNC,
    },
    Rule {
        krate: "kvorum-test-support",
        workspace: &[],
        only: Some(&["fastrand", "tempfile"]),
        deny_direct: &[],
        deny_transitive: &[],
    },
    Rule {
        krate: "kvorum-tests",
        workspace: &["kvorum-core", "kvorum-proto", "kvorum-test-support"],
        only: None,
        deny_direct: &[],
        deny_transitive: &[],
    },
    Rule {
        krate: "kvorum-bench",
        // The edge scenario writes the files of an old member, because their history would take days to accumulate.
        workspace: &[
            "kvorum-core",
            "kvorum-etcd-files",
            "kvorum-proto",
            "kvorum-storage",
            "kvorum-test-support",
            "kvorum-tests",
        ],
        only: None,
        deny_direct: &[],
        deny_transitive: &[],
    },
    Rule {
        krate: "kvorum-chaos",
        workspace: &[
            "kvorum-oracle",
            "kvorum-proto",
            "kvorum-test-support",
            "kvorum-tests",
        ],
        only: None,
        deny_direct: &[],
        deny_transitive: &[],
    },
    Rule {
        krate: "kvorum-fuzz",
        workspace: &[
            "kvorum-admin-api",
            "kvorum-core",
            "kvorum-etcd-files",
            "kvorum-key-files",
            "kvorum-oracle",
            "kvorum-peer",
            "kvorum-pki",
            "kvorum-proto",
            "kvorum-storage",
            "kvorum-tests",
            "kvorum-v3rpc",
        ],
        only: None,
        deny_direct: &[],
        deny_transitive: &[],
    },
    Rule {
        krate: "kvorum-conformance",
        workspace: &["kvorum-core", "kvorum-proto", "kvorum-storage"],
        only: None,
        deny_direct: &[],
        deny_transitive: &[],
    },
    Rule {
        krate: "kvorum-sim",
        workspace: &[
            "kvorum-core",
            "kvorum-oracle",
            "kvorum-proto",
            "kvorum-storage",
        ],
        only: None,
        deny_direct: &[],
        deny_transitive: ASYNC,
    },
    Rule {
        krate: "console-build",
        workspace: &[],
        only: Some(&[]),
        deny_direct: &[],
        deny_transitive: &[],
    },
    Rule {
        krate: "console-bundler",
        workspace: &[],
        only: None,
        deny_direct: &[],
        deny_transitive: &[],
    },
    Rule {
        krate: "workspace-hack",
        workspace: &["kvorum-admin-api", "kvorum-core"],
        only: None,
        deny_direct: &[],
        deny_transitive: &[],
    },
    Rule {
        krate: "xtask",
        workspace: &["console-build"],
        only: None,
        deny_direct: &[],
        deny_transitive: &[],
    },
];

/// A package and its direct dependencies.
struct Package {
    name: String,
    member: bool,
    /// Package ID and purpose of each dependency.
    edges: Vec<(String, Purpose)>,
}

/// The strongest reason for a dependency.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Purpose {
    /// Linked into the shipped binary.
    Product,
    /// Runs on the build host.
    Build,
    /// For tests only.
    Tests,
}

/// Returns a finding for every dependency that the rules do not allow.
pub(super) fn check(metadata: &Value) -> Result<Vec<String>, String> {
    let packages = packages(metadata).ok_or("cargo metadata has an unexpected format")?;
    let mut findings = Vec::new();
    for (id, package) in packages.iter().filter(|(_, package)| package.member) {
        match RULES.iter().find(|rule| rule.krate == package.name) {
            Some(rule) => check_one(rule, id, package, &packages, &mut findings),
            None => findings.push(format!(
                "crate {}: no entry in RULES; add one",
                package.name
            )),
        }
    }

    Ok(findings)
}

fn check_one(
    rule: &Rule,
    id: &str,
    package: &Package,
    packages: &BTreeMap<String, Package>,
    findings: &mut Vec<String>,
) {
    for (target, purpose) in &package.edges {
        let Some(dependency) = packages.get(target) else {
            continue;
        };

        let name = dependency.name.as_str();
        let forbidden = if dependency.member {
            let is_test_support = *purpose == Purpose::Tests && TEST_SUPPORT.contains(&name);
            !is_test_support && !rule.workspace.contains(&name)
        } else {
            *purpose != Purpose::Tests
                && (rule.deny_direct.contains(&name)
                    || rule.only.is_some_and(|only| !only.contains(&name)))
        };
        if forbidden {
            findings.push(format!("crate {}: must not depend on {name}", rule.krate));
        }
    }
    for name in transitive_dependencies(id, packages) {
        if rule.deny_transitive.contains(&name) {
            findings.push(format!(
                "crate {}: transitively depends on {name}",
                rule.krate
            ));
        }
    }
}

/// Returns the names of all crates that are transitively linked into `id`.
fn transitive_dependencies<'a>(
    id: &str,
    packages: &'a BTreeMap<String, Package>,
) -> BTreeSet<&'a str> {
    let mut seen = BTreeSet::new();
    let mut pending = vec![id.to_owned()];
    let mut names = BTreeSet::new();
    while let Some(id) = pending.pop() {
        let Some(package) = packages.get(&id) else {
            continue;
        };
        for (target, _) in package
            .edges
            .iter()
            .filter(|(_, purpose)| *purpose == Purpose::Product)
        {
            if seen.insert(target.clone()) {
                names.extend(packages.get(target).map(|package| package.name.as_str()));
                pending.push(target.clone());
            }
        }
    }

    names
}

fn packages(metadata: &Value) -> Option<BTreeMap<String, Package>> {
    let members: BTreeSet<&str> = metadata
        .get("workspace_members")?
        .as_array()?
        .iter()
        .filter_map(Value::as_str)
        .collect();

    let mut names = BTreeMap::new();
    for package in metadata.get("packages")?.as_array()? {
        names.insert(package.get("id")?.as_str()?, package.get("name")?.as_str()?);
    }

    let mut packages = BTreeMap::new();
    for node in metadata.get("resolve")?.get("nodes")?.as_array()? {
        let id = node.get("id")?.as_str()?;
        let mut edges = Vec::new();
        for edge in node.get("deps")?.as_array()? {
            let kinds = edge.get("dep_kinds")?.as_array()?;
            edges.push((edge.get("pkg")?.as_str()?.to_owned(), purpose(kinds)));
        }

        let name = (*names.get(id)?).to_owned();
        packages.insert(
            id.to_owned(),
            Package {
                name,
                member: members.contains(id),
                edges,
            },
        );
    }

    Some(packages)
}

fn purpose(kinds: &[Value]) -> Purpose {
    let has = |name: Option<&str>| {
        kinds
            .iter()
            .any(|kind| kind.get("kind").and_then(Value::as_str) == name)
    };
    if has(None) {
        Purpose::Product
    } else if has(Some("build")) {
        Purpose::Build
    } else {
        Purpose::Tests
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Checks a workspace with these `(from, to, kind)` edges. Crates named `kvorum*` are its members.
    fn findings(edges: &[(&str, &str, &str)]) -> Vec<String> {
        let names: BTreeSet<&str> = edges.iter().flat_map(|edge| [edge.0, edge.1]).collect();
        let packages: Vec<Value> = names
            .iter()
            .map(|name| json!({ "id": name, "name": name }))
            .collect();
        let members: Vec<&&str> = names
            .iter()
            .filter(|name| name.starts_with("kvorum"))
            .collect();

        let nodes: Vec<Value> = names
            .iter()
            .map(|name| {
                let deps: Vec<Value> = edges
                    .iter()
                    .filter(|edge| edge.0 == *name)
                    .map(|edge| json!({ "pkg": edge.1, "dep_kinds": [{ "kind": kind(edge.2) }] }))
                    .collect();
                json!({ "id": name, "deps": deps })
            })
            .collect();
        let metadata = json!({
            "packages": packages, "workspace_members": members, "resolve": { "nodes": nodes },
        });
        check(&metadata).expect("valid metadata")
    }

    fn kind(name: &str) -> Option<&str> {
        (name != "normal").then_some(name)
    }

    #[test]
    fn accepts_designed_dependencies() {
        assert!(
            findings(&[
                ("kvorum", "kvorum-v3rpc", "normal"),
                ("kvorum-v3rpc", "kvorum-member", "normal"),
                ("kvorum-member", "kvorum-storage", "normal"),
                ("kvorum-storage", "kvorum-core", "normal"),
                ("kvorum-core", "kvorum-proto", "normal"),
                ("kvorum-core", "raft", "normal"),
                ("kvorum-storage", "redb", "normal"),
            ])
            .is_empty()
        );
    }

    #[test]
    fn rejects_upward_dependency_of_any_kind() {
        for purpose in ["normal", "dev", "build"] {
            let findings = findings(&[("kvorum-core", "kvorum-storage", purpose)]);
            assert_eq!(
                findings,
                ["crate kvorum-core: must not depend on kvorum-storage"]
            );
        }
    }

    #[test]
    fn rejects_dependency_on_binary() {
        let findings = findings(&[("kvorum-tests", "kvorum", "dev")]);
        assert_eq!(findings, ["crate kvorum-tests: must not depend on kvorum"]);
    }

    #[test]
    fn rejects_transitive_runtime_in_core() {
        let findings = findings(&[
            ("kvorum-core", "raft", "normal"),
            ("raft", "innocent", "normal"),
            ("innocent", "tokio", "normal"),
        ]);
        assert_eq!(
            findings,
            ["crate kvorum-core: transitively depends on tokio"]
        );
    }

    #[test]
    fn build_dependencies_are_not_transitive() {
        let edges = [
            ("kvorum-core", "kvorum-proto", "normal"),
            ("kvorum-proto", "prost-build", "build"),
            ("prost-build", "tokio", "normal"),
        ];
        assert!(findings(&edges).is_empty());
        let findings = findings(&[("kvorum-proto", "cmake", "build")]);
        assert_eq!(findings, ["crate kvorum-proto: must not depend on cmake"]);
    }

    #[test]
    fn dev_dependencies_are_unrestricted() {
        assert!(findings(&[("kvorum-core", "proptest", "dev")]).is_empty());
        let findings = findings(&[("kvorum-core", "rand", "normal")]);
        assert_eq!(findings, ["crate kvorum-core: must not depend on rand"]);
    }

    #[test]
    fn rejects_crate_without_rule() {
        let findings = findings(&[("kvorum-extra", "serde", "normal")]);
        assert_eq!(findings.len(), 1, "{findings:?}");
        assert!(findings[0].contains("no entry"));
    }
}
