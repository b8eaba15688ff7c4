//! Three hosts, simulated by network namespaces: two commands per host create a TLS-only cluster.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::Instant;

use kvorum_tests::network::{Network, address};
use kvorum_tests::process::{Server, TestDir, kvorum_bin};
use kvorum_tests::reference;
use kvorum_tests::skip::program_or_skip;
use kvorum_tests::until::until;

use super::{text, token_of, voters};

const HOSTS: usize = 3;

fn settings(dir: &TestDir, host: usize) -> [String; 6] {
    let data_dir: PathBuf = dir.path().join(host.to_string());
    [
        "--data-dir".to_owned(),
        data_dir.to_string_lossy().into_owned(),
        "--name".to_owned(),
        format!("m{host}"),
        "--advertise".to_owned(),
        address(host),
    ]
}

fn start(network: &Network, dir: &TestDir, host: usize) -> Server {
    let mut command = network.on(host, &kvorum_bin().to_string_lossy());
    command
        .args(settings(dir, host))
        .args(["--log-format", "json"]);
    let server = Server::spawn_on(command, "kvorum", 2379);
    assert!(server.wait_ready_or_exit(), "{}", server.log());
    server
}

fn run(mut command: Command) -> Output {
    command.output().expect("starts")
}

/// Checks from the last host that all members are voters and serve linearizable reads.
fn check_healthy(network: &Network, etcdctl: &Path, pki: &Path) -> Result<(), String> {
    let run_etcdctl = |args: &[&str]| {
        let mut command = network.on(HOSTS, &etcdctl.to_string_lossy());
        let urls: Vec<_> = (1..=HOSTS)
            .map(|m| format!("https://{}:2379", address(m)))
            .collect();
        command.arg(format!("--endpoints={}", urls.join(",")));

        for (flag, name) in [
            ("cacert", "ca.pem"),
            ("cert", "admin.crt"),
            ("key", "admin.key"),
        ] {
            command.arg(format!("--{flag}={}", pki.join(name).display()));
        }

        command.args(args);
        run(command)
    };

    // The last member gets its admin certificate once it has received the CA.
    if !pki.join("admin.key").exists() {
        return Err("no admin certificate yet".to_owned());
    }

    let list = run_etcdctl(&["member", "list", "-w", "json"]);
    let health = run_etcdctl(&["endpoint", "health"]);
    if voters(&list) == HOSTS && health.status.success() {
        Ok(())
    } else {
        Err(text(&list) + &text(&health))
    }
}

/// Creates a token on the first host, then joins and starts another host.
fn add(network: &Network, dir: &TestDir, host: usize, first: &Server) -> Server {
    let kvorum = kvorum_bin().to_string_lossy().into_owned();
    let mut create = network.on(1, &kvorum);
    create
        .args(["token", "create", "--data-dir"])
        .arg(dir.path().join("1"));

    let created = run(create);
    assert!(created.status.success(), "{}", text(&created));
    let line = String::from_utf8_lossy(&created.stdout).into_owned();
    let mut join = network.on(host, &kvorum);

    // A host with a single address does not need `--advertise`, the last of the flags.
    let args = settings(dir, host);
    join.args(["join", token_of(&line)]).args(&args[..4]);
    let joined = run(join);

    // The member remembers its address and name.
    let start_line = format!("kvorum --data-dir {}\n", args[1]);
    assert!(text(&joined).contains(&start_line), "{}", text(&joined));
    assert!(
        joined.status.success(),
        "{}\n{}",
        text(&joined),
        first.log()
    );
    start(network, dir, host)
}

#[test]
fn three_hosts_form_tls_cluster() {
    let (Some(etcdctl), Some(_), Some(network)) =
        (reference::etcdctl(), program_or_skip("ss"), Network::new())
    else {
        return;
    };

    let dir = TestDir::new("machines");
    let started = Instant::now();
    let mut servers = vec![start(&network, &dir, 1)];
    for host in 2..=HOSTS {
        let next = add(&network, &dir, host, &servers[0]);
        servers.push(next);
    }

    let pki = dir.path().join(HOSTS.to_string()).join("pki");
    until(|| check_healthy(&network, &etcdctl, &pki));
    println!(
        "three hosts: {HOSTS} voters serve over mTLS after {:.1} s, with 2 commands each",
        started.elapsed().as_secs_f64()
    );

    for host in 1..=HOSTS {
        let plain = plaintext_listeners(&network, host);
        let probe = ["127.0.0.1:2381"];
        assert_eq!(plain, probe, "plaintext listeners of host {host}");
    }
}

/// Returns the host's listeners that respond to a plaintext request with anything but a redirect to HTTPS.
fn plaintext_listeners(network: &Network, host: usize) -> Vec<String> {
    let mut command = network.on(host, "ss");
    command.args(["-ltnH"]);
    let listed = run(command);
    assert!(listed.status.success(), "{}", text(&listed));

    let listed = String::from_utf8_lossy(&listed.stdout).into_owned();
    let addresses = listed
        .lines()
        .filter_map(|line| line.split_whitespace().nth(3));
    let addresses: Vec<&str> = addresses.collect();

    // Two client addresses, plus peer, metrics and console.
    assert!(addresses.len() >= 5, "{listed}");
    let responds = |address: &&&str| {
        let (ip, port) = address.rsplit_once(':').expect("host and port");
        let mut script = String::new();
        let _ = write!(
            script,
            "exec 3<>/dev/tcp/{ip}/{port}; printf 'GET /health HTTP/1.1\\r\\nHost: {ip}\\r\\nConnection: close\\r\\n\\r\\n' >&3; \
             timeout 30 cat <&3"
        );

        let mut command = network.on(host, "bash");
        command.args(["-c", &script]);
        let response = String::from_utf8_lossy(&run(command).stdout).into_owned();
        response.contains("HTTP/1.") && !response.contains("Location: https://")
    };

    let mut plain: Vec<String> = addresses
        .iter()
        .filter(responds)
        .map(|address| (*address).to_owned())
        .collect();
    plain.sort();
    plain
}
