//! The console in Chromium: each test runs one script of `tests/browser` against real members.
//!
//! Screenshots are left in `target/browser`.

use std::path::PathBuf;
use std::process::Command;

use kvorum_test_support::scaled;
use kvorum_tests::backup::BackupKeys;
use kvorum_tests::browser::BrowserScripts;
use kvorum_tests::cli::succeeded;
use kvorum_tests::member::Member;
use kvorum_tests::process::{TestDir, kvorum_bin, repo_path};
use kvorum_tests::reference;
use kvorum_tests::skip::{program_or_skip, skip};
use kvorum_tests::until::until;

const LOGIN: &str = "--console-login=required";

#[test]
fn overview_shows_live_metrics() {
    run_tour(Some("--overview"));
}

#[test]
#[ignore = "slow tier: long"]
fn tour() {
    run_tour((scaled(1) == 1).then_some("--brief"));
}

fn run_tour(extent: Option<&str>) {
    let Some(scripts) = Scripts::install() else {
        return;
    };

    let dir = TestDir::new("browser-tour");
    let member = Member::plain(&dir).flag("--console-login=off").started();
    scripts.seed(&member);

    let url = member.console_url();
    run(scripts
        .node("tour.mjs")
        .arg(url)
        .arg(screenshots())
        .args(["--key", "app/config/checkout"])
        .args(extent));
}

#[test]
#[ignore = "slow tier: long"]
fn watches_page_lists_and_cancels_watches() {
    run_view("watches");
}

#[test]
#[ignore = "slow tier: long"]
fn charts_show_leader_changes_latency_and_disks() {
    run_view("charts");
}

fn run_view(view: &str) {
    let Some(scripts) = Scripts::install() else {
        return;
    };

    let dir = TestDir::new("browser-view");
    let member = Member::plain(&dir).flag(LOGIN).started();
    scripts.seed(&member);

    run(scripts
        .node("views.mjs")
        .arg(view)
        .arg(setup_link(&member))
        .arg(screenshots()));
}

#[test]
#[ignore = "slow tier"]
fn pages_are_accessible() {
    let Some(scripts) = Scripts::install() else {
        return;
    };

    let dir = TestDir::new("browser-pages");
    let member = Member::plain(&dir).flag(LOGIN).started();
    scripts.seed(&member);

    run(scripts
        .node("pages.mjs")
        .arg(setup_link(&member))
        .arg(screenshots()));
}

#[test]
#[ignore = "slow tier"]
fn restores_prefix_from_backup() {
    let Some(scripts) = Scripts::install() else {
        return;
    };

    let [dir, backups] = ["browser-backups", "browser-backups-target"].map(TestDir::new);
    let allowed = format!("--backup-allowed-paths={}", backups.path().display());
    let member = Member::plain(&dir)
        .flag(LOGIN)
        .flag(&allowed)
        .flag(BackupKeys::new(&dir).member_flag())
        .started();
    scripts.seed(&member);

    run(scripts
        .node("backups.mjs")
        .arg(setup_link(&member))
        .arg(screenshots()));
}

#[test]
#[ignore = "slow tier"]
fn setup_and_login() {
    let Some(scripts) = Scripts::install() else {
        return;
    };

    let dir = TestDir::new("browser-login");
    let member = Member::plain(&dir).flag(LOGIN).started();

    run(scripts
        .node("login.mjs")
        .arg(setup_link(&member))
        .arg(screenshots()));
}

#[test]
#[ignore = "slow tier"]
fn cluster_ca_pages() {
    let Some(scripts) = Scripts::install() else {
        return;
    };

    let dir = TestDir::new("browser-ca");
    let flags = [LOGIN, "--listen-console-url=https://127.0.0.1:0"];
    let member = Member::with_ca(&dir, "default")
        .in_dir(dir.path())
        .flags(flags)
        .started();

    let mut node = scripts.node("authority.mjs");
    run(node
        .arg(setup_link(&member))
        .arg(dir.path().join("pki"))
        .arg(screenshots()));
}

/// The script starts the member itself.
#[test]
#[ignore = "slow tier"]
fn unchanged_forms_change_nothing() {
    let Some(scripts) = Scripts::install() else {
        return;
    };

    run(scripts
        .node("forms.mjs")
        .arg(kvorum_bin())
        .arg(screenshots()));
}

/// The script starts the member itself.
#[test]
#[ignore = "slow tier"]
fn restricted_users_reach_their_keys() {
    let Some(scripts) = Scripts::install() else {
        return;
    };

    run(scripts
        .node("restricted.mjs")
        .arg(kvorum_bin())
        .arg(screenshots()));
}

/// The script starts the member itself.
#[test]
#[ignore = "slow tier: long"]
fn keys_page_stays_current_and_reports_results() {
    let Some(scripts) = Scripts::install() else {
        return;
    };

    run(scripts
        .node("live-keys.mjs")
        .arg(kvorum_bin())
        .arg(screenshots()));
}

/// The script starts, kills and restarts the member itself.
#[test]
#[ignore = "slow tier"]
fn open_tab_recovers_from_outages_and_ended_sessions() {
    let Some(scripts) = Scripts::install() else {
        return;
    };

    run(scripts
        .node("returning.mjs")
        .arg(kvorum_bin())
        .arg(screenshots()));
}

/// The script starts the demo itself.
#[test]
#[ignore = "slow tier"]
fn rolls_back_the_demos_deployment() {
    let Some(scripts) = Scripts::install() else {
        return;
    };

    run(scripts
        .node("changes.mjs")
        .arg(kvorum_bin())
        .arg(screenshots()));
}

/// The script starts, kills and restarts the members itself.
#[test]
#[ignore = "slow tier"]
fn cluster_walkthrough() {
    let Some(scripts) = Scripts::install() else {
        return;
    };

    run(scripts
        .node("walk.mjs")
        .arg(kvorum_bin())
        .arg(screenshots()));
}

/// The script starts the members itself, and delays their disks with strace.
#[test]
#[ignore = "slow tier: long"]
fn tiles_match_a_known_load() {
    let Some((scripts, _)) = Scripts::install().zip(program_or_skip("strace")) else {
        return;
    };

    run(scripts
        .node("tiles.mjs")
        .arg(kvorum_bin())
        .arg(screenshots()));
}

/// The script starts the members itself, and relays their connections.
#[test]
#[ignore = "slow tier"]
fn pages_describe_a_broken_link() {
    let Some((scripts, _)) = Scripts::install().zip(program_or_skip("ss")) else {
        return;
    };

    run(scripts
        .node("faults.mjs")
        .arg(kvorum_bin())
        .arg(screenshots()));
}

/// The script starts the members itself, and moves their clocks with faketime.
#[test]
#[ignore = "slow tier"]
fn declared_cluster_and_wall_dashboard() {
    let Some((scripts, _)) = Scripts::install().zip(program_or_skip("faketime")) else {
        return;
    };

    run(scripts
        .node("declared-cluster.mjs")
        .arg(kvorum_bin())
        .arg(screenshots()));
}

/// The script starts the members and an S3 server itself.
#[test]
#[ignore = "slow tier"]
fn setup_and_incident_without_shell() {
    let Some((scripts, _)) = Scripts::install().zip(program_or_skip("minio")) else {
        return;
    };

    run(scripts
        .node("operations.mjs")
        .arg(kvorum_bin())
        .arg(screenshots()));
}

struct Scripts(BrowserScripts);

impl Scripts {
    /// Returns `None`, after reporting a skip, if the console is not built or a tool is missing.
    fn install() -> Option<Self> {
        if !repo_path("target/bundles/console/index.html").exists() {
            skip("console", "it is not built; `cargo xtask test` builds it");
            return None;
        }

        BrowserScripts::install().map(Self)
    }

    fn command(&self, interpreter: &str, script: &str) -> Command {
        let mut command = self.0.command(interpreter, script);
        command.env("PATH", reference::search_path());
        command
    }

    fn node(&self, script: &str) -> Command {
        self.command("node", script)
    }

    /// Writes the sample keys.
    fn seed(&self, member: &Member) {
        run(self
            .command("sh", "seed.sh")
            .arg(member.address().to_string()));
    }
}

fn screenshots() -> PathBuf {
    repo_path("target/browser")
}

/// Returns the link that creates the first administrator.
fn setup_link(member: &Member) -> String {
    let printed = until(|| succeeded(&member.run_cli(&["admin", "login-link"])));
    printed.lines().next().expect("a link").to_owned()
}

/// Runs a script. It writes straight to the test's log, which therefore shows how far it came if it is killed.
fn run(command: &mut Command) {
    let status = command.status().expect("the interpreter starts");
    assert!(status.success(), "{:?} failed", command.get_args().next());
}
