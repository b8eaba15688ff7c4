//! Finds the paths that the modules of a crate use, and resolves each to the module that defines the item.

use std::collections::{BTreeMap, BTreeSet};

use proc_macro2::{TokenStream, TokenTree};
use syn::spanned::Spanned as _;
use syn::visit::{self, Visit};

/// Maximum length of a chain of re-exports.
const REEXPORTS_MAX: usize = 16;

/// Absolute path of a module without `crate`; empty for the root.
pub(super) type ModulePath = Vec<String>;

/// Use of an item of the same crate.
pub(super) struct Import {
    pub(super) from: ModulePath,
    /// Module that defines the item.
    pub(super) to: ModulePath,
    /// File, line and the path as it is written.
    pub(super) location: String,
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

/// Returns the imports of the crate with these paths and texts, except those of its tests.
pub(super) fn read(files: &[(&str, &str)]) -> Vec<Import> {
    let mut modules = Modules::default();
    for (file, text) in files {
        let parsed = syn::parse_file(text).unwrap_or_else(|error| panic!("{file}: {error}"));
        let mut reader = Reader {
            modules: &mut modules,
            file,
            path: module_path(file),
        };
        reader.enter();
        reader.visit_file(&parsed);
    }

    modules.imports()
}

/// Returns the path of the module in a file such as `server/database/core/src/mvcc/store.rs`.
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

    fn imports(&self) -> Vec<Import> {
        let mut imports = Vec::new();
        for (path, module) in self.all.iter().filter(|(path, _)| !self.is_for_tests(path)) {
            for used in &module.used {
                if let Some(to) = self.resolve(path, &used.segments) {
                    let written = used.segments.join("::");
                    imports.push(Import {
                        from: path.clone(),
                        to,
                        location: format!("{}:{} uses {written}", module.file, used.line),
                    });
                }
            }
        }

        imports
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

            // Re-export of another crate's item, or an import of itself.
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
                let is_imported = self.all.get(at)?.imports.contains_key(name);
                path.push(name.to_owned());
                if !is_imported && !self.all.contains_key(&path) {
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
