//! The admin API from other hosts: every command, and who is admitted on which listener.

use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::Output;

use kvorum_tests::access::{Denial, assert_denied};
use kvorum_tests::cli::{Host, output, succeeded, text};
use kvorum_tests::cluster::Cluster;
use kvorum_tests::http::{self, Response};
use kvorum_tests::member::Member;
use kvorum_tests::network::Network;
use kvorum_tests::process::TestDir;
use kvorum_tests::tls::Files;
use kvorum_tests::until::until;
use serde_json::{Value, json};

use crate::support::certificates::issue_without_user;

/// Commands that work on the files of their own host, or that belong to etcdctl and so use etcd's API.
const NOT_ADMINISTRATIVE: &str = "serve, etcd, init, join, admin keygen, member rejoin, member verify, demo, doctor, restore, migrate, \
    snapshot, ca create, recover inspect, recover force-single, recover reinstate, recover set-aside, app renew, \
    admin renew, app set-groups, config check, put, get, del, watch, txn, lease, lock, user, role, auth";

/// A host that has only a certificate and `client.toml`.
struct Workstation {
    host: Host,
    dir: TestDir,
}

impl Workstation {
    fn new(host: Host, cluster: &Cluster, user: &str, flags: &[&str]) -> Self {
        let dir = TestDir::new("workstation");
        let config = dir.path().join(".config/kvorum");
        cluster.members[0].issue(&config, user, flags);
        let profile = format!(
            "endpoints = {:?}\ncacert = 'ca.crt'\ncert = '{user}.crt'\nkey = '{user}.key'\n",
            cluster.urls()
        );
        fs::write(config.join("client.toml"), profile).expect("written");
        Self { host, dir }
    }

    fn run(&self, line: &str) -> Output {
        let mut command = self.host.kvorum(&line.split(' ').collect::<Vec<_>>());
        command
            .env_remove("KVORUM_CLIENT_CONFIG")
            .env_remove("XDG_CONFIG_HOME");
        output(
            command
                .env("HOME", self.dir.path())
                .current_dir(self.dir.path()),
        )
    }
}

/// Runs each command as an application, which is denied, and then as an administrator.
struct Session {
    administrator: Workstation,
    application: Workstation,
    lines: Vec<String>,
}

impl Session {
    #[track_caller]
    fn run(&mut self, line: &str) -> Output {
        let denied = self.application.run(line);
        let is_denied = !denied.status.success() && text(&denied).contains("permission denied");
        assert!(is_denied, "{line}: {}", text(&denied));

        self.lines.push(line.to_owned());
        self.administrator.run(line)
    }

    /// Returns the output of a command that must succeed.
    #[track_caller]
    fn ok(&mut self, line: &str) -> String {
        let output = succeeded(&self.run(line)).unwrap_or_else(|error| panic!("{line}: {error}"));
        self.check_report(line, &output);
        output
    }

    /// Checks that a list has a header, and that `--json` prints JSON where the help offers it.
    #[track_caller]
    fn check_report(&self, line: &str, output: &str) {
        let is_header = |row: &str| row.contains("  ") && row == row.to_uppercase();
        assert!(
            !line.ends_with(" list") || output.lines().any(is_header),
            "{line}: {output}"
        );

        if text(&self.administrator.run(&format!("{line} --help"))).contains("--json") {
            let json = until(|| succeeded(&self.administrator.run(&format!("{line} --json"))));
            let values = serde_json::Deserializer::from_str(&json).into_iter::<Value>();
            let count = values
                .collect::<Result<Vec<_>, _>>()
                .map(|values| values.len());
            assert!(count.is_ok_and(|count| count > 0), "{line}: {json}");
        }
    }

    /// Runs a command that the cluster rejects for a reason of its own, which shows that it has been admitted.
    #[track_caller]
    fn rejected(&mut self, line: &str, reason: &str) {
        let error = succeeded(&self.run(line)).expect_err(line);
        assert!(error.contains(reason), "{line}: {error}");
    }

    /// Like [`ok`](Self::ok), for a command that fails until the cluster has settled.
    #[track_caller]
    fn eventually(&mut self, line: &str) -> String {
        until(|| succeeded(&self.run(line)))
    }
}

/// Returns the commands of `kvorum` below `path`, from its help.
fn commands(path: &[&str]) -> Vec<String> {
    let help = text(&output(Host::LOCAL.kvorum(path).arg("--help")));
    let sections = help
        .split("\n\n")
        .filter(|section| section.starts_with(|first: char| first.is_uppercase()));
    let rows = sections.flat_map(|section| section.lines().skip(1));
    let names = rows
        .filter_map(|row| row.strip_prefix("  ")?.split_once("  "))
        .map(|(name, _)| name)
        .filter(|name| {
            let is_word =
                name.starts_with(|first: char| first.is_ascii_lowercase()) && !name.contains(' ');
            is_word && *name != "help"
        });

    let children: Vec<_> = names.map(|name| [path, &[name]].concat()).collect();
    if children.is_empty() {
        return vec![path.join(" ")];
    }

    let is_administrative = |child: &&Vec<&str>| {
        !NOT_ADMINISTRATIVE
            .split(", ")
            .any(|name| name == child.join(" "))
    };
    children
        .iter()
        .filter(is_administrative)
        .flat_map(|child| commands(child))
        .collect()
}

/// Returns the first word of the line that contains `part`.
fn first_word(output: &str, part: &str) -> String {
    let line = output.lines().find(|line| line.contains(part));
    let word = line.and_then(|line| line.split([' ', ',']).find(|word| !word.is_empty()));
    word.unwrap_or_else(|| panic!("no {part:?} in {output}"))
        .to_owned()
}

#[test]
#[ignore = "slow tier: long"]
fn every_command_works_from_another_host() {
    let Some(network) = Network::new() else {
        return;
    };
    let dir = TestDir::new("remote-admin");
    let allowed = format!("--backup-allowed-paths={}", dir.path().display());
    let flags = ["--listen-console-url=none", &allowed];
    let mut cluster = Cluster::on_hosts(&dir, &network, 3, &flags);
    let mut session = Session {
        administrator: Workstation::new(network.host(4), &cluster, "boss", &["--admin"]),
        application: Workstation::new(network.host(4), &cluster, "shop", &[]),
        lines: Vec::new(),
    };

    for line in [
        "member list",
        "config list",
        "cert list",
        "ca status",
        "ca export",
    ] {
        assert_eq!(
            session.ok(line),
            cluster.members[0].run_ok(&line.split(' ').collect::<Vec<_>>()),
            "{line}"
        );
    }
    let status = until(|| succeeded(&session.administrator.run("status")));
    assert!(status.contains("running, this member"), "{status}");
    session.check_report("status", &status);
    session.lines.push("status".to_owned());
    for line in ["logs", "recover plan", "upgrade finalize", "ca crl"] {
        session.ok(line);
    }
    assert!(session.eventually("upgrade").contains("Nothing to upgrade"));
    session.eventually("member can-restart m2");

    manage_access(&mut session);
    manage_backups(&mut session, &cluster, dir.path());
    manage_notifications(&mut session);
    manage_members(&mut session, &mut cluster);

    let audit = session.ok("events");
    let removal = audit
        .lines()
        .find(|line| line.contains("member removed") && line.contains(" ok"));
    assert!(
        removal.is_some_and(|line| line.contains("boss") && line.contains("10.77.0.4")),
        "{audit}"
    );
    session.ok("ca rotate");

    let all = commands(&[]);
    assert!(all.len() > 30, "{all:?}");
    let is_tested = |command: &String| session.lines.iter().any(|line| line.starts_with(command));
    let untested: Vec<_> = all.iter().filter(|command| !is_tested(command)).collect();
    assert!(untested.is_empty(), "add to this test: {untested:?}");

    cluster.members[0].run_ok(&["user", "add", "root", "--no-password"]);
    cluster.members[0].run_ok(&["auth", "enable"]);
    session.ok("snapshot save copy.snapshot");

    // Also without a quorum.
    cluster.kill(1);
    until(|| {
        let status = session.administrator.run("status");
        (status.status.code() == Some(1) && text(&status).contains("unreachable"))
            .then_some(())
            .ok_or(text(&status))
    });
}

fn manage_access(session: &mut Session) {
    session.ok("token create --role learner --name spare");
    let id = first_word(&session.ok("token list"), "spare");
    session.ok(&format!("token revoke {id}"));

    session.ok("app add till --prefix /till/");
    session.ok("admin add ada");
    assert!(first_word(&session.ok("access"), "issued by user \"boss\"") == "ada");
    session.rejected("access accept user:unknown", "no credential with the ID");
    for line in ["app renew till", "admin renew ada"] {
        succeeded(&session.administrator.run(line)).expect("a certificate renews itself");
    }
    session.ok("cert revoke --user till");
    session.ok("cert unrevoke --user till");

    assert!(session.ok("app list").contains("/till/"));
    session.rejected(
        "app dismiss till --address 10.77.0.4",
        "no such instance is failing",
    );
    session.ok("app update till --prefix /till/ --prefix /jobs/");
    session.ok("app remove till");

    session.rejected("admin login-link", "console login is not enabled");
    session.rejected("admin reset", "console login is not enabled");
}

fn manage_backups(session: &mut Session, cluster: &Cluster, dir: &Path) {
    let target = dir.join("backups").display().to_string();
    session.ok(&format!(
        "backup setup {target} --recovery-key recovery.key"
    ));
    assert_eq!(session.ok("config get backup-target").trim(), target);
    session.ok("backup test");

    cluster.members[0].run_ok(&["put", "motd", "hello"]);
    session.eventually("backup now");
    let list = session.ok("backup list");
    let snapshot = list
        .split_whitespace()
        .find(|word| word.contains("snapshot-") || word.ends_with(".db"));
    session.ok(&format!(
        "backup download {} copy.db",
        snapshot.expect(&list)
    ));
    assert!(session.ok("backup browse").contains("motd"));
    session.ok("keys rollback motd --revision 2 --yes");
    assert!(session.ok("keys export motd").contains("hello"));
    assert!(session.ok("keys history motd").contains("hello"));
    assert!(session.ok("keys list").contains("motd"));
    session.ok("keys import /dev/null");
    assert!(session.ok("keys changes").contains("motd"));
    session.ok("keys copy motd greeting --yes");
    let preview = session.ok("keys rename greeting welcome --dry-run");
    assert!(preview.contains("deletes greeting"), "{preview}");
    session.ok("keys delete-prefix greet --yes");
    assert!(!session.ok("keys list").contains("greeting"));
    session.ok("config set backup-retention=48h");
    session.ok("config unset backup-target");

    // It reveals no key, so an application may ask too.
    let line = "keys revision-at 2100-01-01T00:00Z";
    for workstation in [&session.administrator, &session.application] {
        assert!(text(&workstation.run(line)).contains("no revision is recorded"));
    }
    session.lines.push(line.to_owned());
}

fn manage_notifications(session: &mut Session) {
    session.ok("notify add pager --webhook http://127.0.0.1:1/hook");
    assert!(session.ok("notify list").contains("pager"));
    session.rejected("notify test pager", "test failed");
    session.ok("notify remove pager");
}

fn manage_members(session: &mut Session, cluster: &mut Cluster) {
    let url = cluster.members[2].peer_url();
    session.ok(&format!("member update m3 --peer-urls {url}"));
    session.ok("member relocate m2=10.77.0.2");
    session.rejected("member promote m2", "already a voter");
    session.rejected(
        "member add m4 --peer-urls https://10.77.0.4:2380",
        "must join with a token",
    );
    session.rejected(
        "member replace m3 --name m4 --peer-urls https://10.77.0.4:2380",
        "must join with a token",
    );

    session.eventually("member remove m3");
    cluster.wait_exit(2);
    session.eventually("member admit m3");
}

/// The member that serves the request stops as its result.
#[test]
#[ignore = "slow tier: long"]
fn member_removes_itself() {
    let dir = TestDir::new("remove-self");
    let mut cluster = Cluster::with_ca(&dir, 3, &[]);
    let removed = until(|| {
        let removed = succeeded(&cluster.members[0].run_cli(&["member", "remove", "a"]));
        removed.inspect_err(|error| assert!(error.contains("wait"), "{error}"))
    });
    assert!(removed.contains("is removed permanently"), "{removed}");

    cluster.wait_exit(0);
    cluster.wait_output(1, &["events"], |audit| {
        audit
            .lines()
            .any(|line| line.contains("member removal requested"))
    });
}

fn plain_request(address: SocketAddr, request: &str, headers: &[&str], body: &str) -> Response {
    let stream = TcpStream::connect(address).expect("the member listens");
    http::request(stream, request, headers, body).expect("a response")
}

/// Client of the admin API.
#[derive(Clone, Copy, Debug)]
enum Client<'a> {
    Socket,
    /// Certificate and headers on the client port.
    Remote(&'a Files, &'a [&'a str]),
    /// Headers on the console's port.
    Browser(SocketAddr, &'a [&'a str]),
}

impl Client<'_> {
    fn is_denied(self, member: &Member, request: &str, body: &str) -> bool {
        let response = match self {
            Self::Socket => http::request(member.admin_socket(), request, &[], body),
            Self::Remote(files, headers) => files.request(member.address(), request, headers, body),
            Self::Browser(console, headers) => Ok(plain_request(console, request, headers, body)),
        };
        [401, 403].contains(&response.expect("a response").status)
    }
}

/// Access rules that admit a client, or single routes.
const NONE: &[&str] = &[];
const APPLICATION: &[&str] = &[
    "ApplyPlan",
    "AuditExport",
    "DeletePrefix",
    "DownloadValue",
    "ExportKeys",
    "FindRevision",
    "GetBulkChange",
    "GetChange",
    "GetKey",
    "GetKeyHistory",
    "ImportKeys",
    "ListChanges",
    "ListDeletions",
    "ListKeys",
    "PlanKeys",
];
const ANONYMOUS: &[&str] = &["public"];
const USER: &[&str] = &["public", "session", "signed_in", "user"];
const ROOT: &[&str] = &["public", "session", "signed_in", "user", "root"];
const ADMINISTRATOR: &[&str] = &["signed_in", "user", "root", "administrator"];

/// Calls every route as every client. `rules` are those that must admit it.
fn assert_access(member: &Member, clients: &[(&str, Client<'_>, &[&str])]) {
    let document = member.admin("GET /admin/v1/openapi.json", None).body;
    let paths = document["paths"].as_object().expect("paths");
    assert!(paths.len() > 80, "{}", paths.len());

    let mut mismatches = Vec::new();
    for (path, operations) in paths {
        for (method, operation) in operations.as_object().expect("operations") {
            // HEAD ends streams, and the invalid body keeps an admitted request from changing anything.
            let (request, body) = match &**method {
                "get" => (format!("HEAD {path}"), ""),
                _ => (format!("POST {path}"), "["),
            };
            let rule = operation["x-access"].as_str().expect("an access rule");
            assert!(
                ROOT.contains(&rule) || ADMINISTRATOR.contains(&rule),
                "{request}: {rule}"
            );

            for (name, client, rules) in clients {
                let is_denied = client.is_denied(member, &request, body);
                let id = operation["operationId"].as_str().expect("an ID");
                if is_denied == (rules.contains(&rule) || rules.contains(&id)) {
                    mismatches.push(format!("{request} from {name}: denied = {is_denied}"));
                }
            }
        }
    }
    assert!(mismatches.is_empty(), "{}", mismatches.join("\n"));
}

#[test]
#[ignore = "slow tier: long"]
fn every_route_has_an_access_rule_on_every_listener() {
    let dir = TestDir::new("access-rules");
    let console_flags = [
        "--listen-console-url=http://127.0.0.1:0",
        "--console-allow-plaintext=true",
        "--console-login=required",
        "--bcrypt-cost=4",
    ];
    let member = Member::with_ca(&dir, "a").flags(console_flags).started();
    member.wait_for_ca();
    let administrator = member.issue(&dir.path().join("boss"), "boss", &["--admin"]);
    let application = member.issue(&dir.path().join("app"), "app", &["--all-keys"]);
    for line in [
        "user add root:root",
        "user grant-role root root",
        "user add eve:eve",
        "user grant-role eve root",
        "user add ann:ann",
        "user grant-role ann app:app",
    ] {
        member.run_ok(&line.split(' ').collect::<Vec<_>>());
    }
    let revoked = member.issue(&dir.path().join("eve"), "eve", &["--admin"]);

    let url = member.console_url();
    let console = url
        .trim_start_matches("http://")
        .parse()
        .expect("an address");
    let [host, origin] = [format!("Host: {console}"), format!("Origin: {url}")];
    let browser = [
        &*host,
        &origin,
        "X-Kvorum: 1",
        "Content-Type: application/json",
    ];
    let cookies = ["root", "ann", "eve"].map(|user| {
        let login = json!({"user": user, "password": user}).to_string();
        let session = plain_request(console, "POST /admin/v1/login", &browser, &login);
        format!("Cookie: {}", session.cookie().expect("a session"))
    });
    let [root, ann, eve] = cookies
        .each_ref()
        .map(|cookie| [&browser[..], &[cookie]].concat());
    member.run_ok(&["cert", "revoke", "--user", "eve"]);
    let retired = member.issue(&dir.path().join("old"), "old", &["--all-keys"]);
    member.run_ok(&["cert", "revoke", "--user", "old"]);

    let as_administrator = |headers| Client::Remote(&administrator, headers);
    let root_cookie = [&*cookies[0]];
    let clients = [
        ("the socket", Client::Socket, ADMINISTRATOR),
        ("an administrator", as_administrator(&[]), ADMINISTRATOR),
        (
            "a foreign page",
            as_administrator(&["Origin: https://evil.example"]),
            NONE,
        ),
        (
            "a foreign link",
            as_administrator(&["Sec-Fetch-Site: cross-site"]),
            NONE,
        ),
        (
            "a proxy",
            as_administrator(&["Grpcgateway-Accept: */*"]),
            NONE,
        ),
        (
            "an application",
            Client::Remote(&application, &[]),
            APPLICATION,
        ),
        (
            "an application behind a proxy",
            Client::Remote(&application, &["Grpcgateway-Accept: */*"]),
            NONE,
        ),
        (
            "a cookie on the client port",
            Client::Remote(&application, &root_cookie),
            APPLICATION,
        ),
        ("a browser", Client::Browser(console, &browser), ANONYMOUS),
        (
            "a revoked user's browser",
            Client::Browser(console, &eve),
            ANONYMOUS,
        ),
        ("a user's browser", Client::Browser(console, &ann), USER),
        ("root's browser", Client::Browser(console, &root), ROOT),
    ];
    for switch in ["disable", "enable"] {
        member.run_ok(&["auth", switch]);
        assert_access(&member, &clients);

        // Rejected in the handshake, and so for every route.
        assert!(!revoked.is_accepted(member.address(), "/admin/v1/users"));
        assert!(!retired.is_accepted(member.address(), "/admin/v1/keys"));
    }
}

/// A browser sends its certificate with the requests of any page.
#[test]
fn foreign_page_cannot_use_certificate_on_gateway() {
    let dir = TestDir::new("gateway-origin");
    let member = Member::with_ca(&dir, "a")
        .flag("--cors=*,https://app.example")
        .started();
    member.wait_for_ca();

    let files = member.admin_files();
    let post = |path: &str, headers: &[&str], body: &str| {
        let response = files.request(member.address(), &format!("POST {path}"), headers, body);
        response.expect("a response")
    };
    let put = |headers: &[&str]| post("/v3/kv/put", headers, r#"{"key":"YQ=="}"#).status;
    let assert_only_own_origin = || {
        assert_eq!(put(&["Origin: https://evil.example"]), 403);
        assert_eq!(put(&["Origin: https://app.example"]), 400);
        assert_eq!(put(&["Origin: https://localhost"]), 200);
        assert_eq!(put(&[]), 200);
    };
    assert_only_own_origin();
    enable_auth(&member);
    assert_only_own_origin();

    // A listed origin brings its own credentials.
    let login = post(
        "/v3/auth/authenticate",
        &["Origin: https://app.example"],
        r#"{"name":"root","password":"root"}"#,
    );
    let token = format!(
        "Authorization: {}",
        login.body["token"].as_str().expect("a token")
    );
    assert_eq!(put(&["Origin: https://app.example", &token]), 200);
}

fn enable_auth(member: &Member) {
    for line in [
        "user add root:root",
        "user add ann:ann",
        "user grant-role root root",
        "auth enable",
    ] {
        member.run_ok(&line.split(' ').collect::<Vec<_>>());
    }
}

#[test]
fn token_overrides_certificate_and_needs_root_role() {
    let dir = TestDir::new("admin-tokens");
    let member = Member::with_ca(&dir, "a").started();
    member.wait_for_ca();
    let boss = member.issue(&dir.path().join("boss"), "boss", &["--admin"]);
    let [root, ann] =
        ["root", "ann"].map(|user| issue_without_user(&member, &dir.path().join(user), user));
    enable_auth(&member);

    let token = |user: &str| {
        let login = json!({"name": user, "password": user}).to_string();
        let response = ann
            .request(member.address(), "POST /v3/auth/authenticate", &[], &login)
            .expect("a response");
        format!(
            "Authorization: {}",
            response.body["token"].as_str().expect("a token")
        )
    };
    let status = |files: &Files, headers: &[&str]| {
        files
            .request(member.address(), "GET /admin/v1/users", headers, "")
            .expect("a response")
            .status
    };

    assert_eq!(
        status(&boss, &[]),
        200,
        "an administrator certificate needs no user"
    );
    assert_eq!(status(&root, &[]), 200, "its user has the root role");
    assert_eq!(status(&ann, &[]), 403);
    assert_eq!(status(&ann, &[&token("root")]), 200);
    // So a proxy does not lend its own privileges to the requests that it forwards.
    assert_eq!(status(&boss, &[&token("ann")]), 403);
    assert_eq!(status(&boss, &["Authorization: aaaaaaaaaaaaaaaa.1"]), 401);
}

#[test]
fn administrator_revokes_own_certificate_but_not_root() {
    let dir = TestDir::new("revoke-own");
    let cluster = Cluster::with_ca(&dir, 1, &[]);
    let boss = Workstation::new(Host::LOCAL, &cluster, "boss", &["--admin"]);

    let error = succeeded(&boss.run("cert revoke --user root")).expect_err("nobody could undo it");
    assert!(error.contains("serial number"), "{error}");
    succeeded(&boss.run("cert revoke --user boss")).expect("the response precedes the disconnect");
    assert_denied(Denial::Certificate, || succeeded(&boss.run("cert list")));
}

#[test]
fn without_cluster_ca_remote_administration_needs_root_role() {
    let dir = TestDir::new("remote-plain");
    let member = Member::plain(&dir).started();
    let run = |args: &[&str], variables: &[(&str, &str)]| {
        output(
            Host::LOCAL
                .kvorum(args)
                .env("KVORUM_ENDPOINTS", member.url())
                .envs(variables.iter().copied()),
        )
    };
    let assert_advised = |args: &[&str], advice: &str| {
        let error = succeeded(&run(args, &[])).expect_err("denied");
        assert!(
            error.contains("permission denied") && error.contains(advice),
            "{error}"
        );
    };

    assert_advised(&["config", "list"], "enable authentication");
    assert_advised(
        &["config", "list", "--user=root:root"],
        "enable authentication",
    );
    let status = succeeded(&run(&["status", "--json"], &[])).expect("etcd's API is open");
    let status: Value = serde_json::from_str(&status).expect("JSON");
    assert_eq!(status[0]["Endpoint"], member.url(), "{status}");
    let both = format!("--endpoints={},http://127.0.0.1:1", member.url());
    assert_eq!(run(&["status", &both], &[]).status.code(), Some(1));
    assert_eq!(
        run(&["status", "--endpoints=127.0.0.1:1"], &[])
            .status
            .code(),
        Some(7)
    );

    enable_auth(&member);
    assert_advised(&["config", "list"], "--user");
    assert_advised(
        &["config", "list", "--user=ann:ann"],
        "\"ann\" does not have the root role",
    );
    let status =
        succeeded(&run(&["status", "--user=ann:ann"], &[])).expect("any user may ask etcd's API");
    assert!(status.contains("IS LEADER"), "{status}");

    let root = [("KVORUM_USER", "root"), ("KVORUM_PASSWORD", "root")];
    succeeded(&run(&["config", "set", "cluster-name=shop"], &root)).expect("root may");
    assert_eq!(member.run_ok(&["config", "get", "cluster-name"]), "shop\n");
}

#[test]
fn status_of_healthy_cluster_succeeds_for_an_application() {
    let dir = TestDir::new("status-application");
    let cluster = Cluster::with_ca(&dir, 1, &[]);
    let flags = ["--prefix=/shop/", "--read-only"];
    let probe = Workstation::new(Host::LOCAL, &cluster, "probe", &flags);

    let status = probe.run("status");
    assert_eq!(status.status.code(), Some(0), "{}", text(&status));
    let status = text(&status);
    assert!(status.contains("IS LEADER"), "{status}");
    assert!(!status.contains("denied"), "{status}");
}

#[test]
fn local_changes_name_the_host_and_the_account_behind_sudo() {
    let dir = TestDir::new("local-author");
    let member = Member::with_ca(&dir, "kv1").started();
    let run_as = |account: &str, args: &[&str]| {
        let mut command = member.cli(args);
        command.env("SUDO_USER", account).env_remove("USER");
        succeeded(&output(&mut command)).expect("the member accepts it");
    };

    // One command for each of the two sockets.
    run_as("ada", &["put", "k", "1"]);
    run_as("bob", &["config", "set", "cluster-name=shop"]);
    run_as("eve\x1b[2J", &["put", "k", "2"]);

    let history = member.run_ok(&["keys", "history", "k"]);
    assert!(history.contains("ada on kv1"), "{history}");
    assert_eq!(history.matches(" on kv1").count(), 2, "{history}");
    assert!(!history.contains("eve"), "{history}");
    let events = member.run_ok(&["events"]);
    assert!(events.contains("bob on kv1"), "{events}");
}

#[test]
#[ignore = "slow tier: long"]
fn changes_through_etcd_api_are_audited() {
    let dir = TestDir::new("audit-etcd-api");
    let mut cluster = Cluster::with_ca(&dir, 3, &[]);
    let boss = Workstation::new(Host::LOCAL, &cluster, "boss", &["--admin"]);
    let apiserver = Workstation::new(Host::LOCAL, &cluster, "apiserver", &["--all-keys"]);
    let run = |line: &str| until(|| succeeded(&boss.run(&format!("ctl {line}"))));
    let id_of = |name: &str| first_word(&run("member list"), &format!(", {name}, "));

    run("put a 1");
    run("put a 2");
    succeeded(&apiserver.run("ctl compaction 2")).expect("it has access to all keys");
    run("compaction 3");
    run(&format!(
        "snapshot save copy.db --endpoints={}",
        cluster.members[0].url()
    ));
    run("defrag");

    let url = cluster.members[2].peer_url();
    run(&format!("member update {} --peer-urls={url}", id_of("c")));
    run(&format!("move-leader {}", id_of("b")));
    run(&format!("move-leader {}", id_of("a")));
    run("member add d --learner --peer-urls=https://127.0.0.1:1");
    let learner = first_word(&run("member list"), "unstarted");
    run(&format!("member remove {learner}"));
    run(&format!(
        "member remove {} --endpoints={}",
        id_of("c"),
        cluster.members[2].url()
    ));
    cluster.wait_exit(2);

    let expected = [
        "history compacted",
        "snapshot downloaded",
        "database defragmented",
        "member updated",
        "leadership transferred",
        "member added",
        "member removed",
        "member removal requested",
    ];
    cluster.wait_output(0, &["events"], |audit| {
        let is_recorded = |operation: &&str| {
            audit
                .lines()
                .any(|line| line.contains(operation) && line.contains("boss"))
        };
        expected.iter().all(is_recorded) && audit.matches("history compacted").count() == 1
    });
}
