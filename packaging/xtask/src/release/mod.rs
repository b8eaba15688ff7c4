//! `cargo xtask release`: checks, tests and packages the current commit for all architectures.
//!
//! It neither tags nor publishes. `.github/CONTRIBUTING.md` describes the whole procedure.

mod changelog;
mod signature;
mod smoke_test;

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use clap::{Args, ValueEnum as _};

use crate::dist::{self, Architecture, Format, VERSION};
use crate::install;
use crate::workspace::{Workspace, create_empty_dir, execute, read, remove_dir, write};

use changelog::{CHANGELOG, DEBIAN_CHANGELOG, Entry};
pub(crate) use signature::SSH_KEYGEN;

const NOTES: &str = "RELEASE_NOTES.md";

#[derive(Debug, Default, Args)]
pub(crate) struct Options {
    /// Do not run the two test tiers; each packaged binary is still started
    #[arg(long)]
    skip_tests: bool,
    /// Sign the checksums with this SSH private key, or with the key in ssh-agent that has this public key
    #[arg(long, value_name = "FILE")]
    signing_key: Option<PathBuf>,
    /// Build this existing tag; fails unless it names the version, the changelog is dated, and HEAD is its commit
    #[arg(long)]
    tag: Option<String>,
}

/// Collects packages, checksums, their signature and release notes in `target/packages/kvorum-VERSION`.
pub(crate) fn run(repo: &Workspace, options: &Options) -> Result<()> {
    let commit = clean_commit(repo)?;
    let text = |name: &str| -> Result<String> {
        String::from_utf8(read(&repo.path().join(name))?)
            .with_context(|| format!("{name} is not UTF-8"))
    };
    let entry = changelog::check(VERSION, &text(CHANGELOG)?, &text(DEBIAN_CHANGELOG)?)?;
    if let Some(tag) = &options.tag {
        check_tag(tag, &entry)?;
        let tagged = git(repo, &["rev-parse", &format!("refs/tags/{tag}^{{commit}}")])?;
        ensure!(tagged == commit, "HEAD is not the commit of {tag}");
    }

    // A failed run must not leave the files of an earlier one.
    let out = repo.target("packages").join(format!("kvorum-{VERSION}"));
    remove_dir(&out)?;

    // Report an unusable key or a missing cross compiler before the tests, which take long.
    if let Some(key) = &options.signing_key {
        install::required(repo, &[SSH_KEYGEN])?;
        signature::check_key(key, &repo.target("signing-check"))?;
    }
    for architecture in &Architecture::ALL {
        install::optional(repo, &architecture.tools());
        architecture.check_toolchain(repo)?;
    }

    if !options.skip_tests {
        eprintln!("\n==> both test tiers");
        execute(repo.command(repo.path().join(".ci/run")).arg("--all"))
            .context("the tests failed")?;
        execute(&mut repo.cargo(&["xtask", "conformance"]))?;
    }

    let mut package_dirs = Vec::new();
    for architecture in &Architecture::ALL {
        eprintln!("\n==> packages for {}", architecture.name);
        let binary = dist::build_binary(repo, architecture)?;
        let dir = dist::package(repo, &binary, Format::value_variants())?;
        smoke_test::run(repo, architecture, &dir)
            .with_context(|| format!("the {} binary failed the smoke test", architecture.name))?;
        package_dirs.push(dir);
    }

    ensure!(
        clean_commit(repo)? == commit,
        "HEAD changed during the build\nRun the command again."
    );

    eprintln!("\n==> release");
    collect(&package_dirs, &out)?;
    write(&out.join(NOTES), entry.release_notes(&commit))?;
    if let Some(key) = &options.signing_key {
        signature::sign(key, &out)?;
    }

    eprintln!("\nrelease files: {}", out.display());
    eprintln!("{}", next_steps(&entry, &commit, options));
    Ok(())
}

/// Fails unless the tag is the one of this changelog entry, and the entry has a date.
fn check_tag(tag: &str, entry: &Entry) -> Result<()> {
    let version = &entry.version;
    ensure!(
        tag == format!("v{version}"),
        "the tag {tag} does not match the version {version}"
    );
    ensure!(entry.is_dated, "{CHANGELOG} has no date for {version}");
    Ok(())
}

/// Returns the hash of `HEAD`. Fails if the working tree has uncommitted changes or untracked files.
fn clean_commit(repo: &Workspace) -> Result<String> {
    let changes = git(repo, &["status", "--porcelain", "--untracked-files=normal"])?;
    ensure!(
        changes.is_empty(),
        "the working tree is not clean:\n{changes}\nCommit or remove these changes."
    );

    git(repo, &["rev-parse", "HEAD"])
}

/// Runs git and returns its output.
fn git(repo: &Workspace, arguments: &[&str]) -> Result<String> {
    let output = repo
        .command("git")
        .args(arguments)
        .output()
        .context("failed to start git")?;
    ensure!(
        output.status.success(),
        "`git {}` failed: {}",
        arguments.join(" "),
        String::from_utf8_lossy(&output.stderr).trim_end()
    );

    Ok(String::from_utf8(output.stdout)?.trim_end().to_owned())
}

/// Copies the packages of all architectures to `out`, with one checksum file.
fn collect(package_dirs: &[PathBuf], out: &Path) -> Result<()> {
    create_empty_dir(out)?;

    for dir in package_dirs {
        let files = fs::read_dir(dir);
        for file in files.with_context(|| format!("failed to list {}", dir.display()))? {
            let file = file?;
            if file.file_name().to_string_lossy().starts_with("kvorum") {
                fs::copy(file.path(), out.join(file.file_name()))
                    .with_context(|| format!("failed to copy {}", file.path().display()))?;
            }
        }
    }

    dist::write_checksums(out)
}

/// Returns the steps that are left to the maintainer.
fn next_steps(entry: &Entry, commit: &str, options: &Options) -> String {
    let version = &entry.version;
    let mut steps = Vec::new();

    if options.skip_tests {
        steps.push("Run `.ci/run --all` on this commit: the tests were skipped.".to_owned());
    }

    if options.signing_key.is_none() {
        steps.push(format!(
            "The checksums are not signed. In the release directory, run: {}",
            signature::manual_command()
        ));
    }

    if entry.is_dated {
        if options.tag.is_none() {
            steps.push(format!(
                "git tag --annotate --message 'kvorum {version}' v{version} {commit}"
            ));
            steps.push(format!("git push REMOTE v{version}"));
        }
        steps.push(format!(
            "Publish the release files, with {NOTES} as the announcement."
        ));
    } else {
        steps.push(format!(
            "This is a release candidate. Replace \"Unreleased\" in {CHANGELOG} with the date, and commit."
        ));
        steps.push(format!(
            "Run `cargo xtask release` again, then tag that commit as v{version} and publish its files."
        ));
    }

    format!(
        "Nothing was tagged or published. Next steps:\n  {}",
        steps.join("\n  ")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(is_dated: bool) -> Entry {
        Entry {
            version: "1.2.3".to_owned(),
            is_dated,
            body: "- A change.".to_owned(),
        }
    }

    #[test]
    fn only_a_dated_release_gets_a_tag_command() {
        let tag = "git tag --annotate --message 'kvorum 1.2.3' v1.2.3 abc";
        assert!(next_steps(&entry(true), "abc", &Options::default()).contains(tag));
        assert!(!next_steps(&entry(false), "abc", &Options::default()).contains("git tag"));
    }

    #[test]
    fn tag_must_name_a_dated_version() {
        check_tag("v1.2.3", &entry(true)).expect("a matching tag");
        check_tag("v1.2.4", &entry(true)).expect_err("another version");
        check_tag("v1.2.3", &entry(false)).expect_err("a release candidate");
    }

    #[test]
    fn skipped_tests_are_reported() {
        let mut options = Options::default();
        assert!(!next_steps(&entry(true), "abc", &options).contains("tests were skipped"));

        options.skip_tests = true;
        assert!(next_steps(&entry(true), "abc", &options).contains("tests were skipped"));
    }

    #[test]
    fn missing_signature_is_reported() {
        let mut options = Options::default();
        assert!(next_steps(&entry(true), "abc", &options).contains("not signed"));

        options.signing_key = Some("key".into());
        assert!(!next_steps(&entry(true), "abc", &options).contains("not signed"));
    }
}
