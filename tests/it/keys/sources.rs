//! Imports of files as users have them: mounted by Kubernetes, written by other tools, or not meant for kvorum at all.

use std::fs;
use std::io::Write as _;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::process::{Command, Stdio};

use kvorum_tests::cli::{output, succeeded, text};
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use kvorum_tests::skip::program_or_skip;

use super::doubts::{names, run};
use super::files::write;
use crate::support::encodings::as_saved_on_windows;

#[test]
fn follows_only_links_that_stay_in_the_directory() {
    let dir = TestDir::new("import-links");
    let member = Member::plain(&dir).started();
    let volume = dir.path().join("volume");
    let link = |target: &str, name: &str| symlink(target, volume.join(name)).expect("links");

    // The layout of a ConfigMap whose second item has a path.
    for (name, value) in [
        ("..2027_01_01.1/keys.yaml", "/mode: safe"),
        ("..2027_01_01.1/conf/site", "on"),
        (".git/config", "token: hunter2"),
        ("../outside", "token: hunter2"),
    ] {
        let path = volume.join(name);
        fs::create_dir_all(path.parent().expect("a parent")).expect("creates");
        fs::write(path, value).expect("writes");
    }
    link("..2027_01_01.1", "..data");
    link("..data/keys.yaml", "keys.yaml");
    link("..data/conf", "conf");

    for source in [
        "volume/keys.yaml",
        "volume --prefix /a/",
        "volume/..data --prefix /b/",
        "volume/conf --prefix /c/",
    ] {
        run(&member, &format!("keys import {source}")).expect(source);
    }
    assert_eq!(
        names(&member),
        "/a/conf/site /a/keys.yaml /b/conf/site /b/keys.yaml /c/site /mode"
    );

    for target in [
        "../outside",
        ".git/config",
        "..data/../.git",
        "missing",
        ".",
    ] {
        link(target, "planted");
        for source in ["volume --prefix /d/", "volume/planted --prefix /d/"] {
            let error = run(&member, &format!("keys import {source} --dry-run")).expect_err(target);
            assert!(
                error.contains("is a link") && !error.contains("hunter2"),
                "{error}"
            );
        }
        fs::remove_file(volume.join("planted")).expect("removes");
    }
}

#[test]
fn link_does_not_unmask_a_file() {
    let dir = TestDir::new("import-masked-links");
    let member = Member::plain(&dir).started();
    member.run_ok(&["config", "set", r#"masked-prefixes=["/f/private/"]"#]);
    let link = |target: &str, name: &str| symlink(target, dir.path().join(name)).expect("links");
    write(&dir, "in/private/password", "hunter2");
    write(&dir, "in/available/site", "on");
    link("password", "in/private/alias");
    link("available", "in/enabled");

    run(&member, "keys import in --prefix /f/").expect("imports");
    assert_eq!(
        names(&member),
        "/f/available/site /f/enabled/site /f/private/alias /f/private/password"
    );

    for target in ["private/password", "private/alias", "private"] {
        link(target, "in/planted");
        let error = run(&member, "keys import in --prefix /f/ --dry-run").expect_err(target);
        assert!(
            error.contains("which is masked") && !error.contains("hunter2"),
            "{error}"
        );
        fs::remove_file(dir.path().join("in/planted")).expect("removes");
    }
}

#[test]
fn decodes_a_map_but_stores_a_file_exactly() {
    let dir = TestDir::new("import-encodings");
    let member = Member::plain(&dir).started();
    // It is longer than the pieces in which a file is read.
    let value = "ä😀".repeat(20_000);
    member.run_ok(&["put", "/big", &value]);
    member.run_ok(&["put", "/lines", "a\nb\n"]);
    let export = member.run_ok(&["keys", "export"]);

    fs::create_dir(dir.path().join("in")).expect("creates");
    for (number, saved) in as_saved_on_windows(&export).iter().enumerate() {
        fs::write(dir.path().join("in/map"), saved).expect("writes");
        let result = run(&member, "keys import in/map").expect("imports");
        assert!(result.contains("0 new, 0 changed, 2 unchanged"), "{result}");

        run(&member, &format!("keys import in --prefix /{number}/")).expect("imports");
        let stored = member.run_cli(&["get", &format!("/{number}/map"), "--print-value-only"]);
        assert_eq!(stored.stdout.strip_suffix(b"\n"), Some(&saved[..]));
    }
}

#[test]
fn exports_of_other_tools_import_after_the_printed_conversion() {
    if program_or_skip("jq").is_none() {
        return;
    }
    let dir = TestDir::new("import-other-tools");
    let member = Member::plain(&dir).started();

    for (file, tool) in [
        (
            r#"[{"key": "/a", "flags": 0, "value": "MQ=="}]"#,
            "consul kv export",
        ),
        (
            r#"[{"LockIndex":0,"Key":"/b/","Flags":0,"Value":null},{"Key":"/b/c","Value":"MQ=="}]"#,
            "Consul's HTTP API",
        ),
        (
            r#"{"header":{"revision":"2"},"kvs":[{"key":"L2Q=","value":"MQ=="},{"key":"L2U=","lease":"7"}]}"#,
            "JSON gateway",
        ),
        (
            r#"{"header":{"revision":2},"kvs":[{"key":"L2Y=","value":"MQ=="}]} {"header":{"revision":2}}"#,
            "several outputs",
        ),
    ] {
        fs::write(dir.path().join("file"), file).expect("writes");
        let error = run(&member, "keys import file").expect_err(file);
        assert!(error.contains(tool), "{error}");

        let conversion = error.split('`').find(|part| part.starts_with("jq "));
        let script = format!("{} file > converted", conversion.expect("it is printed"));
        let mut shell = Command::new("sh");
        succeeded(&output(shell.args(["-c", &script]).current_dir(dir.path()))).expect(&script);
        run(&member, "keys import converted").expect(file);
    }
    assert_eq!(names(&member), "/a /b/ /b/c /d /f");
}

#[test]
fn large_file_imports_only_if_its_end_is_valid() {
    let dir = TestDir::new("import-large");
    let member = Member::plain(&dir).started();

    // One line that is longer than any entry may be.
    let padding = " ".repeat(1 << 20);
    let entries = (0..33).map(|number| format!(r#""/{number}": "{number}",{padding}"#));
    let entries = String::from_iter(entries);

    write(&dir, "map.json", format!(r#"{{{entries}"/0": "again"}}"#));
    let error = run(&member, "keys import map.json").expect_err("a key is repeated");
    assert!(error.contains("/0 is repeated"), "{error}");
    assert_eq!(names(&member), "");

    write(&dir, "map.json", format!(r#"{{{entries}"/last": ""}}"#));
    let result = run(&member, "keys import map.json").expect("imports");
    assert!(result.contains("34 new"), "{result}");
}

#[test]
fn export_of_a_value_above_the_default_limit_imports() {
    let dir = TestDir::new("import-large-value");
    let member = Member::plain(&dir)
        .flag("--max-request-bytes=4194304")
        .started();
    write(
        &dir,
        "map.json",
        format!(r#"{{"/a": "{}\n"}}"#, "a".repeat(3_500_000)),
    );
    run(&member, "keys import map.json").expect("imports");

    write(&dir, "export", member.run_ok(&["keys", "export", "--json"]));
    let result = run(&member, "keys import export").expect("imports");
    assert!(result.contains("1 unchanged"), "{result}");
}

#[test]
#[ignore = "slow tier"]
fn rejects_endless_file() {
    let member = Member::plain(&TestDir::new("import-endless"));
    let valid = String::from_iter((0..10_000).map(|number| format!("/{number}: value\n")));

    for (start, repeated, problem, mib_max) in [
        ("", "\0", "not text", 1),
        ("", "17,till,2.50\n", "one map", 1),
        ("{\"items\": [", "{},", "nested", 1),
        ("/a: ", "b", "line 1: a key with its value is longer", 34),
        (
            "{\"/a\": \"",
            "b",
            "line 1: a key with its value is longer",
            34,
        ),
        (
            "/a: |\n",
            "  bbbbbbbbbbbbbbbbbbbbbbbbbbbbb\n",
            "line 1: a key with its value is longer",
            34,
        ),
        (&valid, "\0", "line 10001: this is not text", 1),
        (&valid, "17,till,2.50\n", "line 1000", 1),
        (&format!("{valid}["), "17,", "nested", 1),
        (&valid, "/0: again\n", "repeated from line 1", 1),
    ] {
        let mut command = member.cli(&["keys", "import", "-"]);
        command.stdin(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().expect("it starts");

        let mut input = child.stdin.take().expect("it is piped");
        let mib = repeated.repeat((1 << 20) / repeated.len());
        input.write_all(start.as_bytes()).expect("it reads");
        let is_closed = (0..mib_max).any(|_| input.write_all(mib.as_bytes()).is_err());
        drop(input);

        let error = text(&child.wait_with_output().expect("it ends"));
        assert!(
            is_closed && error.contains(problem),
            "{repeated:?}: {error}"
        );
    }
}

#[test]
fn names_all_that_it_omits_or_rejects_and_reads_nothing_excluded() {
    let dir = TestDir::new("import-omissions");
    let member = Member::plain(&dir).started();
    write(&dir, "in/script", "#!/bin/sh");
    write(&dir, "in/binary", "ELF");
    write(&dir, "in/conf.d/.gitkeep", "");
    write(&dir, "in/local.json", "{ invalid");
    for name in ["in/script", "in/binary"] {
        fs::set_permissions(dir.path().join(name), fs::Permissions::from_mode(0o755))
            .expect("sets");
    }
    fs::create_dir(dir.path().join("in/modules")).expect("creates");
    for name in ["in/modules/geo", "in/modules/gzip", "in/logs"] {
        symlink("/nonexistent", dir.path().join(name)).expect("links");
    }

    let error = run(&member, "keys import in --prefix /f/").expect_err("has links");
    for name in ["modules/geo", "modules/gzip", "logs"] {
        assert!(error.contains(&format!("in/{name} is a link")), "{error}");
    }

    // An exclusion that seemed to match nothing would make the deletion of a whole folder fail.
    member.run_ok(&["put", "/f/old/a", "1"]);
    let line = "keys import in --prefix /f/ --prune --yes --exclude /f/modules/ --exclude /f/logs/ --exclude /f/local.json";
    let args = Vec::from_iter(line.split(' '));
    let printed = text(&output(member.cli(&args).current_dir(dir.path())));
    assert_eq!(names(&member), "/f/binary /f/script", "{printed}");
    for omitted in [
        "#!): in/binary",
        "(empty directory): in/conf.d",
        "(excluded): in/modules",
        "(excluded): in/logs",
    ] {
        assert!(printed.contains(omitted), "{printed}");
    }
    assert!(
        !printed.contains("in/script") && !printed.contains("warning"),
        "{printed}"
    );

    run(&member, "keys export /f/ --out-dir out").expect("exports");
    let is_executable = |name: &str| {
        fs::metadata(dir.path().join(name))
            .expect(name)
            .permissions()
            .mode()
            & 0o100
            != 0
    };
    assert_eq!(
        ["out/script", "out/binary"].map(is_executable),
        [true, false]
    );
}
