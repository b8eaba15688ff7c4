//! Collects the license texts and copyright notices that must accompany the binary.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use serde_json::Value;

use super::Architecture;
use crate::workspace::{Workspace, create_empty_dir, read, stdout, write};

const INTRODUCTION: &str = "\
kvorum contains the following software of third parties. Each text follows the names of the libraries to which it
applies. The notices of the Rust standard library are in RUST-NOTICES.html.
";
/// Libraries that the Rust target links besides the crates, with their license texts in the toolchain.
const RUNTIME: [(&str, &[&str]); 2] = [
    (
        "musl (MIT), Copyright (c) 2005-2020 Rich Felker, et al.",
        &["MIT"],
    ),
    (
        "LLVM libunwind and compiler-rt (Apache-2.0 WITH LLVM-exception)",
        &["Apache-2.0", "LLVM-exception"],
    ),
];
/// Prefixes of the names of files with notices, in upper case.
const FILE_PREFIXES: [&str; 5] = ["COPYING", "COPYRIGHT", "LICENCE", "LICENSE", "NOTICE"];

/// Creates a directory with kvorum's license and the notices of everything that the server and its console link.
pub(super) fn stage(repo: &Workspace, architecture: &Architecture, to: &Path) -> Result<()> {
    let sysroot = stdout(repo.command("rustc").arg("--print=sysroot"))?;
    let rust_docs = Path::new(sysroot.trim()).join("share/doc/rust");
    let standard_text = |license: &str| rust_docs.join(format!("licenses/{license}.txt"));

    let mut libraries = Vec::new();
    for (title, licenses) in RUNTIME {
        let files = licenses.iter().copied().map(standard_text).collect();
        libraries.push((title.to_owned(), files));
    }

    let font_license = repo.path().join("assets/inter-LICENSE.txt");
    libraries.push(("Inter typeface (OFL-1.1)".to_owned(), vec![font_license]));

    for package in linked_crates(repo, architecture)? {
        let title = title(&package);
        let manifest = Path::new(field(&package, "manifest_path"));
        let mut files = notice_files(&manifest.with_file_name(""))?;

        // Some crates only name their license.
        if files.is_empty() {
            let mut texts = alternatives(field(&package, "license")).map(standard_text);
            let text = texts.find(|path| path.exists());
            files.push(text.with_context(|| format!("found no license text for {title}"))?);
        }
        libraries.push((title, files));
    }

    create_empty_dir(to)?;
    write(&to.join("LICENSE"), read(&repo.path().join("LICENSE"))?)?;
    write(&to.join("THIRD-PARTY-NOTICES"), render(&libraries)?)?;
    let rust_notices = read(&rust_docs.join("COPYRIGHT-library.html"))?;
    write(&to.join("RUST-NOTICES.html"), rust_notices)
}

/// Returns cargo's metadata of the third-party crates in the binary.
fn linked_crates(repo: &Workspace, architecture: &Architecture) -> Result<Vec<Value>> {
    // Unlike `cargo metadata`, this resolves the features of one package, as the build does.
    let mut linked = BTreeSet::new();
    for (package, target) in [
        ("kvorum", architecture.target),
        ("kvorum-ui", "wasm32-unknown-unknown"),
    ] {
        let mut tree = repo.cargo(&["tree", "--locked", "--prefix=none", "--color=never"]);
        tree.arg("--edges=normal,no-proc-macro");
        tree.args(["--package", package, "--target", target]);
        linked.extend(stdout(&mut tree)?.lines().map(str::to_owned));
    }

    let mut packages = super::locked_packages(repo)?;

    // The lines of our own crates do not match, because they end with a path.
    packages.retain(|package| linked.contains(&name_and_version(package)));
    Ok(packages)
}

fn field<'a>(package: &'a Value, name: &str) -> &'a str {
    package[name].as_str().unwrap_or_default()
}

fn name_and_version(package: &Value) -> String {
    format!("{} v{}", field(package, "name"), field(package, "version"))
}

/// Names a crate, its license and its authors, whom a standard license text does not mention.
fn title(package: &Value) -> String {
    let name = format!(
        "{} ({})",
        name_and_version(package),
        field(package, "license")
    );
    let authors = package["authors"].as_array().into_iter().flatten();

    let mut parts = vec![name.as_str()];
    parts.extend(authors.filter_map(Value::as_str));
    parts.join(", ")
}

/// Returns the licenses of an SPDX expression that are sufficient by themselves.
fn alternatives(expression: &str) -> impl Iterator<Item = &str> {
    let choices = expression.split(" OR ").flat_map(|part| part.split('/'));
    choices.filter(|_| !expression.contains(" AND "))
}

/// Searches a crate for notices. Those of bundled code, such as mimalloc's, are in subdirectories.
fn notice_files(dir: &Path) -> Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(dir).with_context(|| format!("failed to list {}", dir.display()))? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().to_uppercase();
        if entry.file_type()?.is_dir() {
            files.extend(notice_files(&entry.path())?);
        } else if FILE_PREFIXES.iter().any(|prefix| name.starts_with(prefix)) {
            files.push(entry.path());
        }
    }
    Ok(files)
}

/// Prints each distinct text once, below the titles of its libraries.
fn render(libraries: &[(String, Vec<PathBuf>)]) -> Result<String> {
    let mut titles_by_text: BTreeMap<String, BTreeSet<&str>> = BTreeMap::new();
    for (title, files) in libraries {
        for file in files {
            let text = String::from_utf8_lossy(&read(file)?)
                .trim()
                .replace('\r', "");
            titles_by_text.entry(text).or_default().insert(title);
        }
    }

    let mut notices = INTRODUCTION.to_owned();
    for (text, titles) in titles_by_text {
        writeln!(notices, "\n{:=<80}", "")?;
        for title in titles {
            writeln!(notices, "{title}")?;
        }
        writeln!(notices, "{:-<80}\n{text}", "")?;
    }
    Ok(notices)
}
