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
            .verify_client(&[client.into()], year * 31_556_952)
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
