//! A thief with the whole disk of a member. Each attempt succeeds after an ordinary removal, and fails after a lockout.

use std::fs::{self, Permissions};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use aws_lc_rs::hmac;
use data_encoding::{BASE64URL_NOPAD, HEXLOWER};
use kvorum_core::StateMachine;
use kvorum_core::ca::ISSUING_KEY_AAD;
use kvorum_pki::age_keys::PrivateKey;
use kvorum_pki::seal::{self, ClusterKey};
use kvorum_pki::{
    CertificateSubject, IssuingCa, KeyPair, KeyPairChain, Serial, TrustDomain, Validity,
};
use kvorum_storage::{RealDisk, StateStore, StateStoreOptions};
use kvorum_tests::access::{Denial, assert_denied, is_served};
use kvorum_tests::cli::{output, run_cli, succeeded, text, token_of};
use kvorum_tests::cluster::Cluster;
use kvorum_tests::member::Member;
use kvorum_tests::process::{TestDir, free_port, kvorum_bin, write_private};
use kvorum_tests::tls::{Files, certificates};
use kvorum_tests::until::until;
use kvorum_types::Timestamp;
use serde_json::json;

use super::known_ca::DAY;
use super::retired_root::accepts_peer;
use crate::client_libraries;
use crate::support::background_client::BackgroundClient;

/// Reads the replicated tables of a stopped member.
fn read_tables(data_dir: &Path) -> StateMachine {
    let opened = StateStore::open(
        Arc::new(RealDisk::new(data_dir)),
        StateStoreOptions::default(),
    );
    let mut machine = StateMachine::new(kvorum_core::StateMachineOptions {
        quota_bytes: 0,
        lease_ttl_min_s: 1,
    });
    machine.restore_tables(&opened.expect("readable").1);
    machine
}

struct Thief {
    disk: PathBuf,
    tables: StateMachine,
    domain: TrustDomain,
    issuer: IssuingCa,
}

impl Thief {
    fn new(disk: &Path) -> Self {
        let tables = read_tables(disk);
        let domain = fs::read_to_string(disk.join("pki/domain")).expect("exists");
        Self {
            issuer: Self::open_issuer(disk, &tables).expect("every member has the CA's key"),
            domain: domain.parse().expect("valid"),
            disk: disk.to_owned(),
            tables,
        }
    }

    /// Tries the stolen key on every envelope, and the results on the issuing key in `tables`.
    fn open_issuer(disk: &Path, tables: &StateMachine) -> Option<IssuingCa> {
        let key = fs::read_to_string(disk.join("pki/member.key")).expect("exists");
        let key = PrivateKey::parse_file(&key).expect("valid").remove(0);
        let saved = fs::read(disk.join("pki/cluster-key.age")).expect("exists");
        let envelopes = tables
            .ca()
            .key_holders()
            .iter()
            .map(|holder| &holder.envelope[..]);

        let record = tables.ca().issuer()?;
        let mut keys = envelopes
            .chain([&saved[..]])
            .filter_map(|envelope| ClusterKey::from_envelope(envelope, &key));
        let opened = keys.find_map(|key| seal::open(&key, &record.sealed_key, ISSUING_KEY_AAD))?;
        let key = KeyPair::from_pkcs8(&opened).expect("valid");
        IssuingCa::from_parts(record.der.to_vec().into(), key, Vec::new()).ok()
    }

    fn forge(&self, subject: &CertificateSubject) -> KeyPairChain {
        self.issuer
            .issue(
                subject,
                &self.domain,
                Validity::from_now(Timestamp::now(), DAY),
            )
            .expect("signs")
    }

    fn forge_files(&self, subject: &CertificateSubject) -> Files {
        let forged = self.forge(subject);
        let files = Files {
            roots: self.disk.join("pki/ca.pem"),
            ..Files::in_dir(&self.disk, &format!("forged-{}", forged.chain.serial))
        };
        write_private(&files.key, forged.key.to_pem().as_bytes());
        fs::write(&files.cert, forged.chain.to_pem()).expect("writes");
        files
    }

    /// Returns `true` if the peer port accepts a forged member. Only such a peer can make a member fence itself.
    fn passes_as_member(&self, member: &Member, member_id: u64) -> bool {
        let subject = CertificateSubject::Member {
            member_id,
            member_name: "b".into(),
            names: vec!["127.0.0.1".into()],
        };
        accepts_peer(member, self.domain, &self.forge(&subject))
    }

    /// Returns the cookie of a session of root, signed with the key on the disk.
    fn forge_cookie(&self) -> String {
        let key = hmac::Key::new(
            hmac::HMAC_SHA256,
            self.tables.console().session_key().expect("exists"),
        );
        let hash = self.tables.auth().password_hash("root").expect("exists");
        let password = hmac::sign(&key, &[b"password\0root\0", &hash[..]].concat());
        let session = json!({
            "user": "root", "id": "00", "via": "password", "epoch": 0, "password": HEXLOWER.encode(&password.as_ref()[..16]),
            "opened_unix_ms": Timestamp::now().unix_ms(), "used_unix_ms": Timestamp::now().unix_ms(),
        });

        let content = BASE64URL_NOPAD.encode(session.to_string().as_bytes());
        let signature = hmac::sign(&key, format!("session\0{content}").as_bytes());
        let tag = HEXLOWER.encode(&hmac::sign(&key, b"cookie name").as_ref()[..4]);
        format!(
            "Cookie: kvorum-session-{tag}={content}.{}",
            BASE64URL_NOPAD.encode(signature.as_ref())
        )
    }
}

/// What the thief has besides the disk.
struct Loot {
    /// Managed certificate on the stolen host.
    managed: Files,
    /// Administrator certificate and join token that the thief has had issued.
    planted: Files,
    /// Administrator whose key was generated on the stolen host, and never deleted there.
    left_behind: Files,
    token: String,
}

/// Returns each attempt with its success.
fn attack(
    thief: &Thief,
    loot: &Loot,
    member: &Member,
    console: SocketAddr,
    scratch: &Path,
) -> [(&'static str, bool); 10] {
    let at = member.address();
    let (root, app) = ("root".to_owned(), "app".to_owned());
    let known_id = thief
        .tables
        .members()
        .iter()
        .find(|member| member.name == "b")
        .expect("listed")
        .id;
    let headers = [format!("Host: {console}"), thief.forge_cookie()];
    let has_session = is_served(Denial::Session, || {
        let socket = TcpStream::connect(console)?;
        kvorum_tests::http::request(socket, "GET /admin/v1/ca", &[&headers[0], &headers[1]], "")?
            .ok()
    });

    fs::create_dir(scratch).expect("creates");
    let path = |name: &str| scratch.join(name).display().to_string();
    let mut enroll = Command::new(kvorum_bin());
    enroll.args([
        "admin",
        "add",
        "mallory",
        "--token",
        &loot.token,
        "--out-dir",
        &path("enrolled"),
    ]);
    let has_enrolled = is_served(Denial::JoinToken, || succeeded(&output(&mut enroll)));

    member.run_ok(&["snapshot", "save", &path("later.db")]);
    let stolen_pki = thief.disk.join("pki").display().to_string();
    let restored = run_cli(
        &scratch.join("restored"),
        &[
            "restore",
            "--from",
            &path("later.db"),
            "--pki-dir",
            &stolen_pki,
        ],
    );
    let printed = text(&restored);
    let lacks_key = printed.contains("cluster key") || printed.contains("failed to decrypt");
    assert!(restored.status.success() || lacks_key, "{printed}");

    [
        (
            "forged administrator",
            thief
                .forge_files(&CertificateSubject::Admin { user: root })
                .is_accepted(at, "/admin/v1/ca"),
        ),
        (
            "forged client",
            thief
                .forge_files(&CertificateSubject::Client { user: app })
                .is_accepted(at, "/version"),
        ),
        (
            "forged known member",
            thief.passes_as_member(member, known_id),
        ),
        (
            "forged unknown member",
            thief.passes_as_member(member, 0x77),
        ),
        ("forged session", has_session),
        (
            "managed certificate",
            loot.managed.is_accepted(at, "/version"),
        ),
        (
            "planted administrator",
            loot.planted.is_accepted(at, "/admin/v1/ca"),
        ),
        (
            "administrator's key from the host",
            loot.left_behind.is_accepted(at, "/admin/v1/ca"),
        ),
        ("open token", has_enrolled),
        ("CA key in a later snapshot", restored.status.success()),
    ]
}

/// Reviews and confirms the lockout of `c`, as a script would. Returns the review and the report.
fn review_and_lock_out(member: &Member, flags: &[&str]) -> (String, String) {
    let args = [&["member", "remove", "c", "--compromised"], flags].concat();

    until(|| {
        let review = succeeded(&member.run_cli(&args)).expect_err("a lockout needs a confirmation");
        let code = review
            .split_whitespace()
            .last()
            .expect("ends with the code");
        let report = succeeded(&member.run_cli(&[&args[..], &["--confirm", code]].concat()));
        report.map(|report| (review, report))
    })
}

/// Locks out `c` and the `rejected` items, and returns the output.
pub(crate) fn lock_out(member: &Member, rejected: &[String]) -> String {
    let flags = Vec::from_iter(rejected.iter().flat_map(|item| ["--reject", item]));
    let (review, report) = review_and_lock_out(member, &flags);

    for item in rejected {
        assert!(review.contains(&format!("REJECTED {item}")), "{review}");
    }
    report
}

#[test]
#[ignore = "slow tier"]
fn stolen_disk_opens_nothing_after_a_lockout() {
    let Some(go_client) = client_libraries::go_client() else {
        return;
    };
    let dir = TestDir::new("theft");
    let console = SocketAddr::from(([127, 0, 0, 1], free_port()));
    let mut members = ["a", "b", "c", "d"].map(|name| Member::with_ca(&dir, name));
    members[0].set_flags([
        format!("--listen-console-url=http://{console}"),
        "--console-allow-plaintext=true".into(),
    ]);
    let mut cluster = Cluster::joined(members);

    let [first, _, stolen, _] = &cluster.members[..] else {
        unreachable!()
    };
    first.run_ok(&["user", "add", "root:vier gelbe Kaehne"]);
    first.run_ok(&["user", "grant-role", "root", "root"]);
    first.run_ok(&["admin", "login-link"]);
    first.issue(&dir.path().join("app"), "app", &["--prefix", "steady/"]);
    let managed = stolen.issue(&dir.path().join("managed"), "till", &["--managed"]);
    let left_behind = stolen.issue(&dir.path().join("ada"), "ada", &["--admin"]);
    let endpoints = [0, 1, 3]
        .map(|index| cluster.members[index].url())
        .join(",");
    let client = BackgroundClient::start(&go_client, &endpoints, Some(&dir.path().join("app")));

    cluster.stop(2);
    let thief = Thief::new(&cluster.members[2].data_dir);
    let first = &cluster.members[0];
    let new_token = || token_of(&first.run_ok(&["admin", "add", "mallory", "--remote"])).to_owned();
    let mut loot = Loot {
        managed,
        left_behind,
        planted: first.issue(&dir.path().join("planted"), "mallory", &["--admin"]),
        token: new_token(),
    };
    let removal = until(|| succeeded(&first.run_cli(&["member", "remove", "c"])));
    assert!(
        removal.contains("still holds the key of the cluster CA"),
        "{removal}"
    );

    let renew = ["app", "renew", "till", "--out-dir"];
    let renewed = output(
        Command::new(kvorum_bin())
            .args(renew)
            .arg(dir.path().join("managed"))
            .args(["--endpoints", &first.url()]),
    );
    assert!(
        text(&renewed).contains("without the right to renew"),
        "{}",
        text(&renewed)
    );

    let attempts = attack(&thief, &loot, first, console, &dir.path().join("before"));
    let failed = attempts.iter().filter(|(_, has_worked)| !has_worked);
    assert_eq!(
        Vec::from_iter(failed.map(|(attempt, _)| *attempt)),
        ["forged administrator", "forged client"]
    );

    loot.token = new_token();
    let list = first.run_ok(&["cert", "list"]);
    let planted: Vec<_> = list
        .lines()
        .filter(|line| line.contains("mallory"))
        .filter_map(|line| Some(format!("certificate/{}", line.split_once(' ')?.0)))
        .collect();
    let report = lock_out(first, &planted);
    assert!(
        report.contains("whose hashes the thief has: root."),
        "{report}"
    );

    let attempts = attack(&thief, &loot, first, console, &dir.path().join("after"));
    assert!(
        attempts.iter().all(|(_, has_worked)| !has_worked),
        "{attempts:?}"
    );

    // The client must also be able to reconnect with its old files.
    for index in [0, 1, 3] {
        cluster.stop(index);
        assert!(
            Thief::open_issuer(&thief.disk, &read_tables(&cluster.members[index].data_dir))
                .is_none()
        );
        cluster.restart(index);
        cluster.wait_output(index, &["status"], |status| {
            status.starts_with("Compromised host") && !status.contains("member-down")
        });
    }
    let printed = client.end();
    assert!(
        printed.starts_with("ok ") && printed.ends_with(" 0 failed\n"),
        "{printed}"
    );

    let first = &cluster.members[0];
    first.run_ok(&["member", "remove", "c", "--compromised", "--done"]);
    cluster.wait_output(0, &["status"], |status| status.starts_with("Healthy"));
}

fn copy_files(from: &Files, to: Files) -> Files {
    for (from, to) in [
        (&from.key, &to.key),
        (&from.cert, &to.cert),
        (&from.roots, &to.roots),
    ] {
        fs::copy(from, to).expect("copies");
    }
    to
}

/// Waits until a member has replaced a managed key with the mode 640, of which a thief has a copy.
fn wait_for_new_key(member: &Member, managed: &Files, stolen: &Files) {
    let is_accepted = |files: &Files| files.is_accepted(member.address(), "/version");
    until(|| is_accepted(managed).then_some(()).ok_or("no new key"));
    assert!(!is_accepted(stolen));

    let mode = fs::metadata(&managed.key)
        .expect("exists")
        .permissions()
        .mode();
    assert_eq!(mode & 0o777, 0o640);
}

#[test]
#[ignore = "slow tier: long"]
fn keys_from_the_stolen_host_are_rejected_or_listed_until_replaced() {
    const NEW_FILES: &str =
        "need new files wherever they use a key from the stolen host: scanner. ";

    let dir = TestDir::new("theft-keys");
    let mut cluster = Cluster::joined(["a", "b", "c"].map(|name| Member::with_ca(&dir, name)));
    let issue = |index: usize, user: &str, flags: &[&str]| {
        cluster.members[index].issue(&dir.path().join(user), user, flags)
    };
    let ada = issue(2, "ada", &["--admin"]);
    let kept = issue(2, "kept", &["--admin"]);
    let root_role = issue(2, "root", &[]);
    let billing = issue(2, "billing", &["--prefix", "/billing/"]);
    let scanner = issue(2, "scanner", &["--all-keys"]);
    let of_rejected_user = issue(1, "mallory", &["--admin"]);
    let renewed = issue(0, "till", &["--managed"]);
    let elsewhere = issue(1, "bob", &["--admin"]);
    issue(1, "shop", &["--prefix", "/shop/"]);
    let copied = issue(0, "ops", &["--admin", "--managed"]);
    cluster.stop(2);

    let before_lockout = renewed.state();
    let stolen_copy = copy_files(&copied, Files::in_dir(dir.path(), "ops"));
    fs::set_permissions(&copied.key, Permissions::from_mode(0o640)).expect("exists");

    // The thief hides behind keys of their own, before and after the lockout.
    let first = &cluster.members[0];
    let renew = |command: &str, user: &str| {
        let mut renew = first.host.kvorum(&[
            command,
            "renew",
            user,
            "--new-key",
            "--endpoints",
            &first.url(),
        ]);
        renew.arg("--out-dir").arg(dir.path().join(user));
        until(|| succeeded(&output(&mut renew)));
    };
    renew("admin", "ada");

    let serial =
        |files: &Files| Serial::from_certificate(&certificates(&files.cert)[0]).expect("valid");
    let keep = format!("--keep=certificate/{}", serial(&kept));
    let keep_application = format!("--keep=certificate/{}", serial(&billing));
    let reject = format!("--reject=certificate/{}", serial(&copied));
    let flags = [
        "--since=1s",
        &keep,
        &keep_application,
        &reject,
        "--reject=user/mallory",
    ];
    let (review, report) = review_and_lock_out(first, &flags);
    for part in ["for billing, key generated on c,", NEW_FILES] {
        assert!(review.contains(part), "{review}");
    }
    let (_, choices) = review
        .split_once("Administrators' keys")
        .expect("a heading");
    assert_eq!(choices.matches("REJECTED").count(), 7, "{review}");
    assert!(report.contains(NEW_FILES), "{report}");
    assert!(!report.contains("shop ("), "{report}");

    let served = [&ada, &root_role, &kept, &elsewhere, &billing]
        .map(|files| files.is_accepted(first.address(), "/version"));
    assert_eq!(served, [false, false, true, true, true]);
    for files in [&scanner, &of_rejected_user] {
        assert!(!files.is_accepted(first.address(), "/version"));
    }

    let new_scanner = first.issue(&dir.path().join("new-scanner"), "scanner", &[]);
    assert!(new_scanner.is_accepted(first.address(), "/version"));

    renew("app", "billing");
    let replacement = first.issue(
        &dir.path().join("new"),
        "billing",
        &["--prefix", "/billing/"],
    );
    first.run_ok(&["member", "remove", "c", "--compromised", "--done"]);
    let status = until(|| {
        let status = text(&first.run_cli(&["status"]));
        if status.contains("is locked out") {
            Err(status)
        } else {
            Ok(status)
        }
    });
    let (_, advice) = status
        .split_once("billing (`kvorum ")
        .unwrap_or_else(|| panic!("{status}"));
    let (command, _) = advice.split_once('`').expect("quoted");

    first.run_ok(&command.split(' ').collect::<Vec<_>>());
    assert!(!billing.is_accepted(first.address(), "/version"));
    assert!(replacement.is_accepted(first.address(), "/version"));
    cluster.wait_output(0, &["status"], |status| {
        !status.contains("Compromised host")
    });

    // The member has gone through its managed certificates since the lockout. It replaces the rejected key, for the same readers.
    until(|| {
        (renewed.state() != before_lockout)
            .then_some(())
            .ok_or("not renewed")
    });
    wait_for_new_key(first, &copied, &stolen_copy);
}

#[test]
#[ignore = "slow tier: long"]
fn lockout_removes_a_running_leader_and_reaches_a_member_that_was_offline() {
    let dir = TestDir::new("theft-online");
    let mut cluster = Cluster::joined(["c", "a", "b", "d"].map(|name| Member::with_ca(&dir, name)));
    cluster.stop(3);

    let refused = text(&cluster.members[0].run_cli(&["member", "remove", "c", "--compromised"]));
    assert!(
        refused.contains("cannot lock out its own host"),
        "{refused}"
    );
    let old_admin = cluster.members[0].admin_files();
    let stolen_roots = certificates(&old_admin.roots);
    let managed = cluster.members[1].issue(&dir.path().join("managed"), "till", &["--managed"]);
    let renewed = cluster.members[1].issue(&dir.path().join("renewed"), "web", &[]);
    lock_out(&cluster.members[1], &[]);

    // The peers reject its certificate, so it cannot write, whether or not it has learned of its removal.
    assert_denied(Denial::RejectedMember, || {
        succeeded(&cluster.members[0].run_cli(&["put", "k", "v"]))
    });

    cluster.restart(3);
    let returned = &cluster.members[3];
    let fresh = until(|| {
        let out_dir = dir.path().join("fresh");
        let issued = returned.run_cli(&[
            "app",
            "add",
            "--all-keys",
            "fresh",
            "--out-dir",
            &out_dir.display().to_string(),
        ]);
        succeeded(&issued).map(|_| Files::in_dir(&out_dir, "fresh"))
    });
    for member in &cluster.members[1..] {
        until(|| {
            fresh
                .is_accepted(member.address(), "/version")
                .then_some(())
                .ok_or(member.name())
        });
        assert!(!old_admin.is_accepted(member.address(), "/version"));
    }

    // However a client gets its roots from now on, the thief cannot pose as a server to it.
    let exported = dir.path().join("exported.crt");
    fs::write(&exported, returned.run_ok(&["ca", "export"])).expect("writes");
    let mut renew = returned
        .host
        .kvorum(&["app", "renew", "web", "--endpoints", &returned.url()]);
    renew.arg("--out-dir").arg(dir.path().join("renewed"));
    until(|| succeeded(&output(&mut renew)));

    for file in [
        exported,
        fresh.roots,
        renewed.roots,
        managed.roots,
        returned.pki("ca.pem"),
    ] {
        until(|| {
            let roots = certificates(&file);
            (roots.len() == 1 && roots != stolen_roots)
                .then_some(())
                .ok_or(&file)
        });
    }
}
