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
fn files_without_pem_are_named() {
    let cut_off = b"-----BEGIN CERTIFICATE-----\n!!\n";
    for certificate in [&b""[..], cut_off] {
        let refused = certified_key(certificate, b"").expect_err("unusable");
        let is_named = matches!(refused, CertificateFileError::Certificate(_));
        assert!(is_named, "{refused}");
    }
}

#[test]
fn an_authority_is_accepted_exactly_where_another_certificate_would_be() {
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
            // They are valid from 1975 to 4096.
            for year in [0, 50, 3000] {
                let authority = IsCa::Ca(BasicConstraints::Unconstrained);
                let expected = accepts(IsCa::NoCa, signer, usage.clone(), year);
                let found = accepts(authority, signer, usage.clone(), year);
                assert_eq!(found, expected, "{usage:?}, year {year}");
                accepted += usize::from(found);
            }
        }
    }

    assert_eq!(accepted, 2, "with and without the usage for clients");
}
