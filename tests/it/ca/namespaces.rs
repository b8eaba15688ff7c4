//! Three hosts, simulated by network namespaces: two commands per host create a TLS-only cluster.

use std::fmt::Write as _;
use std::path::Path;
use std::time::Instant;

use kvorum_tests::cli::{output, text, token_of};
use kvorum_tests::member::Member;
use kvorum_tests::network::{Network, address};
use kvorum_tests::process::TestDir;
use kvorum_tests::reference;
use kvorum_tests::skip::program_or_skip;
use kvorum_tests::until::until;

use super::voters;

const HOSTS: usize = 3;

fn member(network: &Network, dir: &TestDir, host: usize) -> Member {
    Member::on_host(dir, &format!("m{host}"), network.host(host))
}

/// Checks from the last host that all members are voters and serve linearizable reads.
fn check_healthy(last: &Member, etcdctl: &Path) -> Result<(), String> {
    let admin = last.admin_files();
    let run_etcdctl = |args: &[&str]| {
        let urls: Vec<_> = (1..=HOSTS)
            .map(|host| format!("https://{}:2379", address(host)))
            .collect();
        let mut command = last.host.command(etcdctl);
        command.arg(format!("--endpoints={}", urls.join(",")));
        output(command.args(admin.flags()).args(args))
    };

    // The last member gets its admin certificate once it has received the CA.
    if !admin.key.exists() {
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
fn add(network: &Network, dir: &TestDir, host: usize, first: &Member) -> Member {
    let line = first.run_ok(&["token", "create"]);
    let member = member(network, dir, host);

    // A host with a single address does not need `--advertise`.
    let joined = member.run_cli(&["join", token_of(&line), "--name", member.name()]);
    assert!(joined.status.success(), "{}", text(&joined));

    // The member remembers its address and name.
    let start_line = format!("kvorum --data-dir {}\n", member.data_dir.display());
    assert!(text(&joined).contains(&start_line), "{}", text(&joined));
    member.started()
}

#[test]
#[ignore = "slow tier: long"]
fn three_hosts_form_tls_cluster() {
    let Some(network) = program_or_skip("ss").and_then(|_| Network::new()) else {
        return;
    };
    let etcdctl = reference::client();

    let dir = TestDir::new("machines");
    let started = Instant::now();
    let mut servers = vec![member(&network, &dir, 1).started()];
    for host in 2..=HOSTS {
        let next = add(&network, &dir, host, &servers[0]);
        servers.push(next);
    }

    until(|| check_healthy(&servers[HOSTS - 1], &etcdctl));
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
    let mut command = network.host(host).command("ss");
    command.args(["-ltnH"]);
    let listed = output(&mut command);
    assert!(listed.status.success(), "{}", text(&listed));

    let listed = String::from_utf8_lossy(&listed.stdout).into_owned();
    let addresses: Vec<&str> = listed
        .lines()
        .filter_map(|line| line.split_whitespace().nth(3))
        .collect();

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

        let mut command = network.host(host).command("bash");
        command.args(["-c", &script]);
        let response = String::from_utf8_lossy(&output(&mut command).stdout).into_owned();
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
