//! What a job without a terminal relies on: the exit code of a dry run, and the commands that an import prints.

use std::fs;

use kvorum_tests::cli::{Host, output, succeeded, text};
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;

use super::doubts::{names, run};
use super::files::{printed_undo, run_as_printed, write};

#[test]
fn printed_rollback_acts_on_the_cluster_of_its_import_in_any_shell() {
    let dir = TestDir::new("keys-printed-cluster");
    let member = Member::with_ca(&dir, "a").started();
    member.wait_for_ca();
    member.run_ok(&["config", "set", "cluster-name=staging"]);
    member.issue(&dir.path().join("ci"), "ci", &["--prefix=/f/"]);
    write(&dir, "config/a", "1");

    let import = [
        "keys",
        "import",
        "config",
        "--prefix=/f/",
        "--prune",
        "--yes",
    ];
    let credentials = [
        ("KVORUM_CACERT", "ci/ca.crt"),
        ("KVORUM_CERT", "ci/ci.crt"),
        ("KVORUM_KEY", "ci/ci.key"),
    ];
    let mut by_variables = Host::LOCAL.kvorum(&import);
    let url = member.url().replace("://", "://ci:hush@");
    by_variables.env("KVORUM_ENDPOINTS", url).envs(credentials);

    for mut command in [by_variables, member.cli(&import)] {
        let imported = succeeded(&output(command.current_dir(dir.path()))).expect("imports");
        assert!(imported.contains("Cluster: staging\n"), "{imported}");
        assert!(!imported.contains("hush"), "{imported}");

        // It names the cluster, and takes the credentials from the shell that runs it.
        let undo = printed_undo(&imported);
        assert!(!undo.contains("--cert"), "{undo}");
        let mut other_shell = Host::LOCAL.kvorum(&Vec::from_iter(undo.split_whitespace()));
        other_shell.envs(credentials);
        other_shell.env("KVORUM_ENDPOINTS", "https://127.0.0.1:1");

        let undone = succeeded(&output(other_shell.current_dir(dir.path()))).expect("rolls back");
        assert!(undone.contains("Cluster: staging\n"), "{undone}");
        assert_eq!(names(&member), "");
    }
}

#[test]
fn printed_rollback_has_the_user_but_no_password() {
    let dir = TestDir::new("keys-printed-password");
    let member = Member::plain(&dir).started();
    for line in ["user add ada:hush", "user grant-role ada root"] {
        run(&member, line).expect(line);
    }
    member.enable_auth();
    write(&dir, "file", "/f/a: '1'");

    let url = member.url();
    let import = [
        "keys",
        "import",
        "file",
        "--user=ada:hush",
        "--endpoints",
        &url,
    ];
    let imported = output(Host::LOCAL.kvorum(&import).current_dir(dir.path()));

    let imported = succeeded(&imported).expect("imports");
    let flags = format!(" --endpoints {url} --user=ada\n");
    assert!(imported.ends_with(&flags), "{imported}");
}

#[test]
fn printed_commands_that_turn_on_authentication_name_their_cluster() {
    let dir = TestDir::new("keys-printed-auth");
    let member = Member::plain(&dir).started();
    let mut add = member.cli(&["app", "add", "shop", "--prefix=/f/", "--password"]);
    let added = output(add.current_dir(dir.path()));

    let warnings = String::from_utf8_lossy(&added.stderr);
    for command in ["root --no-password", "grant-role root root", "auth enable"] {
        assert!(warnings.contains(&format!("{command} --")), "{warnings}");
    }
}

#[test]
fn advice_in_results_and_errors_names_the_cluster_and_data_stays() {
    let dir = TestDir::new("keys-printed-advice");
    let member = Member::with_ca(&dir, "a").started();
    let ada = member.issue(&dir.path().join("ada"), "ada", &["--admin"]);
    let remotely = |args: &[&str]| {
        let mut command = Host::LOCAL.kvorum(args);
        command.env("KVORUM_ENDPOINTS", member.url());
        text(&output(command.args(ada.flags())))
    };

    // The client's result, its own error, and an error of the member.
    for (line, advice) in [
        ("app list", "app add NAME --prefix PREFIX"),
        ("backup now", "backup setup"),
        ("config unset nonsense", "config list"),
    ] {
        let args = Vec::from_iter(line.split(' '));
        let printed = text(&member.run_cli(&args));
        assert!(
            printed.contains(&format!("`kvorum {advice} --data-dir /")),
            "{printed}"
        );

        // The endpoints are in a variable, which applies to the suggested command too.
        let printed = remotely(&args);
        let start = format!("`kvorum {advice} --cacert /");
        assert!(printed.contains(&start), "{printed}");
    }

    let printed = remotely(&["member", "remove", "nobody", "--yes"]);
    let advice = printed
        .split('`')
        .find_map(|part| part.strip_prefix("kvorum "));
    let advice = advice.expect("names a command");
    let members = run_as_printed(&format!("{advice} --endpoints {}", member.url())).expect("runs");
    assert!(members.contains(&member.url()), "{members}");

    let quoted = "/f/`kvorum status`";
    let prefix = format!("--prefix={quoted}");
    member.issue(&dir.path().join("web"), "web", &[&prefix]);
    for listing in [&["app", "list"][..], &["access"]] {
        let printed = member.run_ok(listing);
        assert!(printed.contains(quoted), "{printed}");
    }

    member.run_ok(&["put", quoted, quoted]);
    for line in ["keys list /f/", "keys export /f/", "get --prefix /f/"] {
        let printed = run(&member, line).expect(line);
        assert!(printed.contains("`kvorum status`"), "{printed}");
    }
}

#[test]
fn exit_code_tells_drift_from_none_and_from_an_error_also_for_masked_keys() {
    let dir = TestDir::new("keys-drift");
    let member = Member::plain(&dir).started();
    member.run_ok(&["config", "set", r#"masked-prefixes=["/f/"]"#]);
    let drift = || {
        let line = "keys import config --prefix /f/ --prune --dry-run --exit-code";
        let mut command = member.cli(&Vec::from_iter(line.split(' ')));
        output(command.current_dir(dir.path())).status.code()
    };
    let deploy = || run(&member, "keys import config --prefix /f/ --overwrite").expect("imports");

    write(&dir, "config/password", "hush");
    assert_eq!(drift(), Some(1));
    deploy();
    assert_eq!(drift(), Some(0));
    assert!(deploy().contains("0 changed, 1 unchanged"));

    let events = member.run_ok(&["events"]);
    assert!(events.contains("with masked values"), "{events}");

    for line in ["put /f/extra 1", "del /f/extra", "put /f/password other"] {
        run(&member, line).expect(line);
        assert_eq!(drift(), Some(i32::from(line.starts_with("put"))), "{line}");
    }

    fs::remove_dir_all(dir.path().join("config")).expect("removes");
    assert_eq!(drift(), Some(7));
}
