//! At every level of a crate's module tree, siblings must not import each other in a cycle.
//!
//! A folder counts as one module with everything in it, and a re-exported item belongs to the module that defines it.
//! Imports between a module and its own submodules are not restricted.

mod imports;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// Imports between sibling modules, as `(from, to)`, with their locations. Modules are named by their paths without
/// `crate`.
type Graph<'a> = BTreeMap<(&'a str, &'a str), &'a [String]>;

/// Returns the findings of all crates, from paths and texts of the repository's Rust files.
pub(super) fn check(files: &[(String, String)]) -> Vec<String> {
    let mut crates: BTreeMap<&str, Vec<(&str, &str)>> = BTreeMap::new();
    for (path, text) in files {
        if let Some((name, _)) = path.split_once("/src/")
            && (name.starts_with("server/") || name == "ui" || name == "ui/logic")
        {
            crates.entry(name).or_default().push((path, text));
        }
    }

    let mut findings = Vec::new();
    for (name, files) in &crates {
        let found = check_crate(files);
        findings.extend(found.iter().map(|finding| format!("{name}: {finding}")));
    }

    findings
}

fn check_crate(files: &[(&str, &str)]) -> Vec<String> {
    let siblings = sibling_imports(files);
    let graph: Graph = siblings
        .iter()
        .map(|((from, to), locations)| ((from.as_str(), to.as_str()), locations.as_slice()))
        .collect();

    find_cycles(&graph)
}

/// Attributes each import to the two siblings in which the paths of its modules diverge.
fn sibling_imports(files: &[(&str, &str)]) -> BTreeMap<(String, String), Vec<String>> {
    let mut siblings: BTreeMap<_, Vec<String>> = BTreeMap::new();
    for import in imports::read(files) {
        let mut names = import.from.iter().zip(&import.to);
        if let Some(level) = names.position(|(from, to)| from != to) {
            let from = import.from[..=level].join("::");
            let to = import.to[..=level].join("::");
            siblings
                .entry((from, to))
                .or_default()
                .push(import.location);
        }
    }

    siblings
}

/// Returns one finding for each edge that closes a cycle. Without those edges, the graph has none.
fn find_cycles(graph: &Graph) -> Vec<String> {
    // The edge with the fewest uses is added last and is blamed, because it is the likeliest mistake.
    let mut edges: Vec<_> = graph.iter().collect();
    edges.sort_by_key(|(_, locations)| std::cmp::Reverse(locations.len()));

    let mut findings = Vec::new();
    let mut acyclic = Graph::new();
    for (&(from, to), locations) in edges {
        let Some(back) = shortest_path(&acyclic, to, from) else {
            acyclic.insert((from, to), locations);
            continue;
        };

        let back_edges = back.windows(2).map(|pair| (pair[0], pair[1]));
        findings.push(format!(
            "module cycle {from} → {}; move what they share to a module below them{}",
            back.join(" → "),
            describe(graph, std::iter::once((from, to)).chain(back_edges))
        ));
    }

    findings
}

/// Returns an indented line for each of the first locations of each edge.
fn describe<'a>(graph: &Graph<'a>, edges: impl Iterator<Item = (&'a str, &'a str)>) -> String {
    const LOCATIONS_MAX: usize = 3;

    let mut lines = vec![String::new()];
    for (from, to) in edges {
        let locations = graph[&(from, to)];
        for location in locations.iter().take(LOCATIONS_MAX) {
            lines.push(format!("{from} → {to}: {location}"));
        }
        if locations.len() > LOCATIONS_MAX {
            let omitted = locations.len() - LOCATIONS_MAX;
            lines.push(format!("{from} → {to}: {omitted} more"));
        }
    }

    lines.join("\n    ")
}

/// Returns the modules of a shortest path, ends included.
fn shortest_path<'a>(graph: &Graph<'a>, from: &'a str, to: &str) -> Option<Vec<&'a str>> {
    let mut seen = BTreeSet::from([from]);
    let mut queue = VecDeque::from([(from, vec![from])]);
    while let Some((at, path)) = queue.pop_front() {
        if at == to {
            return Some(path);
        }

        for &(_, next) in graph.keys().filter(|(start, _)| *start == at) {
            if seen.insert(next) {
                queue.push_back((next, [path.as_slice(), &[next]].concat()));
            }
        }
    }

    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cycles(files: &[(&str, &str)]) -> Vec<String> {
        let files: Vec<(String, String)> = files
            .iter()
            .map(|(name, text)| (format!("server/x/src/{name}.rs"), (*text).to_owned()))
            .collect();
        check(&files)
    }

    #[track_caller]
    fn assert_one_finding(found: &[String], parts: &[&str]) {
        let [finding] = found else {
            panic!("expected one finding: {found:?}");
        };

        for part in parts {
            assert!(finding.contains(part), "{part:?} is not in {finding}");
        }
    }

    #[test]
    fn accepts_acyclic_modules() {
        let found = cycles(&[
            ("lib", "mod a; mod b; mod c; pub use a::A;"),
            (
                "a",
                "use crate::b::{self, B}; use crate::c::C; use super::c; pub struct A;",
            ),
            ("b", "use crate::c::*; mod part; pub use part::B;"),
            (
                "b/part",
                "use super::super::c::C; use std::fmt; pub struct B;",
            ),
            (
                "c",
                "use other::a::A; pub struct C; #[cfg(test)] mod checks; #[cfg(test)] mod tests { use crate::a::A; }",
            ),
            ("c/checks", "use crate::a::A;"),
            ("c/tests", "use crate::a::A;"),
        ]);
        assert_eq!(found, Vec::<String>::new());
    }

    #[test]
    fn reports_cycle_with_each_import() {
        let found = cycles(&[
            ("lib", "mod a; mod b; mod c;"),
            ("a", "\nuse crate::b::B; pub struct A;"),
            ("b", "pub struct B(crate::c::C);"),
            ("c", "mod part; pub struct C;"),
            ("c/part", "fn f() { println!(\"{}\", crate::a::name()) }"),
        ]);

        assert_one_finding(
            &found,
            &[
                "c → a → b → c",
                "a → b: server/x/src/a.rs:2 uses crate::b::B",
                "b → c: server/x/src/b.rs:1 uses crate::c::C",
                "c → a: server/x/src/c/part.rs:1 uses crate::a::name",
            ],
        );
    }

    #[test]
    fn resolves_reexports() {
        let below = ("c", "pub struct C;");
        let found = cycles(&[
            ("lib", "mod a; mod b; mod c; pub use a::A;"),
            ("a", "use crate::b::B; pub struct A;"),
            ("b", "use crate::A; pub struct B;"),
            below,
        ]);
        assert_eq!(found.len(), 1, "{found:?}");

        let found = cycles(&[
            ("lib", "mod a; mod b; mod c;"),
            (
                "a",
                "pub struct A(crate::b::B); pub use crate::c::C as Renamed;",
            ),
            ("b", "use crate::a::Renamed; pub struct B;"),
            below,
        ]);
        assert_eq!(found, Vec::<String>::new());
    }

    #[test]
    fn folder_without_code_is_one_module() {
        let found = cycles(&[
            ("lib", "mod a; mod b; pub use a::Low;"),
            ("a/mod", "mod low; mod high; pub use low::Low;"),
            ("a/high", "use crate::b::B; pub struct High;"),
            ("a/low", "pub struct Low;"),
            ("b", "use crate::Low; pub struct B;"),
        ]);

        assert_one_finding(
            &found,
            &[
                "b → a → b",
                "a/high.rs:1 uses crate::b::B",
                "b.rs:1 uses crate::Low",
            ],
        );
    }

    #[test]
    fn checks_siblings_below_module_with_code() {
        let found = cycles(&[
            ("a", "mod x; mod y; pub use x::X; pub struct A;"),
            ("a/x", "use super::y::Y; pub struct X;"),
            ("a/y", "use crate::a; pub struct Y(a::X);"),
        ]);

        assert_one_finding(&found, &["a::y → a::x → a::y", "a/y.rs:1 uses a::X"]);
    }

    #[test]
    fn accepts_imports_between_parent_and_child() {
        let found = cycles(&[
            ("a", "mod part; pub struct A(part::Part);"),
            ("a/part", "pub struct Part(super::A);"),
        ]);

        assert_eq!(found, Vec::<String>::new());
    }

    #[test]
    fn checks_only_product_crates() {
        let file = |name: &str, text: &str| (name.to_owned(), text.to_owned());
        for (name, findings) in [
            ("ui", 1),
            ("ui/logic", 1),
            ("server/database/core", 1),
            ("tests/sim", 0),
        ] {
            let cyclic = [
                file(&format!("{name}/src/a.rs"), "pub struct A(crate::b::B);"),
                file(&format!("{name}/src/b.rs"), "pub struct B(crate::a::A);"),
            ];
            assert_eq!(check(&cyclic).len(), findings, "{name}");
        }
    }
}
