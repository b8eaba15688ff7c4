//! One job of a real Prometheus scrapes two sites with one observer key, as the manual describes.

use std::collections::BTreeSet;
use std::fs;
use std::net::TcpStream;

use kvorum_tests::backup::BackupKeys;
use kvorum_tests::cli::{Host, output, succeeded};
use kvorum_tests::cluster::Cluster;
use kvorum_tests::http;
use kvorum_tests::member::Member;
use kvorum_tests::process::{Process, TestDir, free_port, repo_path};
use kvorum_tests::skip::program_or_skip;
use kvorum_tests::until::until;
use serde_json::{Value, json};

struct Prometheus {
    port: u16,
    _process: Process,
}

impl Prometheus {
    /// Starts it in `dir`, which has the observer's files.
    fn start(dir: &TestDir, targets: &[&Member]) -> Self {
        let roots = targets
            .iter()
            .map(|member| member.run_ok(&["ca", "export"]));
        fs::write(dir.path().join("sites.crt"), roots.collect::<String>()).expect("writes");

        let targets = Vec::from_iter(targets.iter().map(|member| member.address().to_string()));
        let config = json!({
            "global": {"scrape_interval": "2s", "evaluation_interval": "1s"},
            "rule_files": [repo_path("packaging/alerts.yaml")],
            "scrape_configs": [{
                "job_name": "kvorum",
                "scheme": "https",
                "tls_config": {"ca_file": "sites.crt", "cert_file": "prometheus.crt", "key_file": "prometheus.key"},
                "static_configs": [{"targets": targets}],
            }],
        });
        fs::write(dir.path().join("prometheus.yml"), config.to_string()).expect("writes");

        let port = free_port();
        let mut command = Host::LOCAL.command("prometheus");
        command
            .arg(format!("--web.listen-address=127.0.0.1:{port}"))
            .current_dir(dir.path());
        Self {
            port,
            _process: Process::spawn(command, "prometheus"),
        }
    }

    /// Returns the values of some labels for each series of a query's result.
    fn query(&self, expression: &str, labels: &[&str]) -> Result<BTreeSet<String>, String> {
        let socket = TcpStream::connect(("127.0.0.1", self.port));
        let socket = socket.map_err(|error| error.to_string())?;
        let encoded = String::from_iter(expression.bytes().map(|byte| format!("%{byte:02x}")));
        let line = format!("GET /api/v1/query?query={encoded}");
        let response = http::request(socket, &line, &[], "").map_err(|error| error.to_string())?;

        let describe = |series: &Value| {
            let values = labels.iter().map(|label| series["metric"][label].as_str());
            values.flatten().collect::<Vec<_>>().join(" ")
        };
        let series = response.body["data"]["result"].as_array();
        let series = series.ok_or_else(|| response.body.to_string())?;
        Ok(series.iter().map(describe).collect())
    }

    #[track_caller]
    fn wait_for(&self, expression: &str, labels: &[&str], expected: &[&str]) {
        let expected = BTreeSet::from_iter(expected.iter().map(|line| (*line).to_owned()));
        until(|| match self.query(expression, labels)? {
            found if found == expected => Ok(()),
            found => Err(format!("{expression}: {found:?}")),
        });
    }

    /// Waits until each query of the dashboard has a result for the site with these targets.
    fn wait_for_dashboard(&self, instances: &str) {
        let dashboard = fs::read_to_string(repo_path("packaging/grafana.json")).expect("exists");
        let dashboard: Value = serde_json::from_str(&dashboard).expect("JSON");
        let panels = dashboard["panels"].as_array().expect("panels").iter();

        for target in panels.flat_map(|panel| panel["targets"].as_array().expect("queries")) {
            let expression = target["expr"].as_str().expect("a query");
            assert!(expression.contains("$instance"), "{expression}");
            let expression = expression
                .replace("$job", "kvorum")
                .replace("$instance", instances)
                .replace("$__rate_interval", "1m");
            self.wait_for(&expression, &[], &[""]);
        }
    }
}

#[test]
#[ignore = "slow tier"]
fn one_key_scrapes_two_sites_and_an_arbiter_alerts_only_when_down() {
    if program_or_skip("prometheus").is_none() {
        return;
    }

    let dir = TestDir::new("metrics-sites");
    let mut keygen = Host::LOCAL.kvorum(&["admin", "keygen", "prometheus", "--access=observer"]);
    let section = output(keygen.arg("--out-dir").arg(dir.path()));
    succeeded(&section).expect("it needs no cluster");
    let file = dir.path().join("kvorum.toml");
    fs::write(&file, section.stdout).expect("writes");

    let member = |name: &str, site: &str| {
        Member::with_ca(&dir, name).flags([
            format!("--config={}", file.display()),
            format!("--cluster-name={site}"),
        ])
    };
    let backups = dir.path().join("backups");
    fs::create_dir(&backups).expect("creates");
    let backup_flags = [
        format!("--backup-target={}", backups.display()),
        BackupKeys::new(&dir).member_flag(),
    ];
    let north = Cluster::joined(["a", "b"].map(|name| member(name, "north").flags(&backup_flags)));
    let mut arbiter = member("c", "north");
    arbiter.join_through(&north.members[0], "arbiter");
    arbiter.start();
    let mut south = Cluster::joined([member("d", "south")]);

    let servers = [&north.members[0], &north.members[1], &south.members[0]];
    let prometheus = Prometheus::start(&dir, &servers);
    let names = ["cluster_name", "member"];
    let scraped = "kvorum_info and on (instance) count_over_time(kvorum_info[1m]) > 2";
    prometheus.wait_for(scraped, &names, &["north a", "north b", "south d"]);
    prometheus.wait_for_dashboard(&format!(
        "{}|{}",
        servers[0].address(),
        servers[1].address()
    ));

    let alerts = r#"ALERTS{alertname=~"KvorumMemberDown|KvorumNoLeader"}"#;
    let labels = ["alertname", "cluster_name", "member"];
    prometheus.wait_for(alerts, &labels, &[]);

    arbiter.kill();
    south.kill(0);
    let down = ["KvorumMemberDown north c", "KvorumMemberDown south"];
    prometheus.wait_for(alerts, &labels, &down);
    let failing = r#"ALERTS{check="member-down"}"#;
    prometheus.wait_for(failing, &["cluster_name"], &["north"]);
}
