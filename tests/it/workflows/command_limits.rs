//! The limits that the manual states for commands, each at its value and just above.

use std::fs;
use std::process::Output;

use kvorum_tests::cli::{Host, output, succeeded, text};
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;

/// A member, and an application that reaches it through the client port.
struct Site {
    dir: TestDir,
    member: Member,
}

impl Site {
    fn start(flags: &[&str]) -> Self {
        let dir = TestDir::new("command-limits");
        let member = Member::with_ca(&dir, "a").flags(flags).started();
        member.wait_for_ca();
        member.issue(&dir.path().join("app"), "app", &["--all-keys"]);
        Self { dir, member }
    }

    fn write(&self, name: &str, content: &str) {
        fs::write(self.dir.path().join(name), content).expect("written");
    }

    fn run_as_application(&self, line: &str) -> Output {
        let mut command = Host::LOCAL.kvorum(&Vec::from_iter(line.split(' ')));
        command.env("KVORUM_CLIENT_CONFIG", "app/client.toml");
        output(command.current_dir(self.dir.path()))
    }

    fn run(&self, line: &str) -> Output {
        let mut command = self.member.cli(&Vec::from_iter(line.split(' ')));
        output(command.current_dir(self.dir.path()))
    }
}

#[test]
fn operations_accept_1000_exclusions_of_40_kib() {
    let site = Site::start(&[]);
    let key = |number| format!("/shop/{number:034}");
    let file =
        |value| String::from_iter((0..=1000).map(|number| format!("{}: {value}\n", key(number))));
    let exclusions =
        |count| String::from_iter((0..count).map(|number| format!(" --exclude={}", key(number))));

    site.write("old.yaml", &file("old"));
    site.write("new.yaml", &file("new"));
    succeeded(&site.run("keys import old.yaml")).expect("imported");
    let listing: serde_json::Value = text(&site.run("keys list --json")).parse().expect("JSON");
    let rollback = format!(
        "rollback /shop/ --prefix --revision {} --overwrite",
        listing["revision"]
    );

    for (operation, result) in [
        ("import new.yaml --overwrite", "1 changed"),
        (&rollback, "1 overwritten"),
        ("copy /shop/ /copy/ --prefix", "1 created"),
        ("rename /shop/ /moved/ --prefix", "1 renamed"),
    ] {
        let run = |count| {
            succeeded(
                &site.run_as_application(&format!("keys {operation} -y{}", exclusions(count))),
            )
        };
        let error = run(1001).expect_err(operation);
        assert!(
            error.contains("the limit is 1000 exclusions"),
            "{operation}: {error}"
        );

        let done = run(1000).unwrap_or_else(|error| panic!("{operation}: {error}"));
        assert!(done.contains(&format!(" {result}")), "{operation}: {done}");
    }
}

#[test]
fn lifetimes_values_and_previews_reach_their_limits() {
    let site = Site::start(&[]);
    let prefixes = |bytes: usize| {
        let list = serde_json::json!(Vec::from_iter(
            (0..320).map(|number| format!("{number:096}/"))
        ));
        format!(
            "[{}{}",
            " ".repeat(bytes - list.to_string().len()),
            &list.to_string()[1..]
        )
    };
    site.write("largest", &prefixes(32 << 10));
    site.write("larger", &prefixes((32 << 10) + 1));

    for (line, largest, larger) in [
        ("token create --ttl=", "24h", "86401s"),
        ("app add till --prefix /till/ --ttl=", "3650d", "3651d"),
        (
            "config set --from-file masked-prefixes=",
            "largest",
            "larger",
        ),
    ] {
        succeeded(&site.run(&format!("{line}{larger}"))).expect_err(line);
        succeeded(&site.run(&format!("{line}{largest}"))).expect(line);
    }

    // The diff has 200 keys of each kind.
    let file = |folder: &str, value: &str| {
        String::from_iter((0..201).map(|number| format!("/d/{folder}/{number}: {value}\n")))
    };
    site.write(
        "before.yaml",
        &(file("changed", "before") + &file("deleted", "gone")),
    );
    site.write(
        "after.yaml",
        &(file("changed", "after") + &file("new", "added")),
    );
    succeeded(&site.run("keys import before.yaml")).expect("imported");

    let diff = text(&site.run("keys import after.yaml --prefix /d/ --prune --dry-run"));
    for line in ["+after", "-gone", "+added"] {
        assert_eq!(
            diff.lines().filter(|shown| *shown == line).count(),
            200,
            "{line}: {diff}"
        );
    }
}

#[test]
#[ignore = "slow tier"]
fn import_accepts_a_line_of_32_mib() {
    let site = Site::start(&["--max-request-bytes=64MiB", "--memory-limit=2GiB"]);
    let line = |bytes: usize| format!("k: {}\n", "v".repeat(bytes - "k: \n".len()));

    site.write("larger.yaml", &line(33 << 20));
    let error = succeeded(&site.run("keys import larger.yaml")).expect_err("too large");
    assert!(error.contains("32 MiB"), "{error}");

    site.write("largest.yaml", &line(32 << 20));
    succeeded(&site.run("keys import largest.yaml")).expect("imported");
}
