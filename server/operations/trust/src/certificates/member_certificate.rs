//! Certificates for new member IDs, issued for a join token or when a member replaces itself after losing its data. A
//! member that replaces itself authenticates with its old certificate and keeps all other keys.

use std::path::Path;

use bytes::Bytes;
use kvorum_core::MemberId;
use kvorum_core::membership::PeerUrl;
use kvorum_pki::{CertificateSubject, KeyPair, csr, parse_identity, secret_files as on_disk};
use kvorum_proto::etcdserverpb as pb;
use kvorum_storage::data_dir::PKI;

use super::options::CertUse;
use super::pki_dir::PkiDir;
use crate::handle::CaHandle;
use crate::key_store::{CaRequestError, MemberCertError, received, to_bytes};

/// Returns the subject of a member certificate. Host names come from the member list and `extra_names`, never from a
/// request. The member name is informational.
pub(crate) fn member_subject(
    member: &pb::Member,
    name: &str,
    extra_names: &[&str],
) -> CertificateSubject {
    let hosts = member
        .peer_urls
        .iter()
        .filter_map(|url| Some(PeerUrl::parse(url).ok()?.host));
    let extra_names = extra_names.iter().map(|name| (*name).to_owned());
    CertificateSubject::Member {
        member_id: member.id,
        member_name: name.to_owned(),
        names: extra_names.chain(hosts).collect(),
    }
}

impl CaHandle<'_> {
    /// Signs the certificate of a member. Returns the chain, leaf first.
    pub(crate) async fn sign_member(
        self,
        csr_der: &[u8],
        member: &pb::Member,
        name: &str,
    ) -> Result<Vec<Bytes>, CaRequestError> {
        let keys = self.keys().await?;
        let subject = member_subject(member, name, &[]);
        // Peers ignore the validity period, and the member soon signs its own client-facing certificate.
        let validity = CertUse::Node.validity(keys.lifetimes, self.handle.time());
        let (chain, _) = keys.sign(&self.state(), csr_der, &subject, validity)?;
        Ok(to_bytes(&chain.certificates))
    }
}

/// Key of a member that requests a new member ID.
pub(crate) struct ReplacementCert {
    files: PkiDir,
    key: KeyPair,
    /// Certificate signing request.
    pub(crate) csr_der: Vec<u8>,
}

impl ReplacementCert {
    /// Creates a key for the member in this data directory.
    pub(crate) fn generate(data_dir: &Path) -> Result<Self, MemberCertError> {
        let key = KeyPair::generate()?;
        Ok(Self {
            files: PkiDir::open(&data_dir.join(PKI))?,
            csr_der: csr::create(&key)?,
            key,
        })
    }

    /// Installs the signed certificate as the member certificate.
    pub(crate) fn install(self, chain_der: &[Bytes]) -> Result<(), MemberCertError> {
        let bundle = received(self.key, chain_der)?;
        self.files.write_bundle(on_disk::MEMBER_PEM, &bundle)
    }
}

/// Returns `true` if the certificate in this data directory belongs to `member`.
pub fn has_certificate_for(data_dir: &Path, member: MemberId) -> Result<bool, MemberCertError> {
    let files = PkiDir::open(&data_dir.join(PKI))?;
    let identity = parse_identity(&files.node()?.chain.certificates, &files.domain()?);
    Ok(identity.is_ok_and(|identity| identity.member_id() == Some(member.0)))
}
