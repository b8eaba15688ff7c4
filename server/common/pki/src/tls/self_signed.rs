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

    let key = KeyPair::generate()?;
    let certificate = certificates_to_pem([params.self_signed(key.signing())?.der()]);
    Ok((certificate, key.to_pem()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generates_a_key_that_can_be_loaded() {
        let (_, key) = self_signed(vec!["localhost".to_owned()]).expect("a valid name");
        KeyPair::from_pem(key.as_bytes()).expect("a P-256 key");
    }
}
