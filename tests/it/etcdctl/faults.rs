//! `kvorum ctl` while members restart and freeze.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;
use std::time::Duration;

use kvorum_tests::cli::{Host, output, succeeded};
use kvorum_tests::cluster::Cluster;
use kvorum_tests::member::Member;
use kvorum_tests::process::{Process, TestDir, kvorum_bin, send_signal};
use kvorum_tests::reference;
use kvorum_tests::until::until;
use rustix::process::Signal;

/// Starts a grandchild, which keeps the output of `lock` open for as long as it lives.
const JOB: &str = "echo started; sleep 600; true";
/// Longer than the ping interval and the ping timeout together, which are the longest timeouts of a client.
const FREEZE: Duration = Duration::from_secs(20);

/// etcdctl or `kvorum ctl`, with its connection flags.
struct Client {
    program: PathBuf,
    args: Vec<String>,
}

impl Client {
    fn kvorum(urls: &[String]) -> Self {
        let mut client = Self::etcdctl(&kvorum_bin(), urls);
        client.args.insert(0, "ctl".to_owned());
        client
    }

    fn etcdctl(program: &Path, urls: &[String]) -> Self {
        Self {
            program: program.to_owned(),
            args: vec![format!("--endpoints={}", urls.join(","))],
        }
    }

    fn command(&self, args: &[&str]) -> Command {
        let mut command = Host::LOCAL.command(&self.program);
        command.args(&self.args).args(args);
        command
    }

    /// Repeats a command until it succeeds.
    fn run(&self, line: &str) -> String {
        let args: Vec<&str> = line.split(' ').collect();
        until(|| succeeded(&output(&mut self.command(&args))))
    }

    fn spawn(&self, line: &str) -> Process {
        Process::spawn(self.command(&line.split(' ').collect::<Vec<_>>()), line)
    }

    fn lock(&self, name: &str, ttl: &str, script: &str) -> Process {
        let command = self.command(&["lock", "--ttl", ttl, name, "--", "sh", "-c", script]);
        Process::spawn(command, "lock")
    }
}

/// Signals the process itself, and not its children.
fn signal(process: &Process, signal: Signal) {
    send_signal(process.pid(), signal).expect("the process exists");
}

#[test]
fn lock_lasts_as_long_as_its_command() {
    let dir = TestDir::new("ctl-lock-command");
    let member = Member::plain(&dir).started();
    let client = Client::kvorum(&[member.url()]);

    let done = dir.path().join("done");
    // The command itself dies of a signal, and leaves its work running.
    let script = format!(
        "(echo started; until [ -e {} ]; do sleep 0.1; done) & kill $$",
        done.display()
    );
    let mut holder = client.lock("job", "60", &script);
    holder.wait_log(|line| line == "started");
    signal(&holder, Signal::TERM);

    let mut waiter = client.lock("job", "60", &format!("test -e {}", done.display()));
    until(|| {
        let keys = client.run("get job/ --prefix --keys-only");
        (keys.matches("job/").count() == 2)
            .then_some(())
            .ok_or(keys)
    });
    std::fs::write(&done, "").expect("the test directory is writable");

    assert_eq!(holder.wait_exit().code(), Some(143), "{}", holder.log());
    assert!(waiter.wait_exit().success(), "{}", waiter.log());
}

#[test]
fn command_never_outlives_its_lock() {
    let dir = TestDir::new("ctl-lock-lost");
    let member = Member::plain(&dir).started();
    let client = Client::kvorum(&[member.url()]);

    let mut killed = client.lock("killed", "60", JOB);
    killed.wait_log(|line| line == "started");
    signal(&killed, Signal::KILL);
    killed.wait_exit();

    let mut cut_off = client.lock("cut-off", "5", JOB);
    cut_off.wait_log(|line| line == "started");
    member.process().signal(Signal::STOP);
    assert_eq!(cut_off.wait_exit().code(), Some(1));
    assert!(
        cut_off.log().contains("session expired"),
        "{}",
        cut_off.log()
    );
}

#[test]
fn frozen_first_endpoint_is_skipped() {
    let dirs = ["ctl-frozen-a", "ctl-frozen-b"].map(TestDir::new);
    let [frozen, healthy] = dirs.each_ref().map(|dir| Member::plain(dir).started());
    frozen.process().signal(Signal::STOP);

    let client = Client::kvorum(&[frozen.url(), healthy.url()]);
    let written = output(&mut client.command(&["--command-timeout=30s", "put", "k", "v"]));
    assert!(written.status.success(), "{written:?}");
}

/// The long-lived commands of one client. All their keys start with `name`.
struct LongLived {
    watch: Process,
    observer: Process,
    waiter: Process,
    others: [Process; 4],
}

impl LongLived {
    fn start(client: &Client, name: &str, mirror: &Member, done: &Path) -> Self {
        let granted = client.run("lease grant 60");
        let lease = granted.split(' ').nth(1).expect("an ID");
        let script = format!(
            "echo started; until [ -e {} ]; do sleep 1; done",
            done.display()
        );
        let others = [
            client.lock(&format!("{name}-lock"), "60", &script),
            client.spawn(&format!("elect {name}-election me")),
            client.spawn(&format!("lease keep-alive {lease}")),
            client.spawn(&format!(
                "make-mirror --prefix {name}-data {}",
                mirror.url()
            )),
        ];
        for started in &others[..3] {
            started.wait_log(|line| !line.starts_with('{'));
        }

        Self {
            watch: client.spawn(&format!("watch --rev 1 {name}-data")),
            observer: client.spawn(&format!("elect --listen {name}-election")),
            waiter: client.lock(&format!("{name}-lock"), "60", "echo acquired"),
            others,
        }
    }

    /// Returns the output of the commands that have exited.
    fn ended(&self) -> Vec<String> {
        let all = self
            .others
            .iter()
            .chain([&self.watch, &self.observer, &self.waiter]);
        all.filter(|process| process.has_exited())
            .map(Process::log)
            .collect()
    }
}

#[test]
#[ignore = "slow tier"]
fn long_lived_commands_survive_restarts_and_freezes() {
    let Some(etcdctl) = reference::etcdctl() else {
        return;
    };

    let dir = TestDir::new("ctl-long-lived");
    let member = |name: &str| {
        Member::plain(&dir)
            .in_dir(dir.path().join(name))
            .flag("--bcrypt-cost=4")
    };
    let mirror = member("mirror").started();
    let mut cluster = Cluster::fixed(["a", "b", "c"].map(member)).started();

    let mut own = Client::kvorum(&cluster.urls());
    let mut reference = Client::etcdctl(&etcdctl, &cluster.urls());
    for line in [
        "user add root:secret",
        "user grant-role root root",
        "auth enable",
    ] {
        own.run(line);
    }
    own.args.push("--user=root:secret".to_owned());
    reference.args.push("--user=root:secret".to_owned());

    let done = dir.path().join("done");
    let mut commands = LongLived::start(&own, "own", &mirror, &done);
    let reference_commands = LongLived::start(&reference, "reference", &mirror, &done);

    for index in 0..3 {
        cluster.stop(index);
        cluster.restart(index);
        own.run(&format!("put own-data restarted-{index}"));
    }
    for (index, member) in cluster.members.iter().enumerate() {
        member.process().signal(Signal::STOP);
        own.run(&format!("put own-data frozen-{index}"));
        thread::sleep(FREEZE);
        member.process().signal(Signal::CONT);
    }

    let ended = commands.ended();
    assert!(
        ended.is_empty(),
        "{ended:#?}\nOf etcdctl's, these ended: {:#?}",
        reference_commands.ended()
    );

    own.run("put own-data last");
    commands.watch.wait_log(|line| line == "last");
    assert!(commands.watch.log().contains("frozen-1"));
    assert_eq!(commands.observer.log().matches("own-election/").count(), 1);
    until(|| {
        let mirrored = Client::kvorum(&[mirror.url()]).run("get own-data");
        mirrored.contains("last").then_some(()).ok_or(mirrored)
    });

    std::fs::write(&done, "").expect("the test directory is writable");
    assert!(
        commands.waiter.wait_exit().success(),
        "{}",
        commands.waiter.log()
    );
}
