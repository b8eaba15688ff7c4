//! Allowed dependencies between the crates, checked in the resolved graph.

mod rules;

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use rules::{RULES, Rule, TEST_SUPPORT};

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
