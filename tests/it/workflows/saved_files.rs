//! Files of settings and secrets work as editors save them, or the message names the cause.

use std::fs;

use kvorum_tests::backup::BackupKeys;
use kvorum_tests::cli::{Host, output, succeeded, text};
use kvorum_tests::member::Member;
use kvorum_tests::process::{TestDir, kvorum_bin, write_private};
use kvorum_tests::skip::can_unshare_or_skip;

use crate::support::encodings::as_saved_on_windows;

#[test]
fn files_from_windows_work() {
    let dir = TestDir::new("windows-files");
    let member = Member::with_ca(&dir, "a").started();
    let files = member.issue(&dir.path().join("ops"), "ops", &["--admin"]);
    let recovery_key = BackupKeys::new(&dir).recovery_key;
    let url = member.url();

    let read = |path| fs::read_to_string(path).expect("reads");
    let texts = [
        ("ca", read(&files.roots)),
        ("cert", read(&files.cert)),
        ("key", read(&files.key)),
        ("recovery", read(&recovery_key)),
        ("secret", "5f1c9a7e03b8d2469ec07a31f4d58b62c7e91a0d3864bf25d09c6e7a1b43f582\n".to_owned()),
        ("region", "eu-central-1\n".to_owned()),
        (
            "client.toml",
            format!("endpoints = '{url}'\ncacert = 'ca'\ncert = 'cert'\nkey = 'key'\n"),
        ),
        (
            "kvorum.toml",
            "name = 'a'\ndata-dir = 'new'\nmembers = 'a=127.0.0.1'\nbootstrap-secret-file = 'secret'\n"
                .to_owned(),
        ),
    ];
    let server = rcgen::generate_simple_self_signed(["localhost".to_owned()]).expect("generates");
    let server = [
        ("server.crt", server.cert.pem()),
        ("server.key", server.signing_key.serialize_pem()),
    ];

    for encoding in 0..2 {
        let saved = dir.path().join(format!("saved-{encoding}"));
        fs::create_dir(&saved).expect("creates");
        for (name, text) in texts.iter().chain(&server) {
            write_private(&saved.join(name), &as_saved_on_windows(text)[encoding]);
        }

        for line in [
            "config set --from-file backup-s3-region=region",
            "backup setup --recovery-key recovery --backup-key-file backup.key",
            "serve --config kvorum.toml",
            "serve --data-dir new --cert-file server.crt --key-file server.key",
        ] {
            let mut command = Host::LOCAL.kvorum(&Vec::from_iter(line.split(' ')));
            command.env("KVORUM_CLIENT_CONFIG", "client.toml");
            command.env("_KVORUM_CHECK_SETTINGS", "1");
            succeeded(&output(command.current_dir(&saved))).expect(line);
        }
    }
}

#[test]
fn commands_report_the_lines_of_kvorum_env_that_systemd_skips() {
    if !can_unshare_or_skip("mount namespaces", "-rm") {
        return;
    }
    let dir = TestDir::new("environment-file");
    let script = "mount -t tmpfs none /etc && mkdir /etc/kvorum && cp kvorum.env /etc/kvorum && exec \"$0\" config list";

    let [with_mark, utf16] = as_saved_on_windows("KVORUM_DATA_DIR=hunter2\n");
    for (file, cause) in [
        (
            b"# S3\nexport KVORUM_DATA_DIR=hunter2\n".to_vec(),
            "line 2: systemd ignores a line with `export`",
        ),
        (
            with_mark,
            "line 1: systemd ignores a line that starts with a byte order mark",
        ),
        (utf16, "systemd reads only UTF-8"),
    ] {
        fs::write(dir.path().join("kvorum.env"), file).expect("writes");
        let mut command = Host::LOCAL.command("unshare");
        command.args(["-rmn", "sh", "-c", script]).arg(kvorum_bin());

        let printed = text(&output(command.current_dir(dir.path())));
        assert!(
            printed.contains(&format!("kvorum.env: {cause}")) && !printed.contains("hunter2"),
            "{printed}"
        );
    }
}
