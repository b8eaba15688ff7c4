//! Self-signed certificates, as for etcd's `--auto-tls`. They encrypt, but authenticate no one.

use rcgen::{CertificateParams, DnType, ExtendedKeyUsagePurpose, KeyUsagePurpose};
use time::OffsetDateTime;
use zeroize::Zeroizing;

use crate::{KeyPair, PkiError, certificates_to_pem};

/// Returns a server and client certificate for these names and addresses, and its key, as PEM. It is valid at any date,
/// so that neither a wrong clock nor years of uptime invalidate it.
pub fn self_signed(names: Vec<String>) -> Result<(String, Zeroizing<String>), PkiError> {
    let mut params = CertificateParams::new(names)?;
    params.distinguished_name.remove(DnType::CommonName);
    params
        .distinguished_name
        .push(DnType::OrganizationName, "etcd");
    params.not_before = OffsetDateTime::UNIX_EPOCH;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![
        ExtendedKeyUsagePurpose::ServerAuth,
        ExtendedKeyUsagePurpose::ClientAuth,
    ];

    let key = rcgen::KeyPair::generate()?;
    let certificate = certificates_to_pem([params.self_signed(&key)?.der()]);
    Ok((
        certificate,
        KeyPair::from_pkcs8(key.serialized_der())?.to_pem(),
    ))
}
