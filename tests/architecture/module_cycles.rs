//! Imports between the modules of a crate must not form a cycle.
//!
//! A module with code forms one unit with its submodules. A folder whose module only declares and re-exports others is
//! a table of contents: each module in it is a separate unit.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use proc_macro2::{TokenStream, TokenTree};
use syn::spanned::Spanned as _;
use syn::visit::{self, Visit};

/// Maximum length of a chain of re-exports.
const REEXPORTS_MAX: usize = 16;

/// Absolute path of a module without `crate`; empty for the root.
type ModulePath = Vec<String>;

/// Returns the findings of all crates, from paths and texts of the repository's Rust files.
pub(super) fn check(files: &[(String, String)]) -> Vec<String> {
    let mut crates: BTreeMap<&str, Vec<(&str, &str)>> = BTreeMap::new();
    for (path, text) in files {
        if let Some((name, _)) = path.split_once("/src/")
            && (name.starts_with("server/") || name == "ui")
        {
            crates.entry(name).or_default().push((path, text));
        }
    }

    crates
        .values()
        .flat_map(|files| find_cycles(files))
        .collect()
}

/// Path that a module uses.
#[derive(Clone)]
struct UsedPath {
    segments: Vec<String>,
    line: usize,
}

/// Module of a crate. An inline module belongs to its file but resolves its own paths.
#[derive(Default)]
struct Module {
    file: String,
    /// Paths of `use` items by the names that they add to the module.
    imports: BTreeMap<String, Vec<String>>,
    used: Vec<UsedPath>,
    /// Has items other than `mod` and `use`.
    has_code: bool,
}

/// Modules of a crate by path. Modules for tests are left out.
#[derive(Default)]
struct Modules {
    all: BTreeMap<ModulePath, Module>,
    /// External modules that are declared with `#[cfg(test)]`.
    for_tests: BTreeSet<ModulePath>,
}

/// Module that is being read.
struct Reader<'a> {
    modules: &'a mut Modules,
    file: &'a str,
    path: ModulePath,
}

/// Returns one finding for each cycle; every import that is part of a cycle is part of at least one finding.
fn find_cycles(files: &[(&str, &str)]) -> Vec<String> {
    let mut modules = Modules::default();
    for (file, text) in files {
        let path = module_path(file);
        // A file that does not parse is reported by the compiler.
        if let Ok(parsed) = syn::parse_file(text) {
            let mut reader = Reader {
                modules: &mut modules,
                file,
                path,
            };
            reader.enter();
            reader.visit_file(&parsed);
        }
    }

    let edges = modules.edges();
    let mut seen = BTreeSet::new();
    let mut findings = Vec::new();
    for (from, to) in edges.keys() {
        if seen.contains(&(from, to)) {
            continue;
        }
        let Some(back) = shortest_path(&edges, to, from) else {
            continue;
        };

        let cycle: Vec<&String> = std::iter::once(from).chain(back).collect();
        let mut uses = Vec::new();
        for pair in cycle.windows(2) {
            if let [a, b] = pair
                && let Some(((from, to), location)) =
                    edges.get_key_value(&((*a).clone(), (*b).clone()))
            {
                seen.insert((from, to));
                uses.push(location.as_str());
            }
        }

        let names: Vec<&str> = cycle.iter().map(|name| name.as_str()).collect();
        findings.push(format!(
            "module cycle {}: {}; move what they share to a module below both",
            names.join(" → "),
            uses.join(", ")
        ));
    }

    findings
}

/// Returns the modules of a shortest path, ends included.
fn shortest_path<'a>(
    edges: &'a BTreeMap<(String, String), String>,
    from: &'a String,
    to: &String,
) -> Option<Vec<&'a String>> {
    let mut before: BTreeMap<&String, &String> = BTreeMap::new();
    let mut queue = VecDeque::from([from]);
    while let Some(at) = queue.pop_front() {
        if at == to {
            let mut path = vec![at];
            while let Some(previous) = path
                .last()
                .filter(|last| **last != from)
                .and_then(|last| before.get(last))
            {
                path.push(previous);
            }

            path.reverse();
            return Some(path);
        }
        for (_, next) in edges.keys().filter(|(start, _)| start == at) {
            if next != from && !before.contains_key(next) {
                before.insert(next, at);
                queue.push_back(next);
            }
        }
    }

    None
}

/// Returns the path of the module in a file such as `server/core/src/mvcc/store.rs`.
fn module_path(file: &str) -> ModulePath {
    let inner = file.split_once("/src/").map_or(file, |(_, inner)| inner);
    let inner = inner.strip_suffix(".rs").unwrap_or(inner);
    let mut path: ModulePath = inner.split('/').map(str::to_owned).collect();
    let last = path.last().map(String::as_str);
    if last == Some("mod") || (path.len() == 1 && matches!(last, Some("lib" | "main"))) {
        path.pop();
    }
    path
}

impl Modules {
    fn is_for_tests(&self, path: &[String]) -> bool {
        path.iter().any(|name| name == "tests")
            || (1..=path.len()).any(|end| self.for_tests.contains(&path[..end]))
    }

    /// Returns the name of the unit that a module belongs to; `None` for the root and for tables of contents.
    fn unit(&self, path: &[String]) -> Option<String> {
        let has_code = |end: &usize| {
            self.all
                .get(&path[..*end])
                .is_some_and(|module| module.has_code)
        };
        (1..=path.len())
            .find(has_code)
            .map(|end| path[..end].join("::"))
    }

    /// Returns the imports between units, each with the first location where it occurs.
    fn edges(&self) -> BTreeMap<(String, String), String> {
        let mut edges = BTreeMap::new();
        for (path, module) in &self.all {
            let Some(from) = self.unit(path).filter(|_| !self.is_for_tests(path)) else {
                continue;
            };
            for used in &module.used {
                let Some(to) = self.resolve(path, &used.segments) else {
                    continue;
                };
                if let Some(to) = self.unit(&to).filter(|to| *to != from) {
                    let location = format!(
                        "{}:{} uses {}",
                        module.file,
                        used.line,
                        used.segments.join("::")
                    );
                    edges.entry((from.clone(), to)).or_insert(location);
                }
            }
        }

        edges
    }

    /// Returns the module that defines what `segments` names in the module `at`; `None` for other crates.
    fn resolve(&self, at: &[String], segments: &[String]) -> Option<ModulePath> {
        let mut path = self.absolute(at, segments)?;
        for _ in 0..REEXPORTS_MAX {
            let known = (0..=path.len())
                .rev()
                .find(|end| self.all.contains_key(&path[..*end]))?;
            let (module, rest) = path.split_at(known);
            let import = rest
                .first()
                .and_then(|name| self.all.get(module)?.imports.get(name));
            let Some(import) = import else {
                return Some(module.to_vec());
            };

            // Reexport of another crate's item, or an import of itself.
            let Some(mut target) = self
                .absolute(module, import)
                .filter(|target| *target != path)
            else {
                return Some(module.to_vec());
            };

            target.extend_from_slice(rest.get(1..).unwrap_or_default());
            path = target;
        }

        None
    }

    /// Returns a path from the crate's root.
    fn absolute(&self, at: &[String], segments: &[String]) -> Option<ModulePath> {
        let (first, mut rest) = segments.split_first()?;
        let mut path = at.to_vec();
        match first.as_str() {
            "crate" => path.clear(),
            "self" => {}
            "super" => {
                path.pop();
                while rest.first().is_some_and(|name| name == "super") {
                    path.pop();
                    rest = &rest[1..];
                }
            }
            name => {
                path.push(name.to_owned());
                if !self.all.contains_key(&path) {
                    return None;
                }
            }
        }

        path.extend_from_slice(rest);
        Some(path)
    }
}

impl Reader<'_> {
    fn enter(&mut self) {
        let module = self.modules.all.entry(self.path.clone()).or_default();
        module.file = self.file.to_owned();
    }

    fn add(&mut self, segments: Vec<String>, line: usize) {
        let module = self.modules.all.entry(self.path.clone()).or_default();
        module.used.push(UsedPath { segments, line });
    }

    fn add_imports(&mut self, tree: &syn::UseTree, before: &[String]) {
        let with = |name: &syn::Ident| [before, &[name.to_string()]].concat();
        let (name, path) = match tree {
            syn::UseTree::Path(tree) => return self.add_imports(&tree.tree, &with(&tree.ident)),
            syn::UseTree::Group(group) => {
                return group
                    .items
                    .iter()
                    .for_each(|tree| self.add_imports(tree, before));
            }
            syn::UseTree::Glob(_) => return self.add(before.to_vec(), tree.span().start().line),
            syn::UseTree::Name(name) if name.ident == "self" => {
                (before.last().cloned().unwrap_or_default(), before.to_vec())
            }
            syn::UseTree::Name(name) => (name.ident.to_string(), with(&name.ident)),
            syn::UseTree::Rename(tree) if tree.ident == "self" => {
                (tree.rename.to_string(), before.to_vec())
            }
            syn::UseTree::Rename(tree) => (tree.rename.to_string(), with(&tree.ident)),
        };
        self.add(path.clone(), tree.span().start().line);
        let module = self.modules.all.entry(self.path.clone()).or_default();
        module.imports.insert(name, path);
    }

    /// Finds `crate::…` and `super::…` in the tokens of a macro, whose syntax is unknown.
    fn add_tokens(&mut self, tokens: TokenStream) {
        let mut tokens = tokens.into_iter().peekable();
        while let Some(token) = tokens.next() {
            let first = match token {
                TokenTree::Group(group) => {
                    self.add_tokens(group.stream());
                    continue;
                }
                TokenTree::Ident(ident) if ident == "crate" || ident == "super" => ident,
                _ => continue,
            };
            let mut segments = vec![first.to_string()];

            while let Some(TokenTree::Punct(_)) = tokens.peek() {
                tokens.next();
                if let Some(TokenTree::Ident(ident)) = tokens.peek() {
                    segments.push(ident.to_string());
                    tokens.next();
                }
            }

            self.add(segments, first.span().start().line);
        }
    }
}

/// Returns `true` for items that are compiled only for tests.
fn is_for_tests(attributes: &[syn::Attribute]) -> bool {
    attributes.iter().any(|attribute| {
        attribute.path().is_ident("cfg")
            && attribute
                .parse_args::<syn::Path>()
                .is_ok_and(|path| path.is_ident("test"))
    })
}

impl<'ast> Visit<'ast> for Reader<'_> {
    fn visit_item(&mut self, item: &'ast syn::Item) {
        if !matches!(item, syn::Item::Mod(_) | syn::Item::Use(_)) {
            self.modules
                .all
                .entry(self.path.clone())
                .or_default()
                .has_code = true;
        }
        visit::visit_item(self, item);
    }

    fn visit_item_mod(&mut self, item: &'ast syn::ItemMod) {
        self.path.push(item.ident.to_string());
        match (is_for_tests(&item.attrs), &item.content) {
            (true, _) => {
                self.modules.for_tests.insert(self.path.clone());
            }
            (false, Some((_, items))) => {
                self.enter();
                items.iter().for_each(|item| self.visit_item(item));
            }
            (false, None) => {}
        }

        self.path.pop();
    }

    fn visit_item_fn(&mut self, item: &'ast syn::ItemFn) {
        if !is_for_tests(&item.attrs) {
            visit::visit_item_fn(self, item);
        }
    }

    fn visit_item_impl(&mut self, item: &'ast syn::ItemImpl) {
        if !is_for_tests(&item.attrs) {
            visit::visit_item_impl(self, item);
        }
    }

    fn visit_item_use(&mut self, item: &'ast syn::ItemUse) {
        if !is_for_tests(&item.attrs) {
            self.add_imports(&item.tree, &[]);
        }
    }

    fn visit_path(&mut self, path: &'ast syn::Path) {
        if path.segments.len() > 1 {
            let names = path
                .segments
                .iter()
                .map(|segment| segment.ident.to_string());
            self.add(names.collect(), path.span().start().line);
        }
        visit::visit_path(self, path);
    }

    fn visit_macro(&mut self, item: &'ast syn::Macro) {
        self.add_tokens(item.tokens.clone());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cycles(files: &[(&str, &str)]) -> Vec<String> {
        let files: Vec<(String, &str)> = files
            .iter()
            .map(|(name, text)| (format!("server/x/src/{name}.rs"), *text))
            .collect();
        let files: Vec<(&str, &str)> = files
            .iter()
            .map(|(name, text)| (name.as_str(), *text))
            .collect();
        find_cycles(&files)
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
        let [cycle] = &found[..] else {
            panic!("expected one cycle: {found:?}");
        };

        for part in [
            "a → b → c → a",
            "server/x/src/a.rs:2 uses crate::b::B",
            "server/x/src/b.rs:1 uses crate::c::C",
            "server/x/src/c/part.rs:1 uses crate::a::name",
        ] {
            assert!(cycle.contains(part), "{part:?} is not in {cycle}");
        }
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
    fn checks_submodules_of_folder_without_code() {
        let folder = ("a", "mod low; mod high; pub use low::Low;");
        let other = ("b", "use crate::a::Low; pub struct B;");
        let high = ("a/high", "use crate::b::B; pub struct High;");

        let layered = cycles(&[folder, other, high, ("a/low", "pub struct Low;")]);
        let cyclic = cycles(&[
            folder,
            other,
            high,
            ("a/low", "pub struct Low(super::high::High);"),
        ]);

        assert_eq!(layered, Vec::<String>::new());
        assert!(
            cyclic[0].contains("a::high → b → a::low → a::high"),
            "{cyclic:?}"
        );
    }

    #[test]
    fn checks_only_product_crates() {
        let file = |name: &str, text: &str| (name.to_owned(), text.to_owned());
        for (name, findings) in [("ui", 1), ("server/core", 1), ("tests/sim", 0)] {
            let cyclic = [
                file(&format!("{name}/src/a.rs"), "pub struct A(crate::b::B);"),
                file(&format!("{name}/src/b.rs"), "pub struct B(crate::a::A);"),
            ];
            assert_eq!(check(&cyclic).len(), findings, "{name}");
        }
    }
}
