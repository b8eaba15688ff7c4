//! Requests that are in doubt fail before the first write, and their advice works.

use std::fs;

use kvorum_tests::cli::{output, succeeded};
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;

/// Runs a command, given as words between spaces, in the test's directory.
pub(super) fn run(member: &Member, line: &str) -> Result<String, String> {
    let args: Vec<_> = line.split(' ').collect();
    succeeded(&output(member.cli(&args).current_dir(member.dir().path())))
}

fn write_file(member: &Member, text: &str) {
    fs::write(member.dir().path().join("file"), text).expect("writes");
}

pub(super) fn names(member: &Member) -> String {
    let names = member.run_ok(&["get", "--prefix", "/", "--keys-only"]);
    names.split_whitespace().collect::<Vec<_>>().join(" ")
}

fn revision(member: &Member) -> i64 {
    let list = member.admin("GET /admin/v1/keys/changes?prefix=none", None);
    list.body["revision"].as_i64().expect("a number")
}

#[track_caller]
fn assert_rejected(member: &Member, line: &str, advice: &str) {
    let before = revision(member);
    for mode in ["--dry-run", "--yes"] {
        let error = run(member, &format!("{line} {mode}")).expect_err(line);
        assert!(error.contains(advice), "{line}: {error}");
    }
    assert_eq!(revision(member), before, "{line}");
}

#[test]
fn nothing_beside_the_folder_or_in_an_exclusion_is_deleted() {
    let member = Member::plain(&TestDir::new("keys-scope")).started();
    for key in ["/shop/price", "/shop/orders/1", "/shop2/price"] {
        member.run_ok(&["put", key, "1"]);
    }
    write_file(&member, "'/shop/price': '2'");

    for command in [
        "keys import file --prune",
        "keys rollback --revision 2 --prune",
    ] {
        assert_rejected(
            &member,
            &format!("{command} --prefix /shop"),
            r#"use "/shop/""#,
        );
        assert_rejected(
            &member,
            &format!("{command} --prefix /shop/ --exclude /shop/orders"),
            "final slash",
        );
        run(
            &member,
            &format!("{command} --prefix /shop/ --exclude /shop/orders/ --yes"),
        )
        .expect(command);
    }

    assert_rejected(
        &member,
        "keys rename --prefix /shop /store",
        r#"use "/shop/""#,
    );
    assert_rejected(&member, "keys copy --prefix /shop/ /store", "with a slash");
    run(
        &member,
        "keys rename --prefix /shop/ /store/ --exclude /shop/orders/ --yes",
    )
    .expect("renames");
    assert_eq!(names(&member), "/shop/orders/1 /shop2/price /store/price");
}

#[test]
fn exclusion_without_keys_only_protects_whole_folders() {
    let member = Member::plain(&TestDir::new("keys-empty-exclusion")).started();
    let deploy = "keys import file --prefix /shop/ --prune --exclude /shop/orders/";
    write_file(
        &member,
        "/shop/mode: a\n/shop/db/old: 1\n/shop/db/eu/pool: 1\n",
    );
    run(&member, &format!("{deploy} --yes")).expect("deploys to a new site");

    write_file(&member, "/shop/db/eu/new: 1\n");
    run(&member, &format!("{deploy} --yes")).expect("prunes the folders that the file has");
    assert_eq!(names(&member), "/shop/db/eu/new");

    member.run_ok(&["put", "/shop/orders/1", "paid"]);
    for typo in ["/shop/order/", "orders/"] {
        for command in ["keys import file", "keys rollback --revision 3"] {
            let line = format!("{command} --prefix /shop/ --prune --exclude {typo}");
            assert_rejected(&member, &line, r#"whole folder "/shop/orders/""#);
        }
    }

    write_file(&member, "db/eu/new: 1\n");
    assert_rejected(&member, deploy, "write each key in full");
}

#[test]
fn plan_that_does_not_fit_keeps_its_source() {
    let flags = ["--quota-backend-bytes=4MiB", "--max-request-bytes=200000"];
    let member = Member::plain(&TestDir::new("keys-quota"))
        .flags(flags)
        .started();
    let file = |letter: &str| {
        let lines =
            (10..26).map(|number| format!("'/shop/{number}': '{}'\n", letter.repeat(96_000)));
        lines.collect::<Vec<_>>().concat()
    };

    write_file(
        &member,
        &format!("{}'/shop/z': '{}'", file("a"), "a".repeat(200_000)),
    );
    assert_rejected(&member, "keys import file", "max-request-bytes");
    run(&member, "keys import file --exclude /shop/z").expect("imports");
    let good = revision(&member);
    write_file(&member, &file("b"));
    run(&member, "keys import file --overwrite").expect("imports");

    assert_rejected(
        &member,
        &format!("keys rollback --prefix /shop/ --revision {good} --prune"),
        "keys export",
    );
    write_file(
        &member,
        &run(&member, &format!("keys export /shop/ --revision {good}")).expect("exports"),
    );
    run(
        &member,
        &format!("compaction --physical {}", revision(&member)),
    )
    .expect("compacts");
    run(&member, "keys import file --prefix /shop/ --prune --yes").expect("imports");
    assert!(run(&member, "keys export").is_ok_and(|export| export.contains(&file("a"))));
}

#[test]
fn undoing_a_rename_keeps_the_values_and_other_keys() {
    let member = Member::plain(&TestDir::new("keys-undo")).started();
    member.run_ok(&["put", "/old/a", "1"]);
    member.run_ok(&["compaction", "2"]);
    run(&member, "keys rename --prefix /old/ /new/ --yes").expect("renames");

    assert_rejected(
        &member,
        "keys rollback --prefix /new/ --undo 3",
        "could lose values",
    );

    member.run_ok(&["put", "/other", "1"]);
    run(&member, "keys rollback --prefix / --undo 3 --yes").expect("undoes");
    assert_eq!(names(&member), "/old/a /other");
}

/// Another server may listen on the default address.
#[test]
fn data_directory_of_a_stopped_member_has_no_fallback() {
    let mut member = Member::plain(&TestDir::new("keys-stopped")).started();
    member.stop();

    let error = run(&member, "del /other --command-timeout=1s").expect_err("the member is stopped");
    assert!(
        error.contains("no member responds on its socket"),
        "{error}"
    );
}

#[test]
fn key_with_the_name_of_a_folder_does_not_expose_that_folder() {
    let member = Member::plain(&TestDir::new("keys-marker")).started();
    member.run_ok(&["put", "/shop/orders", "marker"]);
    member.run_ok(&["put", "/shop/orders/1", "paid"]);

    let line = "keys rollback --prefix /shop/ --revision 2 --prune --exclude /shop/orders";

    assert_rejected(&member, line, "final slash");
}

#[test]
fn undo_does_not_silently_include_a_later_change() {
    let member = Member::plain(&TestDir::new("keys-later")).started();
    member.run_ok(&["put", "/shop/mode", "first"]);
    member.run_ok(&["put", "/shop/mode", "later"]);
    let undo = "keys rollback --prefix /shop/ --undo 2";

    assert_rejected(&member, undo, "--exclude=/shop/mode");

    run(&member, &format!("{undo} --overwrite --yes")).expect("as advised");
    assert_eq!(names(&member), "");
}

#[test]
fn undo_finds_later_changes_beyond_the_first_page_of_keys() {
    let member = Member::plain(&TestDir::new("keys-later-many")).started();
    // The keys before the changed one exceed both the number and the total length that a preview lists.
    let padding = "x".repeat(4000);
    let file =
        String::from_iter((100..399).map(|number| format!("? /shop/{number}{padding}\n: first\n")));
    write_file(&member, &(file + "/shop/399: first\n"));
    run(&member, "keys import file --yes").expect("imports");
    let undo = format!(
        "keys rollback --prefix /shop/ --undo 2-{}",
        revision(&member)
    );
    member.run_ok(&["put", "/shop/399", "later"]);

    assert_rejected(&member, &undo, "--exclude=/shop/399");

    run(&member, &format!("{undo} --exclude=/shop/399 --yes")).expect("as advised");
    assert_eq!(names(&member), "/shop/399");
}

#[test]
fn rollback_keeps_a_differing_value_only_on_request() {
    let member = Member::plain(&TestDir::new("keys-kept-value")).started();
    for line in [
        "put /shop/price 10",
        "put /shop/stock 7",
        "put /shop/price 9999",
        "del /shop/stock",
    ] {
        run(&member, line).expect(line);
    }
    let values = || member.run_ok(&["get", "--prefix", "/shop/", "--print-value-only"]);

    for keys in ["/shop/price", "--prefix /shop/"] {
        let error =
            run(&member, &format!("keys rollback {keys} --revision 3 --yes")).expect_err(keys);
        assert!(
            error.contains("--overwrite") && error.contains("--missing-only"),
            "{error}"
        );
        assert_eq!(values(), "9999\n");
    }

    let rollback = "keys rollback --prefix /shop/ --revision 3 --yes";
    run(&member, &format!("{rollback} --missing-only")).expect("recreates");
    assert_eq!(values(), "9999\n7\n");
    run(&member, &format!("{rollback} --overwrite")).expect("overwrites");
    assert_eq!(values(), "10\n7\n");

    let lease = member.run_ok(&["lease", "grant", "600"]);
    let lease = lease.split(' ').nth(1).expect("has an ID");
    member.run_ok(&["put", "/session", "good"]);
    let good = revision(&member);
    member.run_ok(&["put", "/session", "bad", "--lease", lease]);
    let line = format!("keys rollback /session --revision {good} --overwrite --yes");
    let error = run(&member, &line).expect_err("keeps the value");
    assert!(error.contains("has a lease"), "{error}");

    let renamed = run(&member, "keys rename --prefix /shop/ /store/ --yes").expect("renames");
    assert!(renamed.ends_with("Done: 2 renamed.\n"), "{renamed}");
}
