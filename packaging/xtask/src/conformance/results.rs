//! The output of a Go test, compared with the list of expected failures.

use std::collections::BTreeSet;
use std::fmt;
use std::ops::AddAssign;

/// Numbers of top-level tests by their outcome.
#[derive(Debug, Default)]
pub(super) struct Tally {
    passed: usize,
    skipped: usize,
    expected: usize,
    pub(super) unexpected: usize,
    /// Not run, because they are listed as failures.
    left_out: usize,
    /// Run without their listed subtests. They also count by their outcome.
    partial: usize,
}

impl Tally {
    pub(super) fn left_out() -> Self {
        Self {
            left_out: 1,
            ..Self::default()
        }
    }

    pub(super) const fn with_subtests_left_out(self) -> Self {
        Self { partial: 1, ..self }
    }
}

impl AddAssign for Tally {
    fn add_assign(&mut self, other: Self) {
        self.passed += other.passed;
        self.skipped += other.skipped;
        self.expected += other.expected;
        self.unexpected += other.unexpected;
        self.left_out += other.left_out;
        self.partial += other.partial;
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} passed, {} skipped themselves, {} failed as expected, {} failed",
            self.passed, self.skipped, self.expected, self.unexpected
        )?;
        if self.left_out + self.partial == 0 {
            return Ok(());
        }
        write!(
            f,
            "; {} listed failures were left out, and the listed subtests of {} more tests (--listed-failures runs them)",
            self.left_out, self.partial
        )
    }
}

/// Names of the form `package/Test/subtest`. Each covers its subtests.
#[derive(Debug, Default)]
pub(super) struct ExpectedFailures(Vec<String>);

impl ExpectedFailures {
    pub(super) fn parse(text: &str) -> Self {
        let names = text
            .lines()
            .filter(|line| !line.is_empty() && !line.starts_with('#'));
        Self(names.map(str::to_owned).collect())
    }

    /// Returns `true` if a top-level test may fail as a whole.
    pub(super) fn lists(&self, package: &str, test: &str) -> bool {
        self.0.contains(&format!("{package}/{test}"))
    }

    /// Returns the pattern for Go's `-test.skip` that matches the listed subtests of a test; `None` if there are none.
    pub(super) fn subtest_pattern(&self, package: &str, test: &str) -> Option<String> {
        let prefix = format!("{package}/{test}/");
        let subtests = self.0.iter().filter_map(|name| name.strip_prefix(&prefix));

        // Go matches each level of a name with its own expression.
        let pattern =
            |subtest: &str| format!(r"^{test}$/^\Q{}\E$", subtest.replace('/', r"\E$/^\Q"));
        let patterns: Vec<String> = subtests.map(pattern).collect();
        (!patterns.is_empty()).then(|| patterns.join("|"))
    }

    /// Counts one top-level test by its verbose output, and prints all but a plain success.
    pub(super) fn judge(
        &self,
        package: &str,
        test: &str,
        output: &str,
        has_succeeded: bool,
    ) -> Tally {
        let mut tally = Tally::default();
        let name = format!("{package}/{test}");
        if has_succeeded && names_after("--- SKIP:", output).contains(test) {
            eprintln!("skipped: {name}");
            tally.skipped = 1;
        } else if has_succeeded {
            if self.0.iter().any(|listed| covers(&name, listed)) {
                eprintln!("passed, but is listed as a failure: {name}");
            }
            tally.passed = 1;
        } else {
            for failed in failed_tests(test, output) {
                let failed = format!("{package}/{failed}");
                if !self.0.iter().any(|listed| covers(listed, &failed)) {
                    eprintln!("FAILED: {failed}");
                    tally.unexpected = 1;
                }
            }
            tally.expected = 1 - tally.unexpected;
        }
        tally
    }
}

fn covers(parent: &str, name: &str) -> bool {
    name.strip_prefix(parent)
        .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

fn names_after<'a>(marker: &str, output: &'a str) -> BTreeSet<&'a str> {
    let rests = output
        .lines()
        .filter_map(|line| line.trim_start().strip_prefix(marker));
    rests
        .filter_map(|rest| rest.split_whitespace().next())
        .collect()
}

/// Returns the innermost tests that have failed. After a panic or a timeout, others have not run, so it is all of `test`.
fn failed_tests<'a>(test: &'a str, output: &'a str) -> Vec<&'a str> {
    let failed = names_after("--- FAIL:", output);
    if failed.is_empty() || !output.lines().any(|line| line == "FAIL") {
        return vec![test];
    }

    let is_innermost = |name: &&str| {
        !failed
            .iter()
            .any(|other| other != name && covers(name, other))
    };
    failed.iter().copied().filter(is_innermost).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pattern_has_the_listed_subtests_of_one_test() {
        let expected =
            ExpectedFailures::parse("e2e/TestA/a.b/c\ne2e/TestA/d\ne2e/TestAB/e\ne2e/TestC\n");

        assert_eq!(
            expected.subtest_pattern("e2e", "TestA").as_deref(),
            Some(r"^TestA$/^\Qa.b\E$/^\Qc\E$|^TestA$/^\Qd\E$")
        );
        assert_eq!(expected.subtest_pattern("e2e", "TestC"), None);
    }

    #[test]
    fn only_listed_failures_are_expected() {
        let expected = ExpectedFailures::parse("# Reason.\ne2e/TestA/one\n");
        let is_expected =
            |output: &str| expected.judge("e2e", "TestA", output, false).unexpected == 0;
        let failure = |subtest| format!("--- FAIL: TestA (1s)\n  --- FAIL: TestA/{subtest} (1s)\n");

        assert!(is_expected(&(failure("one") + "FAIL\n")));
        assert!(is_expected(&(failure("one/deeper") + "FAIL\n")));
        assert!(!is_expected(&(failure("one_more") + "FAIL\n")));
        assert!(!is_expected(&(failure("one") + "panic: nil pointer\n")));
        assert!(!is_expected("panic: test timed out\n"));
    }
}
