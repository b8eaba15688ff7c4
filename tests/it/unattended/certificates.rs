//! Renewal of client certificates, and local commands while TLS or the quorum is broken.

use std::fs;
use std::os::unix::fs::MetadataExt as _;

use kvorum_pki::{CertificateChain, CertificateSubject, Validity};
use kvorum_tests::access::{Denial, assert_denied};
use kvorum_tests::cli::{succeeded, text};
use kvorum_tests::network::address;
use kvorum_tests::process::write_private;
use kvorum_tests::until::until;
use kvorum_types::Timestamp;

use super::site::{CLIENT, NetworkedCluster};
use crate::ca::known_ca::{DAY, DAY_S, KnownCa};

#[test]
#[ignore = "slow tier: long"]
fn renews_expired_certificates_unless_their_access_has_ended() {
    let Some(mut site) = NetworkedCluster::with_members("renewal", 1) else {
        return;
    };

    site.issue("owned", &["--managed", "--owner=65534"]);
    site.issue("revoked", &[]);
    site.issue("guest", &["--ttl=90d"]);
    let former = format!("--out-dir={}", site.path("former").display());
    site.member(1).run_ok(&["admin", "add", "former", &former]);
    site.member(1).run_ok(&["cert", "revoke", "--user=revoked"]);

    // Only the client port is reachable.
    site.network
        .configure(CLIENT, "rule add dport 2380 prohibit");
    let line = site
        .member(1)
        .run_ok(&["app", "add", "remote", "--remote", "--all-keys"]);
    let token = line
        .split_whitespace()
        .find(|word| word.starts_with("kv1."))
        .expect("a token");
    let out_dir =
        |site: &NetworkedCluster, user| format!("--out-dir={}", site.path(user).display());
    site.member(CLIENT).run_ok(&[
        "app",
        "add",
        "remote",
        "--token",
        token,
        &out_dir(&site, "remote"),
    ]);

    let renew = |site: &NetworkedCluster, user| {
        succeeded(
            &site
                .member(CLIENT)
                .run_cli(&["app", "renew", &out_dir(site, user)]),
        )
    };
    assert!(
        renew(&site, "remote")
            .expect("succeeds")
            .contains("is not due")
    );

    site.power_off(&[1]);
    site.set_clocks(&[1, CLIENT], 400 * DAY_S);
    site.start(&[1]);

    until(|| site.put("owned", &address(1)));
    let key = site.path("owned/owned.key").metadata().expect("exists");
    assert_eq!((key.uid(), key.mode() & 0o777), (65_534, 0o600));

    // No one has chosen the date on which these certificates expired.
    site.put("remote", &address(1))
        .expect("its key is on record");
    assert_denied(Denial::ExpiredCertificate, || {
        site.put("guest", &address(1))
    });
    assert!(renew(&site, "remote").expect("due").contains("renewed"));
    site.put("remote", &address(1)).expect("renewed");
    fs::copy(site.path("remote/endpoints"), site.path("guest/endpoints")).expect("copies");

    for (user, reason) in [
        ("revoked", "revoked"),
        ("guest", "without the right"),
        ("former", "has ended"),
    ] {
        let error = renew(&site, user).expect_err(user);
        assert!(error.contains(reason), "{error}");
    }
}

#[test]
fn reissue_leaves_other_keys_alone() {
    let Some(site) = NetworkedCluster::with_members("replaced", 1) else {
        return;
    };

    site.issue("own", &[]);
    let out_dir = |user| format!("--out-dir={}", site.path(user).display());
    fs::create_dir(site.path("copy")).expect("creates");
    for (from, to) in [
        ("own.crt", "copy.crt"),
        ("own.key", "copy.key"),
        ("ca.crt", "ca.crt"),
    ] {
        fs::copy(site.path("own").join(from), site.path("copy").join(to)).expect("copies");
    }

    let request = serde_json::json!({ "name": "own" });
    let reissued = site
        .member(1)
        .admin("POST /admin/v1/applications/credentials", Some(&request))
        .body;
    let endpoints = format!("--endpoints=https://{}:2379", address(1));
    let renewal = site
        .member(CLIENT)
        .run_cli(&["app", "renew", &out_dir("copy"), &endpoints]);
    succeeded(&renewal).expect("another host may have this key");

    let files = reissued["files"].as_array().expect("a list");
    let current = files
        .iter()
        .find(|file| file["name"] == "own.crt")
        .expect("a certificate");
    let current = current["content"].as_str().expect("text");
    let serial = CertificateChain::from_pem(current.as_bytes())
        .expect("valid")
        .serial;
    site.member(1)
        .run_ok(&["cert", "revoke", &serial.to_string()]);
    site.put("copy", &address(1))
        .expect("each key is revoked alone");
}

#[test]
fn status_reports_expiring_certificates_in_use() {
    let Some(site) = NetworkedCluster::with_members("expiring", 1) else {
        return;
    };

    site.issue("used", &["--ttl=90d"]);
    site.issue("unused", &["--ttl=90d"]);

    site.set_clocks(&[1, CLIENT], 85 * DAY_S);

    until(|| {
        site.put("used", &address(1))?;
        let status = text(&site.member(1).run_cli(&["status"]));
        let is_reported = status.contains("Certificate expires")
            && status.contains(&format!("used at {}", address(CLIENT)));
        assert!(!status.contains("unused"), "{status}");
        is_reported.then_some(()).ok_or(status)
    });
}

#[test]
#[ignore = "slow tier: long"]
fn local_commands_work_without_quorum() {
    let Some(mut site) = NetworkedCluster::with_members("no-quorum", 2) else {
        return;
    };

    site.member(1).run_ok(&["put", "k", "value"]);
    site.power_off(&[2]);
    site.wait_output(1, &["status"], |status| status.starts_with("No quorum"));

    assert!(
        site.member(1)
            .run_ok(&["get", "k", "--consistency=s"])
            .contains("value")
    );
    assert!(site.member(1).run_ok(&["member", "list"]).contains("m2"));
    assert!(site.member(1).run_ok(&["cert", "list"]).contains("app"));
    assert!(
        site.member(1)
            .run_ok(&["ca", "status"])
            .contains("trust domain")
    );

    site.member(1).run_ok(&["token", "list"]);
    site.member(1)
        .run_ok(&["snapshot", "save", &site.path("saved.db").to_string_lossy()]);
}

#[test]
fn expired_server_certificate_fails_only_readiness() {
    let Some(mut site) = NetworkedCluster::new("expired-server") else {
        return;
    };

    let ca = KnownCa::generate();
    let subject = CertificateSubject::Console {
        names: vec!["127.0.0.1".into()],
    };
    let server = ca.sign(&subject, Validity::from_now(Timestamp::now(), DAY));
    fs::write(site.path("server.crt"), server.chain.to_pem()).expect("writes");
    write_private(&site.path("server.key"), server.key.to_pem().as_bytes());
    site.cluster.flags = [("cert", "crt"), ("key", "key")]
        .map(|(flag, extension)| {
            format!(
                "--{flag}-file={}",
                site.path("server").with_extension(extension).display()
            )
        })
        .into();

    site.start(&[1]);
    site.eventually(1, &["put", "k", "old"]);

    site.set_clocks(&[1], 2 * DAY_S);

    site.wait_output(1, &["status"], |status| {
        status.contains("Invalid server certificate")
    });
    site.member(1).run_ok(&["put", "k", "value"]);
    assert!(site.member(1).run_ok(&["get", "k"]).contains("value"));

    let mut probe = site.member(1).host.command("curl");
    probe.args([
        "-s",
        "--noproxy",
        "*",
        "-w",
        "%{http_code}",
        "http://127.0.0.1:2381/readyz",
    ]);
    let response = text(&probe.output().expect("starts"));
    assert!(response.ends_with("503"), "{response}");
}
