//! User manual: its commands must work as printed, and its links must point to existing pages.
//!
//! All fenced `sh` blocks of a page run as one script, in a separate network namespace where the default ports are
//! free. Blocks in other languages (`console`, `go`, `toml`) are not run.
//!
//! Three additions keep the test's mechanics out of what the reader sees:
//!
//! - A line `<!-- test: COMMAND -->` runs a hidden command, usually one of the functions in [`RUNNER`].
//! - A block marked `sh server` holds one command that the reader leaves running in a terminal. It runs in the
//!   background.
//! - A block marked with a language and a file name, such as `go follow.go`, is a file that the reader saves. It is in
//!   the working directory from the start.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};

use kvorum_tests::admission;
use kvorum_tests::process::{TestDir, kvorum_bin, repo_path};
use kvorum_tests::reference;
use kvorum_tests::skip::{can_unshare_or_skip, program_or_skip};

use crate::client_libraries::{build_go, node_modules, python_with};

/// Pages without a command to run.
const PAGES_WITHOUT_COMMANDS: [&str; 25] = [
    "backup/s3.md",
    "commands.md",
    "console-tour.md",
    "declared-cluster.md",
    "differences-from-etcd.md",
    "glossary.md",
    "guarantees.md",
    "guides/containers.md",
    "guides/disk-encryption.md",
    "guides/kubernetes.md",
    "guides/sizing.md",
    "health-checks.md",
    "index.md",
    "install.md",
    "limits.md",
    "members.md",
    "metrics.md",
    "performance.md",
    "project/compatibility.md",
    "project/testing.md",
    "security.md",
    "security/secrets.md",
    "security/stolen-host.md",
    "unattended-operation.md",
    "upgrade.md",
];

/// Programs that the pages or this test use.
const PROGRAMS: [&str; 6] = ["curl", "ip", "openssl", "stunnel", "timeout", "unshare"];

/// Timeout per page, about ten times what the slowest one takes.
const TIMEOUT_S: &str = "300";

/// Runs a page. `$1` receives each command before it runs, `$2` is the script.
///
/// Hidden commands can use these functions:
///
/// - `retry COMMAND` repeats a command until it succeeds, for about 30 seconds.
/// - `wait_ready [URL]` waits until the URL, by default the local member's `/readyz`, responds with success.
/// - `start_member [FLAGS]` starts the member that a how-to guide assumes, and points `KVORUM_DATA_DIR` to it.
/// - `stop_server` stops the page's first background job, and returns its exit status.
/// - `wait_output TEXT` waits until a command of the page has printed this text.
/// - `start_recipe` starts a member, and creates the application `shop` as `recipes/setup.md` does.
/// - `slow_tier_only` ends the page, unless its Go, Python and Node.js programs have been prepared.
const RUNNER: &str = r#"
exec 9>"$1"
BASH_XTRACEFD=9 PS4='line $LINENO: '
ip link set lo up
retry() { for _ in {1..150}; do "$@" && return; sleep 0.2; done; "$@"; }
wait_ready() { retry curl -fs "${1:-http://127.0.0.1:2381/readyz}"; }
start_member() { export KVORUM_DATA_DIR=~/kvorum; kvorum "$@" & wait_ready; }
stop_server() { kill %1 && wait %1; }
wait_output() { retry grep -qF -- "$1" ~/../output; }
start_recipe() {
    start_member
    kvorum app add shop --prefix /shop/ --out-dir .
    export ETCDCTL_ENDPOINTS=https://127.0.0.1:2379 ETCDCTL_CACERT=ca.crt ETCDCTL_CERT=shop.crt ETCDCTL_KEY=shop.key
}
slow_tier_only() { [[ -e ~/../slow-tier ]] || exit 0; }
set -eEux -o pipefail
trap 'echo "line $LINENO: $BASH_COMMAND" >&9' ERR
. "$2"
"#;

/// Directory of the manual.
fn manual_dir() -> PathBuf {
    repo_path("assets/manual")
}

/// All pages as relative path and text, in alphabetical order.
fn pages() -> Vec<(String, String)> {
    let mut pages = Vec::new();
    let mut folders = vec![String::new()];
    while let Some(folder) = folders.pop() {
        let entries = fs::read_dir(manual_dir().join(&folder));
        for entry in entries.expect("the manual is in the repository") {
            let entry = entry.expect("the directory is readable");
            let name = format!("{folder}{}", entry.file_name().display());
            let path = entry.path();
            if path.is_dir() {
                folders.push(format!("{name}/"));
            } else if path.extension().is_some_and(|extension| extension == "md") {
                let text = fs::read_to_string(&path).expect("a page is UTF-8 text");
                pages.push((name, text));
            }
        }
    }

    pages.sort();
    pages
}

/// Returns the command of a `<!-- test: COMMAND -->` line.
fn hidden_command(line: &str) -> Option<&str> {
    line.trim()
        .strip_prefix("<!-- test: ")?
        .strip_suffix(" -->")
}

/// Extracts the `sh` blocks and hidden commands. Blanks all other lines, so that line numbers in errors match the page.
fn script_of(page: &str) -> String {
    let mut fence = None;
    let lines = page.lines().map(|line| {
        // Blocks in lists are indented.
        let language = line.trim_start().strip_prefix("```");
        match (fence, language) {
            (None, Some("sh server")) => {
                fence = language;
                return "{ exec \\";
            }
            (Some("sh server"), Some(_)) => {
                fence = None;
                return "} &";
            }
            (Some(_), Some(_)) => fence = None,
            (None, Some(_)) => fence = language,
            (Some("sh" | "sh server"), None) => return line,
            (None, None) => return hidden_command(line).unwrap_or_default(),
            (Some(_), None) => {}
        }
        ""
    });
    lines.collect::<Vec<_>>().join("\n")
}

/// Returns the name and content of each block that is marked with a file name.
fn files_of(page: &str) -> impl Iterator<Item = (&str, &str)> {
    page.split("\n```").filter_map(|block| {
        let (marker, content) = block.split_once('\n')?;
        let (_language, name) = marker.split_once(' ')?;
        name.contains('.').then_some((name, content))
    })
}

/// Creates the working directory of a page in `dir`, with the files that the reader saves. Returns its path.
fn save_files(dir: &Path, text: &str) -> PathBuf {
    let home = dir.join("home");
    fs::create_dir_all(&home).expect("the test directory is writable");
    for (name, content) in files_of(text) {
        fs::write(home.join(name), format!("{content}\n")).expect("the test directory is writable");
    }
    home
}

/// Runs a page's script in `dir`, where it leaves its output and command trace.
fn run_script(dir: &Path, page: &str, script: &str, path: &OsStr) -> ExitStatus {
    let [home, bin] = ["home", "bin"].map(|name| dir.join(name));
    fs::create_dir_all(&bin).expect("the test directory is writable");
    let kvorum = kvorum_bin().canonicalize().expect("kvorum is built");
    symlink(kvorum, bin.join("kvorum")).expect("the link is new");
    let script_path = dir.join(page.replace('/', "-"));
    fs::write(&script_path, script).expect("the test directory is writable");

    let output = File::create(dir.join("output")).expect("the test directory is writable");
    let stderr = output.try_clone().expect("a file can be duplicated");

    // The largest examples have a cluster of three.
    let _members = admission::wait_for_members(3);

    // All processes in the PID namespace die with its first process.
    Command::new("timeout")
        .args(["--signal=KILL", TIMEOUT_S])
        .args(["unshare", "-rnpf", "--kill-child", "bash", "-c", RUNNER])
        .arg("bash")
        .args([dir.join("commands"), script_path])
        .current_dir(&home)
        .env_clear()
        .env("HOME", &home)
        .env("PATH", format!("{}:{}", bin.display(), path.display()))
        .stdin(Stdio::null())
        .stdout(output)
        .stderr(stderr)
        .status()
        .expect("timeout can be started")
}

/// Returns `false`, after reporting a skip, if the commands cannot run on this host.
fn host_can_run_pages() -> bool {
    PROGRAMS.iter().all(|name| program_or_skip(name).is_some())
        && can_unshare_or_skip("network namespaces", "-rnpf")
}

/// Runs the commands of a page in `dir`, which [`save_files`] has prepared.
fn assert_page_succeeds(dir: &Path, page: &str, text: &str, path: &OsStr) {
    let status = run_script(dir, page, &script_of(text), path);
    let read = |name: &str| fs::read(dir.join(name)).unwrap_or_default();
    let commands = String::from_utf8_lossy(&read("commands")).into_owned();

    assert!(
        status.success(),
        "{page} exited with {status} after the command at {}\nIts output:\n{}",
        commands.lines().next_back().unwrap_or("line 0: none"),
        String::from_utf8_lossy(&read("output")),
    );
}

#[test]
#[ignore = "slow tier: long"]
fn page_commands_succeed() {
    if !host_can_run_pages() {
        return;
    }
    let path = reference::search_path();

    for (page, text) in pages() {
        if script_of(&text).trim().is_empty() {
            continue;
        }

        let dir = TestDir::new("manual");
        save_files(dir.path(), &text);
        assert_page_succeeds(dir.path(), &page, &text, &path);
    }
}

/// Saves the files of a recipe in `dir`, and builds its Go programs. Returns `None` after reporting a skip.
fn build_recipe(dir: &Path, text: &str) -> Option<()> {
    save_files(dir, &read_page("recipes/setup.md"));
    let home = save_files(dir, text);

    for (name, _) in files_of(text) {
        if let Some(program) = name.strip_suffix(".go") {
            let sources = [&*home.join(name), &home.join("connect.go")];
            build_go(&sources, &home.join(program))?;
        }
    }
    Some(())
}

fn read_page(page: &str) -> String {
    fs::read_to_string(manual_dir().join(page)).expect("the page exists")
}

/// Freezes each member in turn, because the test cannot know through which one the holder renews its lease. A frozen member
/// closes no connection, like one that has lost power.
const LOCK_FAILOVER: &str = r#"
```sh
members=()
for n in 1 2 3; do
    flags=(--data-dir m$n --name m$n --advertise 127.0.0.$n)
    [[ $n = 1 ]] || $(kvorum token create --data-dir m1) "${flags[@]}"
    kvorum "${flags[@]}" --listen-metrics-urls http://127.0.0.$n:2381 --listen-console-url none &
    members+=($!)
    wait_ready http://127.0.0.$n:2381/readyz
done
kvorum app add shop --prefix /shop/ --out-dir . --data-dir m1
retry kvorum member can-restart --data-dir m1

endpoints=https://127.0.0.1:2379,https://127.0.0.2:2379,https://127.0.0.3:2379
ETCDCTL_ENDPOINTS=$endpoints ./lock first &
holder=$!
wait_output 'first holds the lock'
ETCDCTL_ENDPOINTS=$endpoints ./lock second &

for member in "${members[@]}"; do
    kill -STOP $member
    sleep 32 # Longer than the TTL.
    kill -CONT $member
    kill -0 $holder
    if grep -q 'second holds the lock' ~/../output; then exit 1; fi
    retry kvorum member can-restart --data-dir m1
done
```
"#;

#[test]
#[ignore = "slow tier"]
fn lock_recipe_keeps_its_lock_when_a_member_fails() {
    let dir = TestDir::new("manual-lock");
    let page = "recipes/lock.md";
    if host_can_run_pages() && build_recipe(dir.path(), &read_page(page)).is_some() {
        assert_page_succeeds(dir.path(), page, LOCK_FAILOVER, &reference::search_path());
    }
}

/// Runs the recipes to their end. The pages have no network, so their Go programs are built beforehand.
#[test]
#[ignore = "slow tier"]
fn recipe_programs_succeed() {
    if !host_can_run_pages() {
        return;
    }
    let tools = reference::search_path();
    let Some(python) = python_with("python") else {
        return;
    };
    let Some(modules) = program_or_skip("node").and_then(|_| node_modules()) else {
        return;
    };
    let python_dir = python.parent().expect("the interpreter is in a directory");
    let path = format!("{}:{}", python_dir.display(), tools.display());

    let mut recipes = pages();
    recipes.retain(|(_, text)| text.contains("<!-- test: slow_tier_only"));
    assert!(!recipes.is_empty(), "no page has a program");

    for (page, text) in recipes {
        let dir = TestDir::new("manual-recipe");
        if build_recipe(dir.path(), &text).is_none() {
            return;
        }

        // Node.js also looks for modules above the working directory.
        symlink(&modules, dir.path().join("node_modules")).expect("the link is new");
        fs::write(dir.path().join("slow-tier"), "").expect("the test directory is writable");
        assert_page_succeeds(dir.path(), &page, &text, OsStr::new(&path));
    }
}

#[test]
fn pages_have_commands_unless_exempt() {
    for (page, text) in pages() {
        let is_listed = PAGES_WITHOUT_COMMANDS.contains(&page.as_str());
        let has_none = script_of(&text).trim().is_empty();
        assert_eq!(has_none, is_listed, "{page}: see PAGES_WITHOUT_COMMANDS");
    }
}

/// Targets of all links of a page.
fn links(text: &str) -> impl Iterator<Item = &str> {
    let parts = text.split("](").skip(1);
    let targets = parts.filter_map(|part| part.split_once(')').map(|(target, _)| target));
    // A generic function in Go looks like a link, but has spaces.
    targets.filter(|target| !target.contains(' '))
}

/// Returns the path in the manual that the relative link `target` on `page` points to.
fn resolve(page: &str, target: &str) -> String {
    if target.is_empty() {
        return page.to_owned();
    }

    let mut parts: Vec<&str> = page.split('/').collect();
    parts.pop();
    for part in target.split('/') {
        if part == ".." {
            assert!(parts.pop().is_some(), "{page}: {target} leaves the manual");
        } else {
            parts.push(part);
        }
    }
    parts.join("/")
}

/// Returns the anchors that GitHub generates from a page's headings.
fn anchors(text: &str) -> Vec<String> {
    let headings = text.lines().filter_map(|line| line.strip_prefix('#'));
    let anchor = |heading: &str| {
        let heading = heading.trim_start_matches('#').trim().to_lowercase();
        let dashed = heading.replace(' ', "-");
        dashed
            .chars()
            .filter(|c| c.is_alphanumeric() || *c == '-')
            .collect()
    };
    headings.map(anchor).collect()
}

#[test]
fn pages_are_indexed_and_links_resolve() {
    let pages = pages();
    let find = |name: &str| pages.iter().find(|(page, _)| page == name);
    let (_, index) = find("index.md").expect("the manual has an index");
    for (page, text) in &pages {
        assert!(
            page == "index.md" || links(index).filter(|link| *link == page.as_str()).count() == 1,
            "{page} must be linked from index.md exactly once"
        );
        for link in links(text).filter(|link| !link.starts_with("https://")) {
            let file = manual_dir().join(resolve(page, link));
            if file
                .extension()
                .is_some_and(|extension| extension == "png" || extension == "svg")
            {
                assert!(file.is_file(), "{page}: {link} points to a missing image");
                continue;
            }

            let (name, anchor) = link.split_once('#').unwrap_or((link, ""));
            let Some((_, target)) = find(&resolve(page, name)) else {
                panic!("{page}: {link} points to a missing page");
            };
            assert!(
                anchor.is_empty() || anchors(target).iter().any(|known| known == anchor),
                "{page}: {link} points to a missing heading"
            );
        }
    }
}
