//! Console with default settings: TLS, a login, and a setup link from the command line.

use std::process::{Command, Output};

use kvorum_tests::cli::{run_cli, text};
use kvorum_tests::member::Member;
use kvorum_tests::process::{TestDir, free_port};
use kvorum_tests::skip::program_or_skip;
use kvorum_tests::until::until;

fn curl(member: &Member, args: &[&str]) -> Output {
    let mut command = Command::new("curl");
    command
        .args(["--silent", "--show-error", "--max-time", "60", "--cacert"])
        .arg(member.pki("ca.pem"))
        .args(["--write-out", " %{http_code}"])
        .args(args);
    command.output().expect("the tool is installed")
}

#[test]
fn console_defaults_to_tls_and_login() {
    let dir = TestDir::new("https-console");
    let port = free_port();
    let url = format!("https://127.0.0.1:{port}");
    let member = Member::with_ca(&dir, "a")
        .flags(["--listen-console-url", &url])
        .started();
    let log_line = member.wait_log(|line| line.contains("the console has no administrator yet"));
    assert!(
        log_line.contains(" admin login-link --data-dir "),
        "{log_line}"
    );

    let link = member.run_ok(&["admin", "login-link"]);
    assert!(link.starts_with(&format!("{url}/setup#")), "{link}");
    assert!(link.contains("single use, expires "), "{link}");

    let no_member = run_cli(&dir.path().join("empty"), &["admin", "login-link"]);
    assert!(
        text(&no_member).contains("no member is running on"),
        "{}",
        text(&no_member)
    );

    if program_or_skip("curl").is_none() {
        return;
    }

    let page = text(&curl(&member, &[&format!("{url}/")]));
    assert!(page.ends_with(" 200"), "{page}");
    let data = text(&curl(&member, &[&format!("{url}/admin/v1/overview")]));
    assert!(data.ends_with(" 401"), "{data}");

    let evil = format!("https://evil.example:{port}/admin/v1/overview");
    let resolve = format!("evil.example:{port}:127.0.0.1");
    let rebound = text(&curl(
        &member,
        &["--insecure", "--resolve", &resolve, &evil],
    ));
    assert!(
        rebound.contains("evil.example") && !rebound.ends_with(" 401"),
        "{rebound}"
    );

    let plain = curl(&member, &[&format!("http://127.0.0.1:{port}/")]);
    assert!(!text(&plain).contains(" 200"), "{}", text(&plain));
    let code = link
        .split('#')
        .nth(1)
        .and_then(|rest| rest.split_whitespace().next());
    let body = format!(
        r#"{{"code":"{}","password":"vier gelbe Kaehne"}}"#,
        code.expect("the link has a fragment")
    );
    let origin = format!("origin: {url}");

    let setup = curl(
        &member,
        &[
            "--header",
            "content-type: application/json",
            "--header",
            "x-kvorum: 1",
            "--header",
            &origin,
            "--data",
            &body,
            "--include",
            &format!("{url}/admin/v1/setup"),
        ],
    );

    let setup = text(&setup);
    assert!(setup.ends_with(" 200"), "{setup}");
    assert!(setup.contains("__Host-"), "{setup}");
}

#[test]
fn browser_certificate_is_limited_to_the_consoles() {
    let (Some(curl), Some(openssl)) = (program_or_skip("curl"), program_or_skip("openssl")) else {
        return;
    };
    let dir = TestDir::new("browser-certificate");
    let url = format!("https://127.0.0.1:{}", free_port());
    let member = Member::with_ca(&dir, "a")
        .flags(["--listen-console-url", &url])
        .started();

    let exported = until(|| {
        let output = member.run_cli(&["ca", "export", "--browser"]);
        let error = text(&output);
        output.status.success().then_some(output).ok_or(error)
    });
    let file = dir.path().join("browser.crt");
    std::fs::write(&file, exported.stdout).expect("the test directory is writable");

    let mut get = Command::new(curl);
    get.args(["--silent", "--show-error", &url, "--cacert"]);
    let page = get.arg(&file).output().expect("curl starts");
    assert!(page.status.success(), "{}", text(&page));

    let mut show = Command::new(openssl);
    show.args(["x509", "-noout", "-text", "-in"]).arg(&file);
    let fields = text(&show.output().expect("openssl starts"));
    assert!(fields.contains("Name Constraints: critical"), "{fields}");
}
