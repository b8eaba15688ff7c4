//! The shipped alerting rules, evaluated by a real Prometheus on the metrics of real members.

use std::collections::BTreeSet;
use std::fs;

use kvorum_tests::backup::BackupKeys;
use kvorum_tests::cli::succeeded;
use kvorum_tests::network::address;
use kvorum_tests::process::{Process, repo_path};
use kvorum_tests::skip::program_or_skip;
use kvorum_tests::until::until;
use serde_json::{Value, json};

use super::site::{CLIENT, MEMBERS, NetworkedCluster};

const RULES: &str = "packaging/alerts.yaml";

fn start_prometheus(site: &NetworkedCluster) -> Process {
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

fn set_targets(site: &NetworkedCluster) {
    let members = MEMBERS.map(|host| format!("{}:2381", address(host)));
    let targets = json!([{"targets": members}]);
    fs::write(site.path("targets.json"), targets.to_string()).expect("writes");
}

/// Returns the values of a label in the result of a query.
fn query(
    site: &NetworkedCluster,
    expression: &str,
    label: &str,
) -> Result<BTreeSet<String>, String> {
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

#[test]
#[ignore = "slow tier"]
fn rules_fire_only_on_faults() {
    let Some(mut site) =
        program_or_skip("prometheus").and_then(|_| NetworkedCluster::new("alerts"))
    else {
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
    set_targets(&site);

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
    let active = query(&site, r#"ALERTS{check!="slow-disk"}"#, "alertname");
    assert_eq!(active, Ok(BTreeSet::new()));

    let wait_for = |site: &NetworkedCluster, label: &str, expected: &BTreeSet<String>| {
        until(|| {
            let seen = query(site, "last_over_time(ALERTS[10m])", label)?;
            let missing: Vec<_> = expected.difference(&seen).collect();
            missing
                .is_empty()
                .then_some(())
                .ok_or(format!("missing {missing:?}"))
        });
    };
    site.member(1)
        .run_ok(&["put", "large", &"x".repeat(80_000)]);
    wait_for(&site, "check", &["quota".to_owned()].into());

    site.power_off(&[2, 3]);
    let rules = fs::read_to_string(repo_path(RULES)).expect("exists");
    let all = rules
        .lines()
        .filter_map(|line| line.trim().strip_prefix("- alert: "));
    wait_for(&site, "alertname", &all.map(str::to_owned).collect());
}
