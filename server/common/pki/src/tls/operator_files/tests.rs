//! Tests of the operator's certificate files for the client listener.

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa,
    KeyPair,
};

use super::*;

/// All roots have the same name, so that only their signatures differ.
fn root() -> CertifiedIssuer<'static, KeyPair> {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let key = KeyPair::generate().expect("a key");
    CertifiedIssuer::self_signed(params, key).expect("a root")
}

#[test]
fn invalid_pem_is_reported_as_certificate_error() {
    let truncated = b"-----BEGIN CERTIFICATE-----\n!!\n";
    for certificate in [&b""[..], truncated] {
        let error = certified_key(certificate, b"").expect_err("unusable");
        let is_certificate_error = matches!(error, CertificateFileError::Certificate(_));
        assert!(is_certificate_error, "{error}");
    }
}

#[test]
fn ca_certificate_is_verified_like_leaf() {
    let trusted = root();
    let other = root();
    let files = CertificateFiles {
        trusted_ca: TrustedCa::Pem(trusted.pem().into()),
        ..CertificateFiles::default()
    };
    let check = files.check().expect("a root");

    let accepts = |is_ca, signer, usage: Option<ExtendedKeyUsagePurpose>, year: i64| {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, "client");
        params.is_ca = is_ca;
        params.extended_key_usages.extend(usage);
        let key = KeyPair::generate().expect("a key");
        let client = params.signed_by(&key, signer).expect("a certificate");
        check
            .verify_client(&[client.into()], Timestamp::from_unix_s(year * 31_556_952))
            .is_ok()
    };

    let usages = [
        None,
        Some(ExtendedKeyUsagePurpose::ClientAuth),
        Some(ExtendedKeyUsagePurpose::ServerAuth),
    ];
    let mut accepted = 0;

    for signer in [&trusted, &other] {
        for usage in &usages {
            // The certificates are valid from 1975 to 4096.
            for year in [0, 50, 3000] {
                let ca = IsCa::Ca(BasicConstraints::Unconstrained);
                let expected = accepts(IsCa::NoCa, signer, usage.clone(), year);
                let found = accepts(ca, signer, usage.clone(), year);
                assert_eq!(found, expected, "{usage:?}, year {year}");
                accepted += usize::from(found);
            }
        }
    }

    assert_eq!(accepted, 2, "with and without clientAuth");
}

#[test]
fn self_signed_server_needs_trust_name_purpose_and_dates() {
    use ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};

    let self_signed = |usage| -> CertificateDer<'static> {
        let mut params = CertificateParams::new(["a.example".to_owned()]).expect("a name");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.extended_key_usages.push(usage);
        let key = KeyPair::generate().expect("a key");
        params.self_signed(&key).expect("a certificate").into()
    };
    let trusted = [ServerAuth, ClientAuth].map(self_signed);
    let verifier = server_verifier(&trusted).expect("valid roots");
    let accepts = |leaf: &CertificateDer<'_>, name: &str, year: i64| {
        let name = ServerName::try_from(name).expect("a name");
        let now = unix_time(Timestamp::from_unix_s(year * 31_556_952));
        verifier
            .verify_server_cert(leaf, &[], &name, &[], now)
            .is_ok()
    };

    assert!(accepts(&trusted[0], "a.example", 50));
    assert!(!accepts(&trusted[0], "b.example", 50));
    assert!(!accepts(&trusted[0], "a.example", 3000));
    assert!(!accepts(&trusted[1], "a.example", 50));
    assert!(!accepts(&self_signed(ServerAuth), "a.example", 50));
}
