//! The console behind nginx, with the configuration from the manual.

use std::fs;
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;

use kvorum_tests::cli::{output, text};
use kvorum_tests::http::Response;
use kvorum_tests::member::Member;
use kvorum_tests::process::{Process, TestDir, free_ports, repo_path};
use kvorum_tests::skip::program_or_skip;
use kvorum_tests::until::until;
use serde_json::json;

use super::PASSWORD;
use super::https::Files;

const HOST: &str = "kvorum.example.com";

fn start_nginx(nginx: &Path, dir: &TestDir, port: u16, console_port: u16) -> Process {
    Files::new(dir, "kvorum", &[HOST]);
    let page =
        fs::read_to_string(repo_path("assets/manual/security/console.md")).expect("the manual");
    let example = page
        .split("```")
        .find_map(|block| block.strip_prefix("nginx"));
    let server = example
        .expect("the example")
        .replace("listen 443", &format!("listen 127.0.0.1:{port}"))
        .replace(":2382;", &format!(":{console_port};"))
        .replace("/etc/nginx/", "");

    let temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
        .map(|kind| format!("{kind}_temp_path tmp;"))
        .concat();
    let main = "daemon off; master_process off; pid nginx.pid; error_log stderr; events {}";
    let config = format!("{main} http {{ access_log off; {temporary} {server} }}");
    fs::write(dir.path().join("nginx.conf"), config).expect("writable");

    let mut command = Command::new(nginx);
    command.args(["-c", "nginx.conf", "-p"]).arg(dir.path());
    let process = Process::spawn(command, "nginx");
    until(|| TcpStream::connect(("127.0.0.1", port)).map_err(|_| process.log()));
    process
}

#[test]
#[ignore = "slow tier"]
fn login_and_live_updates_work_behind_nginx() {
    let (Some(nginx), Some(curl)) = (program_or_skip("nginx"), program_or_skip("curl")) else {
        return;
    };
    let dir = TestDir::new("nginx");
    let [port, console_port] = free_ports();
    let url = format!("https://{HOST}:{port}");
    let member = Member::with_ca(&dir, "a")
        .flag(format!(
            "--listen-console-url=https://127.0.0.1:{console_port}"
        ))
        .flag(format!("--advertise-console-url={url}"))
        .started();
    member.wait_for_ca();
    let _nginx = start_nginx(&nginx, &dir, port, console_port);

    let request = |path: &str| {
        let mut command = Command::new(&curl);
        command.current_dir(dir.path());
        command.args("-sSikN --noproxy * -b cookies -c cookies -H X-Kvorum:1".split(' '));
        command.args([
            "--resolve",
            &format!("{HOST}:{port}:127.0.0.1"),
            &format!("{url}/admin/v1/{path}"),
        ]);
        command
    };

    let printed = member.run_ok(&["admin", "login-link"]);
    let link = printed
        .split_whitespace()
        .find(|word| word.starts_with(&url));
    let code = link.expect("a link to the proxy").rsplit(['#', '=']).next();
    let body = json!({"code": code, "password": PASSWORD}).to_string();
    for (origin, status) in [
        ("https://evil.example", 421),
        (&format!("https://{HOST}:1"), 403),
        (&url, 200),
    ] {
        let mut setup = request("setup");
        setup.args(["-H", &format!("Origin: {origin}"), "--json", &body]);
        let response = Response::read(&text(&output(&mut setup)));
        assert_eq!(response.status, status, "{origin}: {}", response.text);
    }

    let mut stream = request("overview/stream");
    stream.args(["-o", "/dev/stderr"]);
    Process::spawn(stream, "curl").wait_log(|line| line.starts_with("data:"));
}
