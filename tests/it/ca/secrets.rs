//! Secrets must not appear in logs, in the process table or in the files of the store.

use std::fs;
use std::io::Read as _;
use std::path::Path;
use std::process::Stdio;

use kvorum_tests::access::{Denial, assert_denied};
use kvorum_tests::cli::{succeeded, text, token_of};
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use kvorum_tests::until::{POLL_INTERVAL, WAIT_TIMEOUT, within};

/// Returns the secrets to search for: the lines of all private keys, the member's key, and the secret of a token.
fn canaries(member: &Member, token: &str) -> Vec<String> {
    let mut all = Vec::new();
    for entry in fs::read_dir(member.data_dir.join("pki")).expect("the path exists") {
        let text = fs::read(entry.expect("readable").path()).expect("readable");
        let text = String::from_utf8_lossy(&text).into_owned();
        let mut secret = false;
        for line in text.lines() {
            secret =
                (secret || line.contains("BEGIN PRIVATE KEY")) && !line.contains("END PRIVATE");
            if secret && !line.contains("BEGIN") && line.len() > 20 {
                all.push(line.to_owned());
            }
        }
    }

    let key = fs::read_to_string(member.pki("member.key")).expect("valid UTF-8");
    all.extend(
        key.lines()
            .filter(|line| line.len() >= 32)
            .map(str::to_owned),
    );
    assert!(all.len() > 6, "keys were found: {}", all.len());

    all.push(token.split('.').nth(2).expect("kv1.ID.SECRET.…").to_owned());
    all
}

fn files_below(dir: &Path, found: &mut Vec<(String, Vec<u8>)>) {
    for entry in fs::read_dir(dir).expect("readable") {
        let path = entry.expect("readable").path();
        if path.is_dir() && !path.ends_with("pki") {
            files_below(&path, found);
        } else if path.is_file() {
            found.push((
                path.display().to_string(),
                fs::read(&path).expect("readable"),
            ));
        }
    }
}

fn contains(text: &[u8], word: &str) -> bool {
    memchr::memmem::find(text, word.as_bytes()).is_some()
}

#[test]
fn secrets_absent_from_logs_store_and_output() {
    let dir = TestDir::new("canaries");
    let mut first = Member::with_ca(&dir, "a").started();
    let line = first.run_ok(&["token", "create"]);
    let token = token_of(&line).to_owned();
    let mut second = Member::with_ca(&dir, "b");
    let joined = second.join(&token);
    assert!(joined.status.success(), "{}", text(&joined));

    second.start();
    let used = Member::with_ca(&dir, "c").join(&token);
    assert_denied(Denial::JoinToken, || succeeded(&used));

    let mut outputs = vec![
        ("log of a".to_owned(), first.log().into_bytes()),
        ("log of b".to_owned(), second.log().into_bytes()),
        ("join".to_owned(), text(&joined).into_bytes()),
        ("a used token".to_owned(), text(&used).into_bytes()),
        (
            "token list".to_owned(),
            first.run_ok(&["token", "list"]).into_bytes(),
        ),
        (
            "ca status".to_owned(),
            first.run_ok(&["ca", "status"]).into_bytes(),
        ),
    ];

    // Stop the members first, because they create and delete files while running.
    for member in [&mut first, &mut second] {
        member.stop();
    }

    let canaries = canaries(&first, &token);
    files_below(&first.data_dir, &mut outputs);
    files_below(&second.data_dir, &mut outputs);
    assert!(outputs.len() > 8);

    let parsed = kvorum_pki::JoinToken::parse(&token).expect("well formed");
    let id = &parsed.id;
    let secret = &parsed.secret[..];
    let appears = |part: &[u8]| {
        let mut all = outputs.iter();
        all.any(|(_, bytes)| memchr::memmem::find(bytes, part).is_some())
    };
    assert!(
        appears(id.as_bytes()),
        "the token ID is in neither the log nor the state"
    );
    assert!(!appears(secret), "the token secret is stored in plaintext");

    for (name, bytes) in &outputs {
        for canary in &canaries {
            assert!(!contains(bytes, canary), "{name} contains a secret");
        }
    }
}

#[test]
fn join_hides_token_from_process_table() {
    let dir = TestDir::new("hidden-token");
    let member = Member::with_ca(&dir, "a").started();
    let token = token_of(&member.run_ok(&["token", "create"])).to_owned();
    let secret = token.split('.').nth(2).expect("kv1.ID.SECRET.…").to_owned();

    // With the member stopped, the join keeps retrying and can be inspected.
    drop(member);
    let mut command = Member::with_ca(&dir, "b").cli_with_settings(&["join", &token]);

    let mut child = command
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .expect("starts");
    let line = format!("/proc/{}/cmdline", child.id());
    let hidden = within(WAIT_TIMEOUT, POLL_INTERVAL, || {
        let args = fs::read(&line).unwrap_or_default();
        let hidden = contains(&args, "join\0-\0") && !contains(&args, &secret);
        hidden.then_some(()).ok_or(())
    });

    let _ = child.kill();
    let _ = child.wait();
    let mut output = String::new();
    let stderr = child.stderr.as_mut().expect("piped");
    stderr.read_to_string(&mut output).expect("valid UTF-8");
    assert!(hidden.is_ok(), "{output}");
    assert!(!output.contains(&secret), "{output}");
}
