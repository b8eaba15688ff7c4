//! Creates `pki/` for a member that gets its certificate without contacting a peer: the first member of a new cluster,
//! or a member of a restored cluster that keeps its CA.

use std::path::Path;

use kvorum_core::ca::CaState;
use kvorum_peer::WallClock;
use kvorum_pki::seal::ClusterKey;
use kvorum_pki::secret_files::{self as on_disk, PENDING_CA};
use kvorum_pki::{MEMBER_CERT_LIFETIME, RootCa, TrustDomain, Validity};
use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::kvorumpb::{CaInit, KeyHolder};
use prost::Message as _;
use zeroize::Zeroizing;

use super::member_certificate::member_subject;
use super::options::{CaOptions, CertUse};
use super::pki_dir::{PkiDir, parse_member_key};
use crate::key_store::{
    CaKeyStore, CertificateLifetimes, MemberCertError, der, sealed_issuer, sealed_root,
};

/// Names included in addition to the peer URL hosts. The running member adds any others.
const LOOPBACK: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

/// Creates a new cluster's CA and its first member's certificates. Everything is persisted before the first request is
/// served; an interrupted bootstrap starts over.
pub fn create_ca(options: &CaOptions, member_name: &str) -> Result<TrustDomain, MemberCertError> {
    let files = PkiDir::create(&options.pki_dir)?;
    let time = options.clock.time();
    let domain = TrustDomain::generate()?;
    let cluster_key = ClusterKey::generate()?;
    let root = RootCa::generate(&domain, Validity::UNLIMITED)?;
    let issuer = root.new_issuing_ca(&domain, Validity::UNLIMITED)?;

    // Written first: while this file exists, a restart may overwrite all other files.
    files.write(PENDING_CA, &[])?;
    let keys = CaKeyStore {
        domain,
        member_key: files.create_member_key()?,
        saved_key: None,
        lifetimes: options.lifetimes,
        serves_clients: options.serves_clients,
    };

    let (root_der, sealed_root_key) = sealed_root(&cluster_key, &root)?;
    let init = CaInit {
        domain: domain.0.to_vec().into(),
        root_der,
        sealed_root_key,
        issuer: Some(sealed_issuer(&cluster_key, &issuer, 0)?),
        holder: Some(KeyHolder {
            member_id: options.member_id.0,
            member_name: member_name.to_owned(),
            public_key: keys.public_key(),
            envelope: cluster_key
                .to_envelope(&keys.member_key.public_key())?
                .into(),
            since_unix_s: 0,
        }),
    };
    files.write(PENDING_CA, &init.encode_to_vec())?;

    let mut bundles = Vec::new();
    for kind in CertUse::ALL {
        if let Some(file) = kind.file() {
            bundles.push((
                file,
                kind.issue(&issuer, &keys, &kind.subject(options, member_name), time)?,
            ));
        }
    }

    files.write_member(&keys.domain, &[root.certificate], &bundles)?;
    Ok(keys.domain)
}

/// Creates a restored member's `pki/` directory at `to`, with a certificate for its new identity from the CA in
/// `ca_state`, whose keys `cluster_key` opens.
pub fn migrate_ca(
    cluster_key: &ClusterKey,
    to: &Path,
    ca_state: &CaState,
    member: &pb::Member,
) -> Result<(), MemberCertError> {
    let domain = ca_state.trust_domain()[..].try_into();
    let files = PkiDir::create(to)?;
    let keys = CaKeyStore {
        domain: TrustDomain(
            domain.map_err(|_| MemberCertError::corrupt_state("invalid trust domain"))?,
        ),
        // Several members may be restored with the same key, and each needs one that no other host has.
        member_key: files.create_member_key()?,
        saved_key: Some(cluster_key.clone()),
        lifetimes: CertificateLifetimes::default(),
        serves_clients: false,
    };

    let node = member_subject(member, &member.name, &LOOPBACK);
    let validity =
        Validity::from_now(WallClock::default().time().now, MEMBER_CERT_LIFETIME).backdated();

    let (issuer, _) = keys.issuer(ca_state)?;
    let node = issuer.issue(&node, &keys.domain, validity)?;
    let roots: Vec<_> = ca_state.root_bundle().map(der).collect();
    let bundles = [(on_disk::MEMBER_PEM, node)];

    let envelope = cluster_key.to_envelope(&keys.member_key.public_key())?;
    files.write(on_disk::CLUSTER_KEY, &envelope)?;
    files.write_member(&keys.domain, &roots, &bundles)
}

/// Returns the cluster key from the `pki/` directory of a member. It opens all snapshots up to that member's removal.
/// `ca_state` is the CA that it must open.
pub fn saved_cluster_key(dir: &Path, ca_state: &CaState) -> Result<ClusterKey, MemberCertError> {
    let keys = saved_keys(dir)?;
    if ca_state.trust_domain()[..] != keys.domain.0 {
        return Err(MemberCertError(format!(
            "these files belong to trust domain {}, but the snapshot belongs to a different one: use the files of a \
             member of the cluster that the snapshot was taken from",
            keys.domain
        )));
    }
    keys.cluster_key(ca_state)
}

/// Reads the CA keys from a stopped member's directory or a copy of it. The operator chose the directory, so its owner
/// and mode are not checked.
fn saved_keys(dir: &Path) -> Result<CaKeyStore, MemberCertError> {
    let read = |name| {
        let text = std::fs::read(dir.join(name)).map(Zeroizing::new);
        text.map_err(|error| MemberCertError(format!("{name}: {error}")))
    };
    let member_key = parse_member_key(&read(on_disk::MEMBER_KEY)?)?;
    let envelope = read(on_disk::CLUSTER_KEY).unwrap_or_default();

    Ok(CaKeyStore {
        domain: String::from_utf8_lossy(&read(on_disk::DOMAIN)?)
            .trim()
            .parse()?,
        saved_key: ClusterKey::from_envelope(&envelope, &member_key),
        member_key,
        lifetimes: CertificateLifetimes::default(),
        serves_clients: false,
    })
}
