//! Runs the usual linter on each JavaScript, Python, Go and shell file, and the usual type checker on those that are not
//! tests. The files in [`UNCHECKED`] predate these checks.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{BufRead as _, BufReader};
use std::path::Path;

use anyhow::{Context, Result, ensure};

use crate::install::{self, GO, NODE, NPM, Tool};
use crate::workspace::{Workspace, execute, read, stdout, write};

/// List of the files to leave out. It only shrinks.
const UNCHECKED: &str = "packaging/lint/unchecked.txt";
/// Directory with the configuration and the packages of ESLint and TypeScript.
const NODE_PACKAGE: &str = "packaging/lint";

const MYPY: Tool = Tool::conda_forge("mypy", "mypy");
const RUFF: Tool = Tool::conda_forge("ruff", "ruff");
const SHELLCHECK: Tool = Tool::conda_forge("shellcheck", "shellcheck");

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Language {
    Go,
    JavaScript,
    Python,
    Shell,
}

impl Language {
    /// Recognizes a file by its extension, or else by the interpreter in its first line.
    fn of(path: &Path, first_line: &str) -> Option<Self> {
        let by_extension = match path.extension().and_then(|extension| extension.to_str()) {
            Some("go") => Some(Self::Go),
            Some("cjs" | "js" | "mjs") => Some(Self::JavaScript),
            Some("py") => Some(Self::Python),
            Some("bash" | "sh") => Some(Self::Shell),
            _ => None,
        };

        by_extension.or_else(|| {
            let mut words = first_line.strip_prefix("#!")?.split(['/', ' ']);
            words.find_map(|word| match word.trim() {
                "node" => Some(Self::JavaScript),
                "python" | "python3" => Some(Self::Python),
                "bash" | "dash" | "sh" => Some(Self::Shell),
                _ => None,
            })
        })
    }
}

/// Checks the files of all languages, even if those of one have findings.
pub(super) fn check(repo: &Workspace) -> Result<()> {
    let mut result = Ok(());
    for (language, files) in files_to_check(repo)? {
        let files: Vec<&str> = files.iter().map(String::as_str).collect();
        let checked = match language {
            Language::Go => check_go(repo, &files),
            Language::JavaScript => check_javascript(repo, &files),
            Language::Python => check_python(repo, &files),
            Language::Shell => check_shell(repo, &files),
        };
        result = result.and(checked);
    }
    result
}

/// Returns the paths from the root of the repository, including those that are not committed yet.
fn files_to_check(repo: &Workspace) -> Result<BTreeMap<Language, Vec<String>>> {
    let unchecked = String::from_utf8(read(&repo.path().join(UNCHECKED))?)?;
    let mut unchecked: BTreeSet<_> = unchecked
        .lines()
        .filter(|line| !line.starts_with('#'))
        .collect();

    let list = [
        "ls-files",
        "-z",
        "--cached",
        "--others",
        "--exclude-standard",
    ];
    let listed = stdout(repo.command("git").args(list))?;

    let mut files: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for name in listed.split_terminator('\0') {
        let path = repo.path().join(name);
        if !path.is_file() || unchecked.remove(name) {
            continue;
        }

        if let Some(language) = Language::of(&path, &first_line(&path)?) {
            files.entry(language).or_default().push(name.to_owned());
        }
    }

    ensure!(
        unchecked.is_empty(),
        "{UNCHECKED} lists files that do not exist: {unchecked:?}"
    );
    Ok(files)
}

fn first_line(path: &Path) -> Result<String> {
    let mut line = Vec::new();
    File::open(path)
        .and_then(|file| BufReader::new(file).read_until(b'\n', &mut line))
        .with_context(|| format!("failed to read {}", path.display()))?;
    Ok(String::from_utf8_lossy(&line).into_owned())
}

fn without_tests<'a>(files: &[&'a str]) -> Vec<&'a str> {
    let is_test = |file: &str| file.split('/').any(|part| part == "tests");
    files
        .iter()
        .copied()
        .filter(|file| !is_test(file))
        .collect()
}

/// `go vet` also checks the types. It takes whole packages.
fn check_go(repo: &Workspace, files: &[&str]) -> Result<()> {
    install::required(repo, &[GO])?;

    let packages: BTreeSet<_> = files
        .iter()
        .map(|file| repo.path().join(file).with_file_name(""))
        .collect();
    packages
        .iter()
        .map(|package| execute(repo.command("go").arg("-C").arg(package).arg("vet")))
        .fold(Ok(()), Result::and)
}

fn check_javascript(repo: &Workspace, files: &[&str]) -> Result<()> {
    install_node_package(repo)?;
    let package = repo.path().join(NODE_PACKAGE);
    let command = |name: &str| repo.command(package.join("node_modules/.bin").join(name));

    let mut eslint = command("eslint");
    eslint
        .arg("--config")
        .arg(package.join("eslint.config.mjs"));
    let linted = execute(eslint.arg("--max-warnings=0").args(files));

    let sources = without_tests(files);
    if sources.is_empty() {
        return linted;
    }

    let mut tsc = command("tsc");
    tsc.args(["--allowJs", "--checkJs", "--noEmit", "--strict"]);
    tsc.args(["--module", "nodenext", "--skipLibCheck", "--typeRoots"]);
    tsc.arg(package.join("node_modules/@types"));
    linted.and(execute(tsc.args(sources)))
}

fn install_node_package(repo: &Workspace) -> Result<()> {
    install::required(repo, &[NODE, NPM])?;

    let package = repo.path().join(NODE_PACKAGE);
    let wanted = read(&package.join("package-lock.json"))?;
    let installed = package.join("node_modules/.installed");
    if fs::read(&installed).is_ok_and(|lock_file| lock_file == wanted) {
        return Ok(());
    }

    let mut npm = repo.command("npm");
    npm.args(["ci", "--no-audit", "--no-fund"]);
    execute(npm.current_dir(package))?;
    write(&installed, wanted)
}

fn check_python(repo: &Workspace, files: &[&str]) -> Result<()> {
    install::required(repo, &[RUFF])?;
    let linted = execute(
        repo.command("ruff")
            .args(["check", "--no-cache"])
            .args(files),
    );

    // One at a time, because scripts in different directories can have the same name.
    let check_types = |file| {
        install::required(repo, &[MYPY])?;
        let mut mypy = repo.command("mypy");
        mypy.args(["--strict", "--follow-imports=silent", "--cache-dir"]);
        execute(mypy.arg(repo.target("mypy")).arg(file))
    };
    let sources = without_tests(files).into_iter();
    sources.map(check_types).fold(linted, Result::and)
}

fn check_shell(repo: &Workspace, files: &[&str]) -> Result<()> {
    install::required(repo, &[SHELLCHECK])?;
    execute(repo.command("shellcheck").args(files))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recognizes_files_by_extension_or_interpreter() {
        for (path, first_line, expected) in [
            ("a/main.go", "package main", Some(Language::Go)),
            ("tour.mjs", "// Tour", Some(Language::JavaScript)),
            ("load", "#!/usr/bin/env python3\n", Some(Language::Python)),
            ("postinst", "#!/bin/sh -e\n", Some(Language::Shell)),
            (".ci/run", "#!/usr/bin/env bash\n", Some(Language::Shell)),
            ("lib.rs", "#![no_std]\n", None),
            ("notes", "run it with sh\n", None),
        ] {
            assert_eq!(
                Language::of(Path::new(path), first_line),
                expected,
                "{path}"
            );
        }
    }

    #[test]
    fn checks_no_types_in_tests() {
        let files = ["tests/a.py", "server/x/tests/b.py", "packaging/tests.py"];
        assert_eq!(without_tests(&files), ["packaging/tests.py"]);
    }
}
