//! Notifications of a cluster that loses its quorum.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::sync::mpsc::{self, Receiver};
use std::time::Duration;

use kvorum_tests::cli::{succeeded, text};
use kvorum_tests::cluster::Cluster;
use kvorum_tests::process::free_ports;
use kvorum_tests::until::{WAIT_TIMEOUT, until};
use serde_json::Value;

/// With this election timeout, a lost quorum is reported after 3 s.
const FLAGS: [&str; 2] = ["--heartbeat-interval=50ms", "--election-timeout=300ms"];
/// Longer than a restarted member would take to report the outage again.
const REPEAT_WINDOW: Duration = Duration::from_secs(6);

/// Starts a webhook receiver. Returns its URL and the bodies that it receives.
pub(crate) fn receiver() -> (String, Receiver<Value>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let url = format!("http://{}/hook", listener.local_addr().expect("an address"));
    let (sender, bodies) = mpsc::channel();

    std::thread::spawn(move || {
        for mut socket in listener.incoming().flatten() {
            let mut request = BufReader::new(&socket);
            let head = (&mut request).lines().map_while(Result::ok);
            head.take_while(|line| !line.is_empty()).for_each(drop);

            let body: Value = serde_json::Deserializer::from_reader(request)
                .into_iter()
                .next()
                .expect("a body")
                .expect("the body is JSON");
            let _ = socket.write_all(b"HTTP/1.1 204 No Content\r\n\r\n");
            let _ = sender.send(body);
        }
    });
    (url, bodies)
}

/// Runs `kvorum notify` on a member. Returns its output or its error.
fn notify(cluster: &Cluster, member: usize, args: &[&str]) -> Result<String, String> {
    succeeded(&cluster.members[member].run_cli(&[&["notify"], args].concat()))
}

/// Waits until a member's output of a command contains `text` this many times.
fn wait_for_output(cluster: &Cluster, member: usize, args: &[&str], text: &str, count: usize) {
    until(|| {
        let output = succeeded(&cluster.members[member].run_cli(args))?;
        (output.matches(text).count() == count)
            .then_some(())
            .ok_or(output)
    });
}

#[test]
#[ignore = "slow tier: long"]
fn loss_of_quorum_is_reported_once_and_resolved_once() {
    let mut cluster = Cluster::start_with("notifications", 3, &FLAGS);
    let (url, bodies) = receiver();
    until(|| notify(&cluster, 0, &["add", "hook", "--webhook", &url]));

    // A channel that never responds must not delay the other one.
    let silent = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let silent_url = format!("http://{}/", silent.local_addr().expect("an address"));
    until(|| notify(&cluster, 0, &["add", "hanging", "--webhook", &silent_url]));
    wait_for_output(&cluster, 2, &["notify", "list"], "webhook", 2);

    cluster.kill(0);
    cluster.kill(1);
    let firing = bodies
        .recv_timeout(Duration::from_secs(14))
        .expect("a notification");
    assert_eq!(firing["status"], "critical", "{firing}");
    assert_eq!(firing["member"], "m2", "{firing}");
    assert_eq!(firing["checks"][0]["name"], "quorum", "{firing}");

    let file = cluster.members[2].data_dir.join("notifications.json");
    until(|| {
        let text = std::fs::read_to_string(&file).unwrap_or_default();
        text.contains("delivered").then_some(()).ok_or(text)
    });
    drop(silent);
    cluster.kill(2);
    cluster.spawn(2);
    assert_eq!(bodies.recv_timeout(REPEAT_WINDOW).ok(), None);

    cluster.spawn(0);
    cluster.spawn(1);
    let resolved = bodies.recv_timeout(WAIT_TIMEOUT).expect("a resolution");
    assert_eq!(resolved["status"], "resolved", "{resolved}");
    assert_eq!(resolved["checks"][0]["name"], "quorum", "{resolved}");

    for member in 0..3 {
        wait_for_output(&cluster, member, &["events"], "Channel hook: delivered", 2);
    }
    assert_eq!(bodies.try_recv().ok(), None);
    until(|| (!file.exists()).then_some(()).ok_or("the file remains"));
}

#[test]
#[ignore = "slow tier"]
fn dead_channel_is_a_warning_until_it_is_changed() {
    let cluster = Cluster::start_with("dead-channel", 1, &FLAGS);
    let (working, _bodies) = receiver();
    let add = |url: &str, more: &[&str]| {
        let args = [&["add", "hook", "--webhook", url], more].concat();
        until(|| notify(&cluster, 0, &args));
    };
    add(&working, &[]);
    until(|| notify(&cluster, 0, &["test", "hook"]));
    wait_for_output(&cluster, 0, &["notify", "list"], "delivered", 1);

    let [closed] = free_ports();
    add(&format!("http://127.0.0.1:{closed}/"), &["--replace"]);
    wait_for_output(&cluster, 0, &["notify", "list"], "delivered", 0);

    notify(&cluster, 0, &["test", "hook"]).expect_err("nothing listens");
    let wait_for_warning = |is_expected: bool| {
        until(|| {
            let status = text(&cluster.members[0].run_cli(&["status"]));
            let is_reported = status.contains("Notifications failing");
            (is_reported == is_expected).then_some(()).ok_or(status)
        });
    };
    wait_for_warning(true);

    add(&working, &["--replace"]);
    wait_for_warning(false);
}

#[test]
#[ignore = "slow tier: long"]
fn corrected_channel_does_not_wait_for_a_hung_attempt() {
    let mut cluster = Cluster::start_with("hung-channel", 2, &FLAGS);

    // SMTP allows a server five minutes for its greeting.
    let silent = TcpListener::bind("127.0.0.1:0").expect("a free port");
    silent.set_nonblocking(true).expect("a valid socket");
    let port = silent.local_addr().expect("an address").port();
    let email = format!(
        "add ops --email ops@example.com --from kvorum@example.com --smtp-host 127.0.0.1 --smtp-port {port} --smtp-security none"
    );
    until(|| notify(&cluster, 0, &Vec::from_iter(email.split(' '))));

    cluster.kill(1);
    let hung = until(|| silent.accept());
    cluster.spawn(1);

    let (url, bodies) = receiver();
    until(|| notify(&cluster, 0, &["add", "ops", "--webhook", &url, "--replace"]));
    let firing = bodies.recv_timeout(WAIT_TIMEOUT).expect("a notification");
    assert_eq!(firing["checks"][0]["event"], "firing", "{firing}");
    drop(hung);
}

#[test]
fn heartbeat_reports_health_and_hides_its_url() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    listener.set_nonblocking(true).expect("a valid socket");
    let address = listener.local_addr().expect("an address");
    let next_request = || {
        let (mut socket, _) = until(|| listener.accept());
        let line = BufReader::new(&socket).lines().next();
        let _ = socket.write_all(b"HTTP/1.1 500 Error\r\n\r\n");
        line.expect("a request").expect("a line")
    };

    let url = format!("--health-ping-url=http://{address}/api/push/t0ken");
    let mut cluster = Cluster::proxied("heartbeat", 2);
    cluster.members[0].set_flags([&url, "--health-ping-interval=1s"]);
    let mut cluster = cluster.started();

    // A failure does not end the heartbeats.
    for _ in 0..2 {
        let request = next_request();
        assert!(
            request.starts_with("GET /api/push/t0ken?status=up&msg=%5B"),
            "{request}"
        );
    }
    let member = &cluster.members[0];
    member.wait_log(|line| {
        line.contains("background task failed") && line.contains("send health pings")
    });
    let settings = member.admin("GET /admin/v1/settings", None).text;
    assert!(settings.contains("health-ping-url"), "{settings}");
    assert!(!(settings + &member.log()).contains("t0ken"));

    cluster.kill(1);
    let plan = text(&cluster.members[0].run_cli(&["recover", "plan"]));
    assert!(!plan.contains("t0ken"), "{plan}");
}
