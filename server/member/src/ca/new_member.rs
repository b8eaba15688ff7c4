//! Files of a member that gets its certificate without contacting others: the first one of a new cluster, and those of
//! a restored cluster that keeps its CA.

use std::path::Path;

use kvorum_core::ca::CaState;
use kvorum_pki::seal::SealKey;
use kvorum_pki::secret_files::{self as on_disk, PENDING_CA};
use kvorum_pki::{MEMBER_CERT_LIFETIME_S, RootCa, TrustDomain, Validity};
use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::kvorumpb::CaInit;
use prost::Message as _;
use zeroize::Zeroizing;

use super::options::{CaOptions, CertUse};
use super::pki_dir::PkiDir;
use super::replacement::member_subject;
use crate::clocks::wall::WallClock;
use crate::runtime::ca_key_store::{CaKeyStore, CertificateLifetimes, MemberCertError, der};

/// Names that every certificate has, besides those in the peer URLs. The running member adds all others.
const LOOPBACK: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

/// Creates the CA of a new cluster, and the certificates of its first member. Everything is on disk before the first
/// request. An interrupted start begins again.
pub fn create_ca(options: &CaOptions, member_name: &str) -> Result<TrustDomain, MemberCertError> {
    let files = PkiDir::create(&options.pki_dir)?;
    let time = options.clock.time();
    let keys = CaKeyStore {
        domain: TrustDomain::generate()?,
        seal_key: SealKey::generate()?,
        lives: options.lives,
        serves_clients: options.serves_clients,
    };
    let root = RootCa::generate(&keys.domain, Validity::UNLIMITED)?;
    let issuer = root.new_issuing_ca(&keys.domain, Validity::UNLIMITED)?;
    let (root_der, sealed_root_key) = keys.sealed_root(&root)?;

    let init = CaInit {
        domain: keys.domain.0.to_vec().into(),
        root_der,
        sealed_root_key,
        issuer: Some(keys.to_record(&issuer, 0)?),
    };

    // First: while this file exists, an interrupted start may overwrite all others.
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

    files.write_member(&keys.domain, &keys.seal_key, &[root.certificate], &bundles)?;
    Ok(keys.domain)
}

/// Creates the `pki/` directory `to` of this restored member from the secrets in `from` and the CA in the snapshot, with
/// a certificate for its new identity.
///
/// The snapshot contains the CA's keys, encrypted; every member of the old cluster has the seal key.
pub(crate) fn migrate_ca(
    from: &Path,
    to: &Path,
    trust: &CaState,
    member: &pb::Member,
) -> Result<(), MemberCertError> {
    if !trust.is_initialized() {
        return Err(MemberCertError(
            "the snapshot contains no certificate authority: leave this out, and the new cluster creates one".into(),
        ));
    }

    let keys = saved_keys(from)?;
    if trust.trust_domain()[..] != keys.domain.0 {
        return Err(MemberCertError(format!(
            "these files belong to the trust domain {}, and the snapshot to another one: use those of a member of the \
             cluster that the snapshot was saved from",
            keys.domain
        )));
    }

    let node = member_subject(member, &member.name, &LOOPBACK);
    let validity =
        Validity::from_now(WallClock::default().time().now_s(), MEMBER_CERT_LIFETIME_S).backdated();

    // The issuing CA of an earlier version may have expired since, so its root renews it for this member alone. The
    // leader of the new cluster renews it for all.
    let (issuer, root) = keys.issuer(trust)?;
    let issuer = keys.root(trust, root)?.renew_issuing(&issuer)?;
    let node = issuer.issue(&node, &keys.domain, validity)?;
    let roots: Vec<_> = trust.roots.values().map(|root| der(&root.der)).collect();
    let bundles = [(on_disk::MEMBER_PEM, node)];
    PkiDir::create(to)?.write_member(&keys.domain, &keys.seal_key, &roots, &bundles)
}

/// Reads the keys of a CA from the directory of a stopped member, or from a copy. Whoever restores has chosen it, so its
/// owner and mode do not matter.
fn saved_keys(dir: &Path) -> Result<CaKeyStore, MemberCertError> {
    let read = |name| {
        let text = std::fs::read(dir.join(name)).map(Zeroizing::new);
        text.map_err(|error| MemberCertError(format!("{name}: {error}")))
    };
    Ok(CaKeyStore {
        domain: String::from_utf8_lossy(&read(on_disk::DOMAIN)?)
            .trim()
            .parse()?,
        seal_key: SealKey::from_text(&read(on_disk::SEAL_KEY)?)?,
        lives: CertificateLifetimes::default(),
        serves_clients: false,
    })
}
