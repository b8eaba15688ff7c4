//! Runs scripts with etcdctl on kvorum and on etcd, and with `kvorum ctl` and etcdctl on kvorum. The output must be the
//! same.

mod commands;
mod faults;
mod normalize;
mod script;
mod users;

use std::{
    io::{BufRead, BufReader, Write},
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::mpsc,
    thread,
};

use kvorum_tests::cli::TIMEOUT_FLAGS;
use kvorum_tests::member::Member;
use kvorum_tests::process::{TestDir, kvorum_bin};
use kvorum_tests::reference;
use kvorum_tests::skip::{program_or_skip, skip};
use kvorum_tests::until::WAIT_TIMEOUT;

use commands::{COMMANDS, DIFFERENT_TEXT};
use normalize::Normalizer;
use script::{SCRIPT, Step};
use users::USERS;

#[test]
#[ignore = "slow tier"]
fn etcdctl_output_matches_on_kvorum_and_etcd() {
    let Some(etcdctl) = reference::etcdctl() else {
        return;
    };
    assert_same_output("etcdctl", &etcdctl, &without_lease_comparisons(SCRIPT));
    assert_same_output("etcdctl-users", &etcdctl, USERS);
}

/// The oldest client that is still common: Debian 12 and Ubuntu 24.04 ship it.
#[test]
#[ignore = "slow tier"]
fn etcdctl_3_4_output_matches_on_kvorum_and_etcd() {
    let Some(etcdctl) = program_or_skip("etcdctl") else {
        return;
    };

    let version = Command::new(&etcdctl)
        .arg("version")
        .output()
        .expect("etcdctl starts");
    if !version.stdout.starts_with(b"etcdctl version: 3.4.") {
        return skip("etcdctl 3.4", "the installed etcdctl has another version");
    }

    assert_same_output("etcdctl-3.4", &etcdctl, SCRIPT);
}

/// Since 3.6, etcdctl panics on a lease comparison.
fn without_lease_comparisons(script: &[Step]) -> Vec<Step> {
    let compares_leases =
        |step: &Step| matches!(step, Step::Input(_, input) if input.contains("lease("));
    script
        .iter()
        .copied()
        .filter(|step| !compares_leases(step))
        .collect()
}

fn assert_same_output(name: &str, etcdctl: &Path, script: &[Step]) {
    let Some(etcd) = reference::etcd() else {
        return;
    };

    let dir = TestDir::new(name);
    let member = Member::plain(&dir).started();
    let kvorum = run(Shell::new(etcdctl, &member), script);
    drop(member);

    let etcd = Member::etcd(&etcd, &dir)
        .flag("--unsafe-no-fsync")
        .started();
    let etcd = run(Shell::new(etcdctl, &etcd), script);
    assert_same(name, script, &kvorum, &etcd);
}

#[test]
#[ignore = "slow tier: long"]
fn kvorum_ctl_output_matches_etcdctl() {
    let Some(etcdctl) = reference::etcdctl() else {
        return;
    };

    let script = without_lease_comparisons(SCRIPT);
    let different: Vec<Step> = DIFFERENT_TEXT.iter().map(|(step, _)| *step).collect();
    let scripts = [COMMANDS, &script, USERS, &different];
    let total: usize = scripts.iter().map(|script| script.len()).sum();
    for (number, script) in scripts.into_iter().enumerate() {
        let name = format!("kvorum-ctl-{number}");
        let print = |program: &Path, prefix_args: &'static [&'static str]| {
            let dir = TestDir::new(&format!("{name}-{}", prefix_args.len()));
            let member = Member::plain(&dir).flag("--bcrypt-cost=4").started();
            let shell = Shell::new(program, &member);
            run(
                Shell {
                    prefix_args,
                    is_strict: true,
                    moves_options: !prefix_args.is_empty(),
                    ..shell
                },
                script,
            )
        };

        let (ours, theirs) = thread::scope(|scope| {
            let ours = scope.spawn(|| print(&kvorum_bin(), &["ctl"]));
            let theirs: Vec<_> = print(&etcdctl, &[])
                .iter()
                .map(|text| as_in_3_6(text))
                .collect();
            (
                ours.join().expect("the kvorum ctl script completes"),
                theirs,
            )
        });
        if script.len() == DIFFERENT_TEXT.len() {
            for ((step, reason), (ours, theirs)) in
                DIFFERENT_TEXT.iter().zip(ours.iter().zip(&theirs))
            {
                let code = |printed: &str| printed.split(' ').next().map(str::to_owned);
                assert_eq!(code(ours), code(theirs), "{step:?}: {ours}\n{theirs}");
                assert_ne!(
                    ours, theirs,
                    "{step:?} no longer differs; the listed reason was: etcdctl {reason}"
                );
            }
        } else {
            assert_same(&name, script, &ours, &theirs);
        }
    }

    println!("kvorum ctl: {total} commands compared with etcdctl");
}

/// Reverts the changes that 3.7 made to the output of etcdctl, because `kvorum ctl` prints what 3.6 does.
fn as_in_3_6(printed: &str) -> String {
    let printed = printed.split("\nUsage:\n").next().unwrap_or_default();
    printed
        .replace(r#""Events":null"#, r#""Events":[]"#)
        .replace(r#","CancelReason":"""#, "")
        .replace(['┌', '┬', '┐', '├', '┼', '┤', '└', '┴', '┘'], "+")
        .replace('─', "-")
        .replace('│', "|")
}

/// Compares what each step has printed.
fn assert_same(name: &str, script: &[Step], ours: &[String], theirs: &[String]) {
    let differences: Vec<String> = script
        .iter()
        .zip(ours.iter().zip(theirs))
        .filter(|(_, (ours, theirs))| ours != theirs)
        .map(|(step, (ours, theirs))| format!("{step:?}\nkvorum: {ours}\netcd:   {theirs}"))
        .collect();
    let count = differences.len();
    assert!(
        count == 0,
        "{count} of {} steps differ:\n{}",
        script.len(),
        differences.join("\n\n")
    );
    println!("{name}: {} steps have identical output", script.len());
}

/// Runs the script and returns the normalized output of each step.
fn run(mut shell: Shell, script: &[Step]) -> Vec<String> {
    script.iter().map(|step| shell.step(step)).collect()
}

/// Splits a command line, and moves its options so that `position` other words precede them.
fn with_options_at(line: &str, position: usize) -> Vec<&str> {
    const WITH_SEPARATE_VALUE: [&str; 5] = ["-w", "--write-out", "--limit", "--user", "--password"];

    let mut options = Vec::new();
    let mut others = Vec::new();
    let mut words = line.split(' ');
    while let Some(word) = words.next() {
        if word == "--" {
            others.push(word);
            others.extend(&mut words);
        } else if word.starts_with('-') {
            options.push(word);
            if WITH_SEPARATE_VALUE.contains(&word) {
                options.extend(words.next());
            }
        } else {
            others.push(word);
        }
    }

    others.splice(position..position, options);
    others
}

struct Shell {
    etcdctl: PathBuf,
    /// Arguments that precede those of each step.
    prefix_args: &'static [&'static str],
    endpoint: String,
    normalizer: Normalizer,
    /// Compare all errors and warnings, not only the last line.
    is_strict: bool,
    /// Give the options of two in three commands at another position.
    moves_options: bool,
    /// Number of commands so far.
    commands: usize,
}

impl Shell {
    fn new(etcdctl: &Path, server: &Member) -> Self {
        Self {
            etcdctl: etcdctl.to_owned(),
            prefix_args: &[],
            endpoint: server.address().to_string(),
            normalizer: Normalizer::default(),
            is_strict: false,
            moves_options: false,
            commands: 0,
        }
    }

    fn step(&mut self, step: &Step) -> String {
        match *step {
            Step::Run(args) => self.run(args, ""),
            Step::Input(args, input) => self.run(args, input),
            Step::EndpointStatus => {
                // The positions of the columns depend on etcdctl's version.
                let printed = self.run("endpoint status", "");
                let is_stable =
                    |field: &&str| field.starts_with("ID") || ["true", "false"].contains(field);
                let fields: Vec<_> = printed.split(", ").filter(is_stable).take(3).collect();
                assert_eq!(fields.len(), 3, "{printed}");
                fields.join(", ")
            }
            Step::Watch(args, changes, lines) => self.watch(args, changes, lines),
        }
    }

    fn command(&mut self, args: &str) -> Command {
        self.commands += 1;
        let words = match self.commands % 3 {
            position @ (0 | 1) if self.moves_options => with_options_at(args, position),
            _ => args.split(' ').collect(),
        };

        let mut command = Command::new(&self.etcdctl);
        command
            .args(self.prefix_args)
            .args(["--endpoints", &self.endpoint])
            .args(TIMEOUT_FLAGS);
        command.args(words.iter().map(|word| self.normalizer.fill_in(word)));
        command
    }

    fn run(&mut self, args: &str, input: &str) -> String {
        let mut command = self.command(args);
        command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());

        let mut child = command.spawn().expect("etcdctl starts");
        let mut stdin = child.stdin.take().expect("piped");

        // A command that does not read stdin may have exited already.
        let _ = stdin.write_all(input.as_bytes());
        drop(stdin);
        let output = child.wait_with_output().expect("etcdctl exits");
        let stdout = String::from_utf8_lossy(&output.stdout);
        let stderr = String::from_utf8_lossy(&output.stderr);

        // After a usage error, etcdctl prints its help to stdout, and kvorum to stderr after an empty line. Ignore
        // both.
        let stdout = if stdout.starts_with("NAME:\n") {
            "".into()
        } else {
            stdout
        };

        let is_log = |line: &&str| line.starts_with("{\"level\"");
        let lines = stderr.lines().filter(|line| !is_log(line));
        let errors: Vec<&str> = if self.is_strict {
            lines.take_while(|line| !line.is_empty()).collect()
        } else {
            lines.filter(|line| line.starts_with("Error: ")).collect()
        };

        let code = output.status.code().unwrap_or(-1);
        let printed = format!("{code} {}{}", stdout, errors.join("\n"));
        self.normalizer.normalize(&printed)
    }

    /// Starts a watch, applies the changes, and reads `lines` lines of output.
    fn watch(&mut self, args: &str, changes: &[&str], lines: usize) -> String {
        let mut command = self.command(args);
        let mut child = command
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .expect("etcdctl starts");
        let stdout = child.stdout.take().expect("piped");
        let (sender, printed) = mpsc::channel();
        thread::spawn(move || {
            for line in BufReader::new(stdout).lines().map_while(Result::ok) {
                if sender.send(line).is_err() {
                    break;
                }
            }
        });
        for change in changes {
            self.run(change, "");
        }

        let next_line = || printed.recv_timeout(WAIT_TIMEOUT).ok();
        let received: Vec<String> = std::iter::from_fn(next_line).take(lines).collect();
        child.kill().expect("the child can be killed");
        child.wait().expect("the child can be reaped");

        assert_eq!(received.len(), lines, "`{args}` printed only {received:?}");
        self.normalizer.normalize(&(received.join("\n") + "\n"))
    }
}
