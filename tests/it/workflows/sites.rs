//! Which cluster a command uses, in a shell that knows several.

use std::fs;
use std::path::Path;
use std::process::Output;

use kvorum_tests::cli::{Host, output, succeeded, text};
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use kvorum_tests::until::until;
use serde_json::Value;

/// Variables and a working directory.
struct Shell<'a> {
    dir: &'a Path,
    variables: Vec<(&'a str, String)>,
}

impl Shell<'_> {
    fn run(&self, line: &str) -> Output {
        let mut command = Host::LOCAL.kvorum(&Vec::from_iter(line.split(' ')));
        output(command.current_dir(self.dir).envs(self.variables.clone()))
    }

    #[track_caller]
    fn ok(&self, line: &str) -> String {
        succeeded(&self.run(line)).unwrap_or_else(|error| panic!("{line}: {error}"))
    }

    #[track_caller]
    fn fails(&self, line: &str) -> String {
        succeeded(&self.run(line)).expect_err(line)
    }
}

/// Starts a cluster whose key `/shop/where` has its name.
fn start(dir: &TestDir, name: &str, flags: &[String]) -> Member {
    let member = Member::with_ca(dir, name).flags(flags).started();
    member.wait_for_ca();
    member.run_ok(&["put", "/shop/where", name]);
    member
}

fn place(member: &Member) -> String {
    member
        .run_ok(&["get", "/shop/where", "--print-value-only"])
        .trim()
        .to_owned()
}

#[test]
fn one_shell_never_reaches_two_clusters() {
    let dir = TestDir::new("two-clusters");
    let [local, other] = ["local", "other"].map(|name| start(&dir, name, &[]));
    let data_dir = local.data_dir.display().to_string();
    for member in [&local, &other] {
        member.issue(
            &dir.path().join(format!("{}-app", member.name())),
            "app",
            &["--all-keys"],
        );
    }
    let shell = |url: String, files: &str| Shell {
        dir: dir.path(),
        variables: vec![
            ("KVORUM_DATA_DIR", data_dir.clone()),
            ("ETCDCTL_ENDPOINTS", url),
            ("ETCDCTL_CACERT", format!("{files}/ca.crt")),
            ("ETCDCTL_CERT", format!("{files}/app.crt")),
            ("ETCDCTL_KEY", format!("{files}/app.key")),
        ],
    };

    // The same cluster is no conflict, under another name either, nor if the application's files are gone.
    let alias = format!("https://localhost:{}", local.address().port());
    for (url, files) in [
        (local.url(), "local-app"),
        (alias.clone(), "local-app"),
        (alias, "gone"),
    ] {
        shell(url, files).ok("cert list");
    }

    let mixed = shell(other.url(), "other-app");
    assert_eq!(mixed.ok("get /shop/where --print-value-only"), "other\n");
    for line in [
        "keys delete-prefix /shop/ -y",
        "status",
        "snapshot save copy.db",
    ] {
        let error = mixed.fails(line);
        let names_both = error.contains(&other.url()) && error.contains(&data_dir);
        assert!(
            names_both && error.contains("another cluster"),
            "{line}: {error}"
        );
    }
    let unknown = shell(other.url(), "gone").fails("keys delete-prefix /shop/ -y");
    assert!(unknown.contains("could not be confirmed"), "{unknown}");
    assert_eq!([place(&local), place(&other)], ["local", "other"]);

    // A flag decides, for both kinds of commands.
    assert!(
        mixed
            .ok(&format!("keys list /shop/ --data-dir {data_dir}"))
            .contains("local")
    );
    mixed.ok(&format!("del /shop/where --data-dir {data_dir}"));
    assert_eq!([place(&local), place(&other)], ["", "other"]);
}

#[test]
fn workstation_checks_three_sites_and_rolls_back_one() {
    let dir = TestDir::new("three-sites");
    let shell = Shell {
        dir: dir.path(),
        variables: vec![("KVORUM_CLIENT_CONFIG", "client.toml".to_owned())],
    };
    let key: Value = shell
        .ok("admin keygen carol --access administrator --json")
        .parse()
        .expect("JSON");
    let config = dir.path().join("kvorum.toml");
    fs::write(&config, key["section"].as_str().expect("a section")).expect("written");

    let flags = [format!("--config={}", config.display())];
    let mut sites = ["east", "north", "west"].map(|name| start(&dir, name, &flags));
    let mut profile = "cert = 'carol/carol.crt'\nkey = 'carol/carol.key'\n".to_owned();
    for site in &sites {
        let (name, url) = (site.name(), site.url());
        fs::write(
            dir.path().join(format!("{name}.crt")),
            site.run_ok(&["ca", "export"]),
        )
        .expect("written");
        profile += &format!("[sites.{name}]\nendpoints = '{url}'\ncacert = '{name}.crt'\n");
    }
    fs::write(dir.path().join("client.toml"), profile).expect("written");

    // The host's load may cause a warning, so only what the test has caused is compared.
    let states = || {
        let report: Vec<Value> =
            serde_json::from_slice(&shell.run("status --all-sites --json").stdout).expect("JSON");
        let has_version = |site: &Value| site["versions"][0] == env!("CARGO_PKG_VERSION");
        (
            report.iter().filter(|site| has_version(site)).count(),
            report,
        )
    };
    until(|| match states() {
        (3, _) => Ok(()),
        (_, report) => Err(format!("{report:?}")),
    });

    sites[2].kill();
    let status = shell.run("status --all-sites");
    let lines = text(&status);
    assert_eq!(
        (status.status.code(), lines.lines().count()),
        (Some(1), 4),
        "{lines}"
    );
    let worst = Vec::from_iter(lines.lines().nth(1).expect("a row").split_whitespace());
    assert_eq!(worst[..2], ["west", "unreachable"], "{lines}");
    assert_eq!(states().0, 2);

    assert!(
        shell
            .fails("status")
            .contains("--site with one of: east, north, west")
    );
    for command in ["get a", "keys list"] {
        let both = format!("{command} --site east --endpoints {}", sites[1].url());
        assert!(shell.fails(&both).contains("--site"), "{command}");
    }
    assert!(shell.fails("get a --site south").contains("unknown site"));

    shell.ok("put /shop/where bad --site north");
    let done = shell.ok("keys rollback /shop/where --revision 2 --overwrite -y --site north");
    assert_eq!([place(&sites[0]), place(&sites[1])], ["east", "north"]);

    // The advice has the flag of the command line, and nothing from the file.
    let undo = done.lines().last().expect("advice").trim();
    assert!(
        undo.ends_with(" --site north") && !undo.contains("--cert"),
        "{done}"
    );
    shell.ok(&format!("{} -y", undo.trim_start_matches("kvorum ")));
    assert_eq!(place(&sites[1]), "bad");
}

#[test]
fn application_needs_one_variable() {
    let dir = TestDir::new("app-profile");
    let member = start(&dir, "a", &["--client-cert-auth=false".to_owned()]);
    member.enable_auth();
    let shell = |name, value: String| Shell {
        dir: dir.path(),
        variables: vec![(name, value)],
    };
    let host = shell("KVORUM_DATA_DIR", member.data_dir.display().to_string());

    for (name, flags) in [("till", ""), ("rules", " --password")] {
        let added = host.ok(&format!("app add {name} --prefix /shop/ --json{flags}"));
        let added: Value = added.parse().expect("JSON");
        let profile = added["client_config"].as_str().expect("a path");

        let application = shell("KVORUM_CLIENT_CONFIG", profile.to_owned());
        assert!(application.ok("keys export /shop/").contains("/shop/where"));
        application.ok(&format!("put /shop/{name} 1"));
        assert!(
            application
                .fails("get /other")
                .contains("permission denied")
        );
    }

    let advice = host.fails("app list unknown");
    assert!(advice.contains("`kvorum app list`"), "{advice}");

    // A folder shows its bytes, also if it is the only one, and so is skipped by the measurement.
    member.run_ok(&["put", "/shop/large/a", &"x".repeat(50_000)]);
    for parent in ["/", "/shop/"] {
        // On a busy host, the measurement may take longer than the command waits.
        let bytes = until(|| {
            let listing: Value = host
                .ok(&format!("keys list {parent} --json"))
                .parse()
                .expect("JSON");
            listing["folders"][0]["bytes"]
                .as_u64()
                .ok_or(listing.to_string())
        });
        assert!((50_000..55_000).contains(&bytes), "{bytes}");
    }
    until(|| {
        Some(host.ok("keys list /shop/"))
            .filter(|text| text.contains("1 key, 4"))
            .ok_or("no bytes".to_owned())
    });

    // The file of the first application is not offered to a second one.
    let added = host.ok("app add cart --prefix /cart/ --out-dir till --json");
    assert!(added.contains(r#""client_config": null"#), "{added}");
}
