//! Reads the newest entries of `CHANGELOG.md` and of the Debian changelog.

use anyhow::{Context, Result, ensure};

/// Path of the changelog in the repository.
pub(super) const CHANGELOG: &str = "CHANGELOG.md";
/// Path of the Debian package's changelog in the repository.
pub(super) const DEBIAN_CHANGELOG: &str = "packaging/debian/changelog";

/// Section of the changelog for one version.
#[derive(Debug)]
pub(super) struct Entry {
    pub(super) version: String,
    /// False while the heading has `Unreleased` instead of a date.
    pub(super) is_dated: bool,
    /// Markdown below the heading.
    pub(super) body: String,
}

impl Entry {
    /// Returns the entry as a document of its own.
    pub(super) fn release_notes(&self, commit: &str) -> String {
        let suffix = if self.is_dated { "" } else { " (unreleased)" };
        format!(
            "# kvorum {}{suffix}\n\nBuilt from commit {commit}.\n\n{}\n",
            self.version, self.body
        )
    }
}

/// Returns the newest entry of the changelog. Fails unless both changelogs start with `version`.
pub(super) fn check(version: &str, changelog: &str, debian_changelog: &str) -> Result<Entry> {
    let entry = newest_entry(changelog)?;
    let debian = debian_version(debian_changelog).with_context(|| {
        format!("{DEBIAN_CHANGELOG} does not start with `kvorum (VERSION-REVISION)`")
    })?;

    ensure!(
        entry.version == version && debian == version,
        "the versions differ: Cargo.toml has {version}, {CHANGELOG} has {}, and {DEBIAN_CHANGELOG} has {debian}",
        entry.version
    );
    Ok(entry)
}

/// Parses the first section that is not empty, so an empty `## [Unreleased]` may precede it.
fn newest_entry(changelog: &str) -> Result<Entry> {
    let (heading, body) = changelog
        .split("\n## ")
        .skip(1)
        .filter_map(|section| section.split_once('\n'))
        .find(|(_, body)| !body.trim().is_empty())
        .with_context(|| format!("{CHANGELOG} lists no changes"))?;

    let (version, date) = heading
        .strip_prefix('[')
        .and_then(|rest| rest.split_once("] - "))
        .filter(|(_, date)| *date == "Unreleased" || is_date(date))
        .with_context(|| {
            format!(
                "invalid heading in {CHANGELOG}: {heading}\n\
                 Use `## [VERSION] - YYYY-MM-DD` or `## [VERSION] - Unreleased`."
            )
        })?;

    Ok(Entry {
        version: version.to_owned(),
        is_dated: is_date(date),
        body: body.trim().to_owned(),
    })
}

/// Returns `true` if the text has the form `YYYY-MM-DD`.
fn is_date(text: &str) -> bool {
    text.replace(|c: char| c.is_ascii_digit(), "0") == "0000-00-00"
}

/// Returns the upstream version of the first entry, in Cargo's notation: Debian starts a pre-release with `~`.
fn debian_version(changelog: &str) -> Option<String> {
    let (version, _) = changelog.strip_prefix("kvorum (")?.split_once(')')?;
    let (upstream, _revision) = version.rsplit_once('-')?;
    Some(upstream.replace('~', "-"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "# Changelog\n\n## [Unreleased]\n\n## [0.2.0] - 2027-03-01\n\n### Added\n\n- New.\n\n\
                        ## [0.1.0] - 2027-01-01\n\n- Old.\n";
    const DEBIAN: &str = "kvorum (0.2.0-1) unstable; urgency=medium\n";

    #[test]
    fn release_notes_contain_only_the_newest_entry() {
        let entry = check("0.2.0", TEXT, DEBIAN).expect("the versions agree");
        assert_eq!(
            entry.release_notes("abc"),
            "# kvorum 0.2.0\n\nBuilt from commit abc.\n\n### Added\n\n- New.\n"
        );
    }

    #[test]
    fn each_version_must_match() {
        check("0.1.0", TEXT, DEBIAN).expect_err("Cargo.toml differs");
        check("0.2.0", &TEXT.replace("0.2.0", "0.3.0"), DEBIAN).expect_err("the changelog differs");
        check("0.2.0", TEXT, "kvorum (0.1.0-1)").expect_err("the Debian changelog differs");

        let debian = debian_version("kvorum (0.2.0~rc.1-2) unstable");
        assert_eq!(debian.as_deref(), Some("0.2.0-rc.1"));
    }

    #[test]
    fn heading_needs_a_version_and_a_date_or_unreleased() {
        let parse =
            |heading: &str| newest_entry(&format!("# Changelog\n\n## {heading}\n\n- New.\n"));

        let candidate = parse("[0.2.0] - Unreleased").expect("a valid heading");
        assert!(!candidate.is_dated);

        for heading in ["[Unreleased]", "[0.2.0]", "[0.2.0] - soon"] {
            parse(heading).expect_err(heading);
        }
    }

    #[test]
    fn versions_in_the_repository_agree() {
        let changelog = include_str!("../../../../CHANGELOG.md");
        let debian = include_str!("../../../debian/changelog");

        // Between releases, the first section collects changes that have no version yet.
        let versioned = changelog.replace("## [Unreleased]\n", "");
        check(env!("CARGO_PKG_VERSION"), &versioned, debian).expect("the versions agree");
    }
}
