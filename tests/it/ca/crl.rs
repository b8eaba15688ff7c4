//! Certificate revocation list for verifiers outside of the cluster.

use std::fs;
use std::process::Command;

use kvorum_pki::Serial;
use kvorum_tests::cli::text;
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use kvorum_tests::skip::program_or_skip;
use kvorum_tests::tls::certificates;
use x509_parser::prelude::{CertificateRevocationList, FromDer as _, X509Certificate};

#[test]
fn crl_is_signed_and_complete() {
    let dir = TestDir::new("crl");
    let member = Member::with_ca(&dir, "a").started();
    let out = dir.path().join("out");
    let created = ["stolen", "left", "kept"].map(|user| member.issue(&out, user, &[]));
    let chains = created.each_ref().map(|files| certificates(&files.cert));
    let serials = chains.each_ref().map(|chain| {
        let serial = Serial::from_certificate(&chain[0]).expect("a certificate");
        serial.to_string()
    });
    let file = dir.path().join("kvorum.crl");
    let list = || {
        let file = file.to_string_lossy();
        assert_eq!(member.run_ok(&["ca", "crl", "--out", &*file]), "");
        let pem = fs::read(&*file).expect("the file exists");
        let (_, block) = x509_parser::pem::parse_x509_pem(&pem).expect("valid PEM");
        assert_eq!(block.label, "X509 CRL");

        let (_, list) = CertificateRevocationList::from_der(&block.contents).expect("a list");
        // The issuing CA follows the leaf in the chain.
        let (_, issuer) = X509Certificate::from_der(&chains[0][1]).expect("a certificate");
        list.verify_signature(issuer.public_key()).expect("signed");
        assert_eq!(list.issuer(), issuer.subject());
        assert!(list.next_update().expect("nextUpdate is set") > list.last_update());

        let mut listed: Vec<String> = list
            .iter_revoked_certificates()
            .map(|entry| Serial::from_bytes(entry.raw_serial()).to_string())
            .collect();
        listed.sort();
        let number = list.crl_number().expect("the CRL has a number").clone();
        (listed, number)
    };

    let (listed, first) = list();
    assert!(listed.is_empty(), "{listed:?}");
    member.run_ok(&["cert", "revoke", &serials[0]]);
    member.run_ok(&["cert", "revoke", "--user", "left"]);

    let (listed, second) = list();
    let mut expected = [serials[0].clone(), serials[1].clone()];
    expected.sort();
    assert_eq!(listed, expected);
    assert!(second > first, "the CRL number increases");

    let Some(openssl) = program_or_skip("openssl") else {
        return;
    };

    let mut command = Command::new(openssl);
    let output = command
        .args(["crl", "-noout", "-text", "-in"])
        .arg(&file)
        .output()
        .expect("openssl starts");
    assert!(output.status.success(), "{}", text(&output));

    let output = text(&output).to_lowercase().replace(':', "");
    assert!(
        expected.iter().all(|serial| output.contains(serial)),
        "{output}"
    );
    assert!(!output.contains(&serials[2]), "{output}");
}
