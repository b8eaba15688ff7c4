//! Verification of our certificates by openssl. Skipped if openssl is not installed.

use std::process::Command;

use kvorum_test_support::TempDir;
use kvorum_tests::skip::program_or_skip;
use rustls_pki_types::CertificateDer;

use super::{DAY, NOW, admin, client, cluster, member_subject};
use crate::{CertificateSubject, certificates_to_pem};

/// Returns a directory for the files of OpenSSL, or reports a skip if that is not installed.
fn dir_or_skip() -> Option<TempDir> {
    program_or_skip("openssl").map(|_| TempDir::new())
}

fn openssl(arguments: &[&str]) -> (bool, String) {
    let output = Command::new("openssl")
        .args(arguments)
        .output()
        .expect("installed");
    let text = [output.stdout, output.stderr].concat();
    (
        output.status.success(),
        String::from_utf8_lossy(&text).into_owned(),
    )
}

/// Returns `true` if openssl accepts the chain for this purpose.
fn accepts(
    dir: &TempDir,
    roots: &[CertificateDer<'_>],
    chain: &[CertificateDer<'_>],
    purpose: &str,
) -> (bool, String) {
    let root = dir.write("root", &certificates_to_pem(roots));
    let leaf = dir.write("leaf", &certificates_to_pem(&chain[..1]));
    let intermediates = dir.write("intermediates", &certificates_to_pem(&chain[1..]));
    let at = NOW.unix_s().to_string();

    openssl(&[
        "verify",
        "-x509_strict",
        "-attime",
        &at,
        "-purpose",
        purpose,
        "-CAfile",
        &root,
        "-no-CApath",
        "-untrusted",
        &intermediates,
        &leaf,
    ])
}

#[test]
fn openssl_accepts_chains_for_their_purpose_only() {
    let Some(dir) = dir_or_skip() else {
        return;
    };

    let cluster = cluster();
    let console = CertificateSubject::Console {
        names: vec!["a.example".to_owned(), "::1".to_owned()],
    };
    for (subject, is_server, is_client) in [
        (member_subject(1), true, true),
        (console, true, false),
        (CertificateSubject::JoinServer, true, false),
        (client("a b/c"), false, true),
        (admin("root"), false, true),
    ] {
        let chain = cluster.chain(&subject);
        for (purpose, expected) in [("sslserver", is_server), ("sslclient", is_client)] {
            let (accepted, text) = accepts(
                &dir,
                std::slice::from_ref(&cluster.root.certificate),
                &chain,
                purpose,
            );
            assert_eq!(accepted, expected, "{subject:?} as {purpose}: {text}");
        }
    }

    let other = super::cluster();
    let (accepted, _) = accepts(
        &dir,
        std::slice::from_ref(&other.root.certificate),
        &cluster.chain(&member_subject(1)),
        "sslserver",
    );
    assert!(!accepted, "another root");
}

#[test]
fn constrained_root_vouches_only_for_its_names() {
    let Some(dir) = dir_or_skip() else {
        return;
    };

    let cluster = cluster();
    let hosts = ["a.example", "bank", "10.0.0.1", "fd00::1"].map(str::to_owned);
    let validity = crate::Validity::from_now(NOW, DAY);
    let root = &cluster.root;
    let anchor = root.constrained_to(&cluster.domain, &hosts.clone().into(), validity);
    let anchors = [anchor.expect("signed")];
    let verify = |names: &[String]| {
        let names = names.to_vec();
        let mut chain = cluster.chain(&CertificateSubject::Console { names });
        // A thief can send the root without constraints.
        chain.push(root.certificate.clone());
        accepts(&dir, &anchors, &chain, "sslserver")
    };

    let (accepted, text) = verify(&hosts);
    assert!(accepted, "{text}");
    for other in [
        "bank.example",
        "example",
        "www.a.example",
        "my.bank",
        "10.0.0.2",
        "fd00::2",
    ] {
        let (accepted, text) = verify(&[other.to_owned()]);
        assert!(!accepted && text.contains("subtree"), "{other}: {text}");
    }
}

#[test]
fn openssl_shows_expected_fields() {
    let Some(dir) = dir_or_skip() else {
        return;
    };

    let cluster = cluster();
    let leaf = dir.write(
        "leaf",
        &certificates_to_pem(&cluster.chain(&member_subject(0xabc))),
    );
    let (read, text) = openssl(&["x509", "-in", &leaf, "-noout", "-text"]);
    assert!(read, "{text}");

    let uri = format!("URI:kvorum://{}/node/abc", cluster.domain);
    for part in [
        &uri,
        "DNS:node.example",
        "IP Address:127.0.0.1",
        "CA:FALSE",
        "Digital Signature",
        "TLS Web Server Authentication, TLS Web Client Authentication",
        "X509v3 Authority Key Identifier",
        "prime256v1",
        "CN = node-2748",
    ] {
        assert!(text.contains(part), "{part}: {text}");
    }

    let root = dir.write(
        "root",
        &certificates_to_pem(std::slice::from_ref(&cluster.root.certificate)),
    );
    let (_, text) = openssl(&["x509", "-in", &root, "-noout", "-text"]);
    assert!(
        text.contains("CA:TRUE") && text.contains("Certificate Sign, CRL Sign"),
        "{text}"
    );
}

#[test]
fn cross_signed_chain_verifies_with_each_earlier_root() {
    let Some(dir) = dir_or_skip() else {
        return;
    };

    let mut current = cluster();
    let mut roots = vec![current.root.certificate.clone()];
    for _ in 0..8 {
        current = current.rotated();
        roots.push(current.root.certificate.clone());
    }

    // A `ca.crt` from the middle of a rotation has two roots.
    let chain = current.chain(&member_subject(1));
    for trusted in roots.windows(1).chain(roots.windows(2)) {
        let (accepted, text) = accepts(&dir, trusted, &chain, "sslserver");
        assert!(accepted, "{text}");
    }
}

#[test]
fn signs_openssl_csr() {
    let Some(dir) = dir_or_skip() else {
        return;
    };

    let cluster = cluster();
    for (kind, option) in [
        ("ec", "ec_paramgen_curve:P-256"),
        ("rsa", "rsa_keygen_bits:2048"),
    ] {
        let key = dir.path_of("key");
        let request = dir.path_of("request");
        let (created, text) = openssl(&[
            "req",
            "-new",
            "-newkey",
            kind,
            "-pkeyopt",
            option,
            "-nodes",
            "-keyout",
            &key,
            "-out",
            &request,
            "-outform",
            "DER",
            "-subj",
            "/CN=root",
            "-addext",
            "subjectAltName=DNS:evil.example",
        ]);
        assert!(created, "{text}");

        let request = std::fs::read(&request).expect("written");
        let public = crate::csr::verify(&request).expect("verified");
        let validity = crate::Validity::from_now(NOW, DAY);
        let chain = cluster
            .issuer
            .sign(&public, &client("alice"), &cluster.domain, validity)
            .expect("signed");

        let (accepted, text) = accepts(
            &dir,
            std::slice::from_ref(&cluster.root.certificate),
            &chain.certificates,
            "sslclient",
        );
        assert!(accepted, "{kind}: {text}");

        let leaf = crate::der::parsed(chain.leaf()).expect("a certificate");
        assert_eq!(
            leaf.subject().to_string(),
            "CN=alice",
            "nothing but the key comes from the request"
        );
    }
}

#[test]
fn openssl_honors_crl() {
    let Some(dir) = dir_or_skip() else {
        return;
    };

    let cluster = cluster();
    let bad = cluster.chain(&client("bad"));
    let good = cluster.chain(&client("good"));
    let serial = crate::Serial::from_certificate(&bad[0]).expect("a serial");
    let revoked = (serial, NOW);
    let list = cluster
        .issuer
        .crl_pem(&[revoked], 1, NOW, NOW + DAY)
        .expect("a list");

    let cas = [
        cluster.root.certificate.clone(),
        cluster.issuer.certificate.clone(),
    ];
    let trusted = dir.write("trusted", &format!("{}{list}", certificates_to_pem(&cas)));

    for (chain, expected) in [(&bad, false), (&good, true)] {
        let leaf = dir.write("leaf", &certificates_to_pem(&chain[..1]));
        let at = (NOW.unix_s() + 1).to_string();
        let (accepted, text) = openssl(&[
            "verify",
            "-attime",
            &at,
            "-crl_check",
            "-CAfile",
            &trusted,
            "-no-CApath",
            &leaf,
        ]);
        assert_eq!(accepted, expected, "{text}");
        assert!(accepted || text.contains("revoked"), "{text}");
    }
}
