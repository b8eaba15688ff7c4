//! Directories and YAML files as the source of keys, and pipelines that deploy them.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};

use kvorum_test_support::{hostile_text, scaled, seeded_rng};
use kvorum_tests::cli::{Host, output, succeeded, text};
use kvorum_tests::member::Member;
use kvorum_tests::process::{TestDir, kvorum_bin};
use kvorum_tests::skip::{NOT_INSTALLED, skip};
use kvorum_tests::tls::Files;

use super::doubts::{names, run};

pub(super) fn write(dir: &TestDir, name: impl AsRef<Path>, value: impl AsRef<[u8]>) {
    let path = dir.path().join(name);
    fs::create_dir_all(path.parent().expect("a parent")).expect("creates");
    fs::write(path, value).expect("writes");
}

/// Imports a directory of hostile names and values as `/f/`, and returns its files.
fn import_hostile_files(member: &Member) -> BTreeMap<Vec<u8>, Vec<u8>> {
    let mut random = seeded_rng();
    let mut files = BTreeMap::new();
    for number in 0..scaled(400) {
        let mut name = hostile_text(&mut random);
        name.retain(|byte| *byte != 0);
        name.truncate(200);
        files.insert(
            [format!("{}/f", number % 7).as_bytes(), &name].concat(),
            hostile_text(&mut random),
        );
    }

    for (name, value) in &files {
        write(
            member.dir(),
            Path::new("in").join(OsStr::from_bytes(name)),
            value,
        );
    }
    run(member, "keys import in --prefix /f/").expect("imports");
    files
}

#[track_caller]
fn assert_unchanged_by(member: &Member, source: &str) {
    let result = run(
        member,
        &format!("keys import {source} --prefix /f/ --prune --dry-run"),
    )
    .expect(source);
    assert!(result.starts_with("0 keys to write"), "{source}: {result}");
}

#[test]
fn hostile_files_survive_each_kind_of_export() {
    let dir = TestDir::new("keys-round-trip");
    let member = Member::plain(&dir).started();
    let files = import_hostile_files(&member);

    run(&member, "keys export /f/ --out-dir out").expect("exports");
    write(&dir, "yaml", member.run_ok(&["keys", "export"]));
    write(&dir, "lines", member.run_ok(&["keys", "export", "--json"]));
    write(
        &dir,
        "etcdctl",
        member.run_ok(&["get", "--prefix", "/", "-w", "json"]),
    );

    for (name, value) in files {
        let path = dir.path().join("out").join(OsStr::from_bytes(&name));
        assert_eq!(fs::read(path).expect("exported"), value);
    }
    for source in ["out", "yaml", "lines", "etcdctl"] {
        assert_unchanged_by(&member, source);
    }
}

const REWRITE_WITH_PYYAML: &str = r#"
import os, yaml
keys = yaml.safe_load(open("yaml", "rb"))
raw = lambda text: text if isinstance(text, bytes) else text.encode()
for key, value in keys.items():
    assert raw(value) == open(b"in/" + raw(key)[3:], "rb").read(), key
for name, style in [("plain", None), ("quoted", '"'), ("literal", "|")]:
    yaml.safe_dump(keys, open(name, "w"), default_style=style, sort_keys=False, width=20)
"#;

#[test]
fn pyyaml_reads_our_export_and_we_read_its_files() {
    // Debian's module is not visible to another Python in `PATH`.
    let has_yaml = |python: &&str| {
        Command::new(python)
            .args(["-c", "import yaml"])
            .output()
            .is_ok_and(|probe| probe.status.success())
    };
    let Some(python) = ["python3", "/usr/bin/python3"].into_iter().find(has_yaml) else {
        return skip("PyYAML", NOT_INSTALLED);
    };
    let dir = TestDir::new("keys-pyyaml");
    let member = Member::plain(&dir).started();
    import_hostile_files(&member);
    write(&dir, "yaml", member.run_ok(&["keys", "export"]));

    let rewritten = output(
        Command::new(python)
            .args(["-c", REWRITE_WITH_PYYAML])
            .current_dir(dir.path()),
    );

    succeeded(&rewritten).expect("PyYAML reads the same values");
    for source in ["plain", "quoted", "literal"] {
        assert_unchanged_by(&member, source);
    }
}

#[test]
fn directory_leaves_hidden_keys_alone_and_rejects_what_is_not_a_file() {
    let dir = TestDir::new("keys-directory");
    let member = Member::plain(&dir).started();
    let rejection = |line: &str| run(&member, line).expect_err(line);
    for key in ["/f/old", "/f/.lock", "/f/../escape"] {
        member.run_ok(&["put", key, "1"]);
    }
    let deploy = "keys import in --prefix /f/ --prune --yes";

    write(&dir, "in/.git/HEAD", "main");
    assert!(rejection(deploy).contains("no files"));
    write(&dir, "in/new", "1");
    assert!(rejection("keys import in --prefix /f").contains("final slash"));
    run(&member, deploy).expect("imports");
    assert_eq!(names(&member), "/f/../escape /f/.lock /f/new");
    symlink(".", dir.path().join("planted")).expect("links");
    for source in ["planted/", "planted/in"] {
        assert!(rejection(&format!("keys import {source} --prefix /f/")).contains("real path"));
    }
    write(
        &dir,
        "leased",
        r#"{"key":"L2YvYQ==","value":"MQ==","lease":5}"#,
    );
    assert!(rejection("keys import leased --prefix /f/ --prune --yes").contains("no keys"));
    symlink("../leased", dir.path().join("in/link")).expect("links");
    assert!(rejection(deploy).contains("is a link"));

    run(&member, "keys export /f/ --out-dir out").expect("exports");
    assert!(!dir.path().join("escape").exists());
    assert!(rejection("keys export /f/ --out-dir out").contains("already exists"));
    let entries = || fs::read_dir(dir.path()).expect("lists").count();
    let before = entries();
    for key in ["/f/new/below", "/f//absolute", "/f/folder/"] {
        member.run_ok(&["put", key, "1"]);
        assert!(rejection("keys export /f/ --out-dir failed").contains("cannot be a file"));
        member.run_ok(&["del", key]);
    }
    assert_eq!(entries(), before);
}

#[test]
fn pipeline_deploys_with_the_certificate_of_an_application() {
    let dir = TestDir::new("keys-pipeline");
    let member = Member::with_ca(&dir, "a").started();
    member.wait_for_ca();
    let deploy = member.issue(
        &dir.path().join("deploy"),
        "deploy",
        &["--prefix", "/shop/"],
    );
    let review = member.issue(
        &dir.path().join("review"),
        "review",
        &["--read-only", "--prefix", "/shop/"],
    );
    let remote = |files: &Files, line: &str| {
        let mut command = Command::new(kvorum_bin());
        command
            .args(line.split(' '))
            .args(["--endpoints", &member.url()])
            .current_dir(dir.path());
        let result = output(command.args(files.flags()));
        (result.status.success(), text(&result))
    };
    member.run_ok(&["put", "/shop/app.yaml", "a: 1\nb: 2\n"]);
    member.run_ok(&["put", "/bank/pin", "1234"]);
    write(&dir, "config/app.yaml", "a: 1\nb: [2\n");
    let import = "keys import config --prefix /shop/ --prune";

    let (is_ok, preview) = remote(&review, &format!("{import} --dry-run"));
    for part in [
        "@@ -1,2 +1,2 @@\n a: 1\n-b: 2\n+b: [2\n",
        "may not write",
        "is not valid YAML",
    ] {
        assert!(is_ok && preview.contains(part), "{preview}");
    }
    assert!(!remote(&review, &format!("{import} --yes")).0);

    for line in [
        &format!("{import} --yes"),
        "keys list /shop/",
        "keys changes /shop/",
        "keys history /shop/app.yaml",
        "keys rollback --prefix /shop/ --revision 2 --prune --yes",
    ] {
        let (is_ok, result) = remote(&deploy, line);
        assert!(is_ok, "{line}: {result}");
    }
    for line in [
        "keys export /",
        "keys list /bank/",
        "keys import config --prefix /bank/",
        "keys copy /bank/pin /shop/pin --yes",
        "member list",
    ] {
        let (is_ok, result) = remote(&deploy, line);
        assert!(
            !is_ok && result.contains("permission denied"),
            "{line}: {result}"
        );
    }
}

/// Returns the command that an import or a rollback has printed, without the program's name.
pub(super) fn printed_undo(output: &str) -> String {
    let (_, command) = output.trim_end().rsplit_once("  kvorum ").expect(output);
    format!("{command} --yes")
}

/// Runs the result of [`printed_undo`] in a shell whose directory and variables lead to no cluster.
pub(super) fn run_as_printed(arguments: &str) -> Result<String, String> {
    let mut shell = Host::LOCAL.command("sh");
    shell.arg("-c").arg(format!(r#""$0" {arguments}"#));
    shell.arg(kvorum_bin()).current_dir("/");
    succeeded(&output(shell.env("KVORUM_DATA_DIR", "/nonexistent")))
}

#[test]
fn printed_command_undoes_only_its_own_import() {
    let dir = TestDir::new("keys-printed-undo");
    let member = Member::plain(&dir).started();
    let value = |key: &str| member.run_ok(&["get", key, "--print-value-only"]);
    let deploy = |name: &str, value: &str| {
        write(&dir, format!("config/{name}"), value);
        let line = "keys import config --prefix /shop/ --exclude /shop/orders/ --prune --yes";
        printed_undo(&run(&member, line).expect("deploys"))
    };

    // All of these have one user and follow each other closely, so that they form one entry of the changes.
    let undo_first = deploy("discount", "10");
    let undo_second = deploy("discount", "90");
    member.run_ok(&["put", "/shop/orders/1", "paid"]);
    assert!(
        !member
            .run_ok(&["keys", "changes", "/shop/"])
            .contains("--undo")
    );
    assert!(run_as_printed(&undo_first).is_err_and(|error| error.contains("changed since")));

    let redo = printed_undo(&run_as_printed(&undo_second).expect("undoes"));
    assert_eq!(value("/shop/discount"), "10\n");
    member.run_ok(&["put", "/shop/orders/2", "paid"]);
    run_as_printed(&redo).expect("undoes the rollback");
    assert_eq!(value("/shop/discount"), "90\n");
    assert_eq!(
        names(&member),
        "/shop/discount /shop/orders/1 /shop/orders/2"
    );
}

#[test]
fn undo_of_a_large_import_keeps_what_its_user_wrote_in_between() {
    let dir = TestDir::new("keys-interleaved-undo");
    let member = Member::plain(&dir).flag("--max-txn-ops=2").started();
    let is_done = AtomicBool::new(false);

    let (undo, orders) = std::thread::scope(|scope| {
        let application = scope.spawn(|| {
            let numbers = (0..).take_while(|_| !is_done.load(Ordering::Relaxed));
            numbers
                .map(|number| member.run_ok(&["put", &format!("/shop/orders/{number}"), "paid"]))
                .count()
        });

        // A comma shows that an order has come between two transactions of the import.
        let undo = (0..10).find_map(|attempt| {
            let file = String::from_iter((0..100).map(|key| format!("/shop/{attempt}/{key}: v\n")));
            write(&dir, "file", file);
            run(&member, "keys import file --prefix /shop/")
                .ok()
                .filter(|output| output.contains("--undo ") && printed_undo(output).contains(','))
        });
        is_done.store(true, Ordering::Relaxed);
        (undo, application.join().expect("writes"))
    });

    let undone =
        run_as_printed(&printed_undo(&undo.expect("the writes interleave"))).expect("undoes");
    assert!(undone.contains(" 100 deleted"), "{undone}");
    assert_eq!(names(&member).matches("/orders/").count(), orders);
}

#[test]
fn commands_name_what_they_leave_out() {
    let dir = TestDir::new("keys-omissions");
    let member = Member::plain(&dir).started();
    let granted = member.run_ok(&["lease", "grant", "600"]);
    let lease = granted.split(' ').nth(1).expect("an ID");
    member.run_ok(&["put", "/f/session", "1", "--lease", lease]);
    member.run_ok(&["put", "/f/.lock", "1"]);
    write(&dir, "in/a", "1");
    write(&dir, "in/sub/.env", "1");
    write(&dir, "yaml", member.run_ok(&["keys", "export"]));

    for (line, omitted) in [
        (
            "keys import in --prefix /f/ --prune --yes --exclude /f/none/",
            &["in/sub/.env", "/f/.lock", "/f/session", "/f/none/"][..],
        ),
        ("keys import yaml", &["/f/session"]),
        ("keys copy --prefix /f/ /g/ --yes", &["/f/session"]),
        (
            "keys rollback --prefix /f/ --revision 2 --yes",
            &["/f/session"],
        ),
    ] {
        let result = output(
            member
                .cli(&Vec::from_iter(line.split(' ')))
                .current_dir(dir.path()),
        );
        let warnings = String::from_utf8_lossy(&result.stderr);
        assert!(result.status.success(), "{line}: {warnings}");
        assert!(
            omitted.iter().all(|name| warnings.contains(name)),
            "{line}: {warnings}"
        );
    }
}

#[test]
fn concurrent_imports_each_get_their_result() {
    let dir = TestDir::new("keys-concurrent");
    let member = Member::plain(&dir).started();
    let imports = Vec::from_iter((1..=12).map(|keys| {
        (0..keys).for_each(|key| write(&dir, format!("{keys}/{key}"), "v"));
        let mut import = member.cli(&[
            "keys",
            "import",
            &keys.to_string(),
            "--prefix",
            &format!("/{keys}/"),
        ]);
        import.current_dir(dir.path());
        (
            keys,
            std::thread::spawn(move || succeeded(&output(&mut import))),
        )
    }));

    for (keys, import) in imports {
        let result = import.join().expect("runs").expect("imports");
        assert!(
            result.starts_with(&format!("Imported: {keys} new")),
            "{result}"
        );
    }
}

#[test]
fn concurrent_deployments_leave_one_of_them() {
    let dir = TestDir::new("keys-deployments");
    let member = Member::plain(&dir).started();
    let imports = Vec::from_iter((1..=8).map(|commit| {
        write(&dir, format!("{commit}/{commit}"), "v");
        write(&dir, format!("{commit}/commit"), commit.to_string());
        let mut import = member.cli(&[
            "keys",
            "import",
            &commit.to_string(),
            "--prefix=/f/",
            "--prune",
            "--yes",
        ]);
        import.current_dir(dir.path());
        std::thread::spawn(move || succeeded(&output(&mut import)))
    }));

    for import in imports {
        import.join().expect("runs").expect("imports");
    }
    let last = member.run_ok(&["get", "/f/commit", "--print-value-only"]);
    assert_eq!(names(&member), format!("/f/{} /f/commit", last.trim()));
}
