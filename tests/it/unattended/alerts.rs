//! The shipped alerting rules, evaluated by a real Prometheus.

use std::collections::BTreeSet;
use std::fs;

use kvorum_tests::backup::BackupKeys;
use kvorum_tests::cli::succeeded;
use kvorum_tests::member::Member;
use kvorum_tests::network::address;
use kvorum_tests::process::{Process, TestDir, repo_path};
use kvorum_tests::skip::program_or_skip;
use kvorum_tests::until::until;
use serde_json::{Value, json};

use super::site::{CLIENT, EXEC_UNDER_FAKETIME, MEMBERS, Site};
use crate::ca::known_ca::DAY_S;

const RULES: &str = "packaging/alerts.yaml";

fn start_prometheus(site: &Site) -> Process {
    let config = json!({
        "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
        "rule_files": [repo_path(RULES)],
        "scrape_configs": [{"job_name": "kvorum", "file_sd_configs": [{"files": ["targets.json"]}]}],
    });
    fs::write(site.path("prometheus.yml"), config.to_string()).expect("writes");
    let mut command = site.network.host(CLIENT).command("prometheus");
    command.current_dir(site.path(""));
    Process::spawn(command, "prometheus")
}

fn set_targets(site: &Site, others: &[Member]) {
    let url = |member: &Member| member.metrics_url().replace("http://", "");

    let members = MEMBERS.map(|host| format!("{}:2381", address(host)));
    let all = members.into_iter().chain(others.iter().map(url));
    let targets = json!([{"targets": all.collect::<Vec<_>>()}]);
    fs::write(site.path("targets.json"), targets.to_string()).expect("writes");
}

/// Returns the values of a label in the result of a query.
fn query(site: &Site, expression: &str, label: &str) -> Result<BTreeSet<String>, String> {
    let mut curl = site.network.host(CLIENT).command("curl");
    curl.args([
        "-sSf",
        "--noproxy",
        "*",
        "http://127.0.0.1:9090/api/v1/query",
        "--data-urlencode",
    ]);

    let response = succeeded(
        &curl
            .arg(format!("query={expression}"))
            .output()
            .expect("starts"),
    )?;
    let response: Value = serde_json::from_str(&response).expect("JSON");
    let series = response["data"]["result"]
        .as_array()
        .expect("a vector")
        .iter();
    Ok(series
        .filter_map(|series| Some(series["metric"][label].as_str()?.to_owned()))
        .collect())
}

/// Starts a single member on the Prometheus host, wrapped in a shell script.
fn start_broken(site: &Site, dir: &TestDir, script: &str, flags: &[String]) -> Member {
    let mut wrapper = site.network.host(CLIENT).prefix;
    wrapper.extend(["sh", "-c", script, &dir.path().to_string_lossy()].map(str::to_owned));
    Member::plain(dir)
        .under(wrapper)
        .flag("--listen-console-url=https://127.0.0.1:0")
        .flags(flags)
        .started()
}

#[test]
#[ignore = "slow tier"]
fn rules_fire_only_on_faults() {
    let tools = program_or_skip("prometheus").and(program_or_skip("strace"));
    let Some(mut site) = tools.and_then(|_| Site::new("alerts")) else {
        return;
    };

    fs::create_dir(site.path("backups")).expect("creates");
    site.cluster.flags = vec![
        "--listen-metrics-urls=http://0.0.0.0:2381".to_owned(),
        "--client-allow-plaintext=true".to_owned(),
        "--quota-backend-bytes=120000".to_owned(),
        BackupKeys::new(site.member(1).dir()).member_flag(),
        format!("--backup-target={}", site.path("backups").display()),
    ];
    site.create_cluster(3, |_| Some("auto".into()));
    site.wait_serving(&MEMBERS);
    site.member(1)
        .wait_log(|line| line.contains("saved and verified backup snapshot"));
    set_targets(&site, &[]);

    let _prometheus = start_prometheus(&site);

    until(|| {
        let scraped = query(
            &site,
            "count_over_time(etcd_server_has_leader[1m]) > 4",
            "instance",
        )?;
        (scraped.len() == 3)
            .then_some(())
            .ok_or(format!("{scraped:?}"))
    });

    // The disk of a busy test host may really be slow.
    let active = query(&site, r#"ALERTS{alertname!="KvorumSlowDisk"}"#, "alertname");
    assert_eq!(active, Ok(BTreeSet::new()));

    site.issue("short", &["--ttl=1d"]);
    site.put("short", &address(1)).expect("valid");
    site.member(1)
        .run_ok(&["put", "large", &"x".repeat(80_000)]);
    let list = site.member(1).run_ok(&["ctl", "member", "list"]);
    let ids = list.lines().filter_map(|line| line.split(',').next());
    for id in ids.cycle().take(7) {
        site.eventually(
            1,
            &[
                "ctl",
                "move-leader",
                id,
                "--endpoints=https://10.77.0.1:2379,https://10.77.0.2:2379,https://10.77.0.3:2379",
            ],
        );
    }

    site.set_clocks(&[3], DAY_S);
    let wait_for = |site: &Site, expected: &BTreeSet<String>| {
        until(|| {
            let seen = query(site, "last_over_time(ALERTS[10m])", "alertname")?;
            let missing: Vec<_> = expected.difference(&seen).collect();
            missing
                .is_empty()
                .then_some(())
                .ok_or(format!("missing {missing:?}"))
        });
    };
    wait_for(&site, &["KvorumWrongClock".to_owned()].into());

    site.power_off(&MEMBERS);
    let mut flags = site.cluster.flags.split_off(3);
    flags.push("--member-cert-ttl=2d".to_owned());
    site.start(&[1]);
    let dirs = ["alerts-full", "alerts-slow", "alerts-old"].map(TestDir::new);
    let small_disk = r#"mount -t tmpfs -o size=30m none "$0" && exec "$@""#;
    let slow_disk = r#"calls=pwrite64,pwritev,pwritev2,fdatasync
        exec strace -D -f -o /dev/null --seccomp-bpf -e trace=$calls -e inject=$calls:delay_exit=150ms "$@""#;
    let three_days_ago = format!(
        r#"set -- FAKETIME=-3d FAKETIME_DONT_FAKE_MONOTONIC=1 "$@" && {EXEC_UNDER_FAKETIME}"#
    );

    let broken = [
        start_broken(&site, &dirs[0], small_disk, &[]),
        start_broken(&site, &dirs[1], slow_disk, &[]),
        start_broken(&site, &dirs[2], &three_days_ago, &flags),
    ];
    set_targets(&site, &broken);

    let rules = fs::read_to_string(repo_path(RULES)).expect("exists");
    let all = rules
        .lines()
        .filter_map(|line| line.trim().strip_prefix("- alert: "));
    let mut put = site.network.host(CLIENT).command("curl");
    put.args([
        "-s",
        "--noproxy",
        "*",
        "-d",
        r#"{"key":"aw=="}"#,
        &format!("{}/v3/kv/put?[1-5]", broken[1].url()),
    ]);

    // The rule sees only the writes between two scrapes, and Prometheus discovers the new targets some time later.
    until(|| {
        succeeded(&put.output().expect("starts")).expect("slow writes");
        let active = query(&site, r#"ALERTS{alertname="KvorumSlowDisk"}"#, "alertname")?;
        (!active.is_empty())
            .then_some(())
            .ok_or("no slow disk alert".to_owned())
    });
    wait_for(&site, &all.map(str::to_owned).collect());
}
