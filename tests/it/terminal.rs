//! The commands on a terminal of 80 columns, which `script` provides.

use std::fs;
use std::io::{Read as _, Write as _};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use kvorum_tests::cli::Host;
use kvorum_tests::cluster::Cluster;
use kvorum_tests::process::TestDir;
use kvorum_tests::skip::program_or_skip;
use kvorum_tests::until::until;
use kvorum_types::shell_quote;

const COLUMNS: usize = 80;
const GREEN: &str = "\x1b[32m";

/// A command that runs on its own terminal.
struct Session {
    script: Child,
    shown: Vec<u8>,
}

impl Session {
    fn start(script: &Path, command: &Command, variables: &[(&str, &str)]) -> Self {
        let words: Vec<_> = [command.get_program()]
            .into_iter()
            .chain(command.get_args())
            .map(|word| shell_quote(&word.to_string_lossy()))
            .collect();
        let line = format!("stty cols {COLUMNS} rows 24; exec {}", words.join(" "));

        let mut command = Host::LOCAL.command(script);
        command.args(["--quiet", "--return", "--command", &line, "/dev/null"]);
        command.envs([("TERM", "xterm"), ("SHELL", "/bin/sh"), ("CLICOLOR", "1")]);
        command.env_remove("NO_COLOR").env_remove("CLICOLOR_FORCE");
        command.envs(variables.iter().copied());
        command.stdin(Stdio::piped()).stdout(Stdio::piped());

        Self {
            script: command.spawn().expect("script starts"),
            shown: Vec::new(),
        }
    }

    /// Waits until the command has printed `prompt` this often, and then types `keys`.
    fn respond(mut self, (prompt, count): (&str, usize), keys: &str) -> Self {
        let stdout = self.script.stdout.as_mut().expect("it is piped");
        while String::from_utf8_lossy(&self.shown).matches(prompt).count() < count {
            let mut chunk = [0; 4096];
            let length = stdout.read(&mut chunk).expect("the output is readable");
            let shown = String::from_utf8_lossy(&self.shown);
            assert!(length > 0, "no {prompt:?} in:\n{shown}");
            self.shown.extend(&chunk[..length]);
        }

        let stdin = self.script.stdin.as_mut().expect("it is piped");
        stdin.write_all(keys.as_bytes()).expect("script reads");
        self
    }

    /// Waits for the end. Returns whether the command has succeeded, and all that it has printed.
    fn finish(mut self) -> (bool, String) {
        let stdout = self.script.stdout.as_mut().expect("it is piped");
        stdout
            .read_to_end(&mut self.shown)
            .expect("the output is readable");

        let status = self.script.wait().expect("script has started");
        (
            status.success(),
            String::from_utf8_lossy(&self.shown).into_owned(),
        )
    }
}

/// Returns the text without ANSI sequences, each of which ends with its first letter.
fn visible(text: &str) -> String {
    let mut is_in_sequence = false;
    let is_visible = |letter: &char| {
        let is_hidden = is_in_sequence || *letter == '\x1b';
        is_in_sequence = is_hidden && !letter.is_ascii_alphabetic();
        !is_hidden
    };
    text.chars().filter(is_visible).collect()
}

#[track_caller]
fn assert_fits(text: &str) {
    for line in visible(text).split(['\r', '\n']) {
        assert!(line.chars().count() <= COLUMNS, "{line:?} in:\n{text}");
    }
}

#[test]
fn commands_adapt_to_a_terminal() {
    let Some(script) = program_or_skip("script") else {
        return;
    };

    let dir = TestDir::new("terminal");
    let cluster = Cluster::with_ca(&dir, 2, &[]);
    let (member, other) = (&cluster.members[0], cluster.members[1].name());
    let start = |args: &[&str]| Session::start(&script, &member.cli(args), &[]);

    for line in [
        "status",
        "member list",
        "cert list",
        "config list",
        "events",
        "restore --help",
    ] {
        let (_, text) = start(&line.split(' ').collect::<Vec<_>>()).finish();
        assert!(text.lines().count() > 2, "{line}: {text}");
        assert_fits(&text);
    }

    let (_, help) = Session::start(&script, &Host::LOCAL.kvorum(&["--help"]), &[]).finish();
    assert_fits(&help);
    assert!(
        help.contains("\n  put ") && help.contains("\n  watch "),
        "{help}"
    );

    // A value cannot control the terminal, and a pipe gets it unchanged.
    let value = "a\x1b]0;title\x07\nb";
    member.run_ok(&["put", "/binary", value]);
    let (_, shown) = start(&["get", "/binary"]).finish();
    assert!(shown.contains(r"a\x1b]0;title\x07"), "{shown:?}");
    assert!(member.run_ok(&["get", "/binary"]).contains(value));

    // Neither can the name of a key in another command's output.
    let granted = member.run_ok(&["lease", "grant", "600"]);
    let lease = granted.split(' ').nth(1).expect("the ID follows `lease`");
    member.run_ok(&["put", "/leased\x1b[2J", "value", "--lease", lease]);
    let (_, shown) = start(&["lease", "timetolive", lease, "--keys"]).finish();
    assert!(shown.contains(r"/leased\x1b[2J"), "{shown:?}");

    // Colors appear only on a terminal, and only if the user wants them.
    let doctor = member.cli_with_settings(&["doctor", "--certificates"]);
    let (_, colored) = Session::start(&script, &doctor, &[]).finish();
    let (_, plain) = Session::start(&script, &doctor, &[("NO_COLOR", "1")]).finish();
    assert!(colored.contains(GREEN), "{colored}");
    assert!(plain.contains("PASS") && !plain.contains('\x1b'), "{plain}");
    assert!(!member.run_cli(&["status"]).stdout.contains(&0x1b));

    // A person is asked even if all output is redirected, and reads which cluster is meant.
    member.run_ok(&["config", "set", "cluster-name=store-17"]);
    let redirected = |args: &[&str]| {
        let inner = member.cli(args);
        let mut shell = Command::new("sh");
        shell.args(["-c", r#"exec "$@" >/dev/null 2>&1"#, "sh"]);
        shell.arg(inner.get_program()).args(inner.get_args());
        Session::start(&script, &shell, &[])
    };
    for line in [
        "keys delete-prefix /bin",
        "keys rename /binary /other",
        "admin reset",
    ] {
        let session = redirected(&Vec::from_iter(line.split(' ')));
        let (has_run, text) = session.respond(("[y/N]", 1), "n\n").finish();
        assert!(
            !has_run && text.contains("Cluster store-17 at /"),
            "{line}: {text}"
        );
    }
    assert!(
        redirected(&["keys", "rename", "/binary", "/other", "-y"])
            .finish()
            .0
    );
    assert!(member.run_ok(&["get", "/other"]).contains(value));

    let remove = |keys| {
        let session = start(&["member", "remove", other]);
        session.respond(("[y/N]", 1), keys).finish()
    };
    let count_members = || member.run_ok(&["member", "list"]).lines().count() - 1;
    let (has_removed, text) = remove("\n");
    assert!(
        !has_removed && text.contains("nothing was changed"),
        "{text}"
    );
    assert_eq!(count_members(), 2);

    // The members must have been connected for a few seconds.
    until(|| match remove("y\n") {
        (true, _) => Ok(()),
        (false, text) => Err(text),
    });
    assert_eq!(count_members(), 1);
}

#[test]
fn confirmed_import_keeps_a_change_that_its_preview_did_not_show() {
    let Some(script) = program_or_skip("script") else {
        return;
    };

    let dir = TestDir::new("terminal-import");
    let cluster = Cluster::with_ca(&dir, 1, &[]);
    let member = &cluster.members[0];
    let files = dir.path().join("files");
    fs::create_dir(&files).expect("the directory is writable");
    for (name, stored) in [("a", "old"), ("b", "new")] {
        fs::write(files.join(name), "new").expect("the directory is writable");
        member.run_ok(&["put", &format!("/shop/{name}"), stored]);
    }

    let mut import = member.cli(&["keys", "import", "--prefix", "/shop/", "--overwrite"]);
    let session = Session::start(&script, import.arg(&files), &[]).respond(("[y/N]", 1), "");
    member.run_ok(&["put", "/shop/b", "later"]);
    let (_, text) = session.respond(("[y/N]", 1), "y\n").finish();

    let stored = member.run_ok(&["get", "--prefix", "/shop/", "--print-value-only"]);
    assert_eq!(stored, "new\nlater\n", "{text}");
}
