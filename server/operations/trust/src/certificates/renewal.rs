//! Renewal of this member's own certificates.

use std::collections::BTreeMap;
use std::time::Duration;

use kvorum_core::ca::CaState;
use kvorum_core::membership::ClusterMembership;
use kvorum_peer::ClusterTime;
use kvorum_pki::secret_files::ADMIN_PEM;
use kvorum_pki::{CertificateChain, KeyPair, KeyPairChain, PkiError, Validity, spki_sha256};
use kvorum_proto::etcdserverpb as pb;
use kvorum_types::Timestamp;

use super::options::{CaOptions, CertUse};
use super::pki_dir::PkiDir;
use crate::key_store::{CaKeyStore, MemberCertError, der};

/// A node certificate is replaced if it expires more than this long after a new one would. Below that margin the
/// current clock may be the wrong one, and clients would reject the replacement.
const EXCESS_MAX: Duration = Duration::from_secs(3653 * 24 * 3600);

/// Certificates of this member.
pub(crate) struct MemberCerts {
    all: BTreeMap<CertUse, KeyPairChain>,
    /// Whether a certificate was renewed since the listeners were last updated.
    pub(crate) is_renewed: bool,
    /// Whether this member's revocation has been logged.
    is_revoked: bool,
}

/// Point-in-time view of the cluster.
pub(crate) struct ClusterView<'a> {
    pub(crate) ca_state: &'a CaState,
    pub(crate) time: ClusterTime,
    pub(crate) member_name: &'a str,
    pub(crate) members: &'a [pb::Member],
    /// Whether this member has caught up with the cluster since startup.
    pub(crate) is_current: bool,
}

/// Input of a renewal.
pub(crate) struct RenewalContext<'a> {
    pub(crate) keys: &'a CaKeyStore,
    pub(crate) options: &'a CaOptions,
    pub(crate) view: &'a ClusterView<'a>,
}

/// Returns `true` if the chain was signed by the current issuing CA's key.
pub(crate) fn is_of_issuer(ca_state: &CaState, chain: &CertificateChain) -> bool {
    let issuer = ca_state
        .issuer()
        .and_then(|i| spki_sha256(&der(&i.der)).ok());
    let mut intermediates = chain.certificates.iter().skip(1);
    issuer.is_some() && intermediates.any(|c| spki_sha256(c).ok() == issuer)
}

impl RenewalContext<'_> {
    /// Returns `true` if another member has yet to send the cluster key to this one.
    fn awaits_cluster_key(&self) -> bool {
        let ca_state = self.view.ca_state;
        let members = ClusterMembership::initial(self.view.members.to_vec());
        let mut holders = ca_state.members_with_key(&members).into_iter();
        self.keys.envelope(ca_state).is_none() && holders.any(|id| id != self.options.member_id)
    }

    /// Returns `true` if a certificate with this validity is expiring or was issued with a wrong clock.
    fn is_outdated(&self, kind: CertUse, validity: Validity) -> bool {
        let time = self.view.time;
        let lifetimes = self.keys.lifetimes;
        let new = kind.validity(lifetimes, time);

        let can_extend = kind == CertUse::Admin || !validity.never_expires();
        let is_expiring = validity
            .last(kind.lifetime(lifetimes))
            .needs_renewal(time.now, self.options.jitter())
            || new.never_expires();
        let is_misdated = validity.not_before > time.now.max(Timestamp::EPOCH)
            || validity.not_after > new.not_after + EXCESS_MAX;

        can_extend && is_expiring || time.is_known && is_misdated
    }

    /// Returns `true` if a certificate can be kept.
    fn accepts(&self, kind: CertUse, chain: &CertificateChain) -> bool {
        // After a restart, the certificate may be newer than the CA state.
        let is_of_issuer = || !self.view.is_current || is_of_issuer(self.view.ca_state, chain);

        // A copy may have been stolen, or it belongs to the member that this one has replaced.
        let is_revoked = || {
            kind == CertUse::Admin
                && self
                    .view
                    .ca_state
                    .is_serial_revoked(chain.serial.as_bytes())
        };
        let subject = kind.subject(self.options, self.view.member_name);

        !self.is_outdated(kind, chain.validity)
            && !is_revoked()
            && is_of_issuer()
            && subject.is_named(chain.leaf(), &self.keys.domain)
    }
}

impl MemberCerts {
    pub(crate) fn load(files: &PkiDir) -> Result<Self, MemberCertError> {
        let mut all = BTreeMap::from([(CertUse::Node, files.node()?)]);
        for kind in [CertUse::Console, CertUse::Admin] {
            let read = kind.file().map(|file| files.bundle(file)).transpose()?;
            all.extend(read.flatten().map(|bundle| (kind, bundle)));
        }

        if let Some(admin) = all.get(&CertUse::Admin)
            // The member may have stopped before all files for etcdctl were written.
            && let Err(error) = files.write_bundle(ADMIN_PEM, admin)
        {
            tracing::warn!(%error, "failed to update the admin certificate files for etcdctl");
        }

        Ok(Self {
            all,
            is_renewed: false,
            is_revoked: false,
        })
    }

    pub(crate) fn get(&self, kind: CertUse) -> Option<&KeyPairChain> {
        self.all.get(&kind)
    }

    pub(crate) fn node(&self) -> &KeyPairChain {
        self.get(CertUse::Node).expect("loaded at startup")
    }

    /// Updates the expiry metric, and describes a certificate whose renewal is overdue.
    pub(crate) fn report_expiry(
        &self,
        expiry: &prometheus::GaugeVec,
        options: &CaOptions,
    ) -> Option<String> {
        let now = options.clock.time().now;
        let mut overdue = None;

        // The join certificate's validity period is never checked.
        for (kind, bundle) in self.all.iter().filter(|(kind, _)| **kind != CertUse::Join) {
            let validity = bundle.chain.validity.last(kind.lifetime(options.lifetimes));
            let gauge = expiry.with_label_values(&[kind.label()]);
            gauge.set(validity.not_after.unix_s() as f64);
            if validity.is_renewal_overdue(now) {
                overdue = Some((kind.label(), validity.not_after));
            }
        }

        overdue.map(|(certificate, expires)| {
            format!(
                "The {certificate} certificate of this member expires at {expires}, and has not been renewed. The \
                 member's log has the cause."
            )
        })
    }

    /// Renews due certificates if this member may sign for itself.
    pub(crate) fn renew(
        &mut self,
        context: &RenewalContext<'_>,
        files: &PkiDir,
    ) -> Result<(), MemberCertError> {
        let is_valid = |kind| {
            let known = self.get(kind);
            known.is_some_and(|known| context.accepts(kind, &known.chain))
        };

        // A stale member list may still contain this member after its removal. Peers reject its other certificates by
        // member ID, but an admin certificate would grant access.
        let is_deferred = |kind| kind == CertUse::Admin && !context.view.is_current;
        let due: Vec<CertUse> = CertUse::ALL
            .into_iter()
            .filter(|kind| !is_valid(*kind) && !is_deferred(*kind))
            .collect();
        if due.is_empty() || context.awaits_cluster_key() || !self.may_sign(context) {
            return Ok(());
        }

        let (issuer, _) = context.keys.issuer(context.view.ca_state)?;
        let mut result = Ok(());
        for kind in &due {
            let subject = kind.subject(context.options, context.view.member_name);
            let key = self.next_key(*kind, context.view)?;
            let validity = kind.validity(context.keys.lifetimes, context.view.time);
            let renewed = issuer.certify(key, &subject, &context.keys.domain, validity)?;
            let written = kind
                .file()
                .map_or(Ok(()), |file| files.write_bundle(file, &renewed));

            // A full disk must not lock clients out, so use the certificate from memory. The admin certificate is only
            // useful as a file.
            if written.is_ok() || *kind != CertUse::Admin {
                self.all.insert(*kind, renewed);
                self.is_renewed = true;
            }

            result = result.and(written);
        }

        if result.is_ok() && due != [CertUse::Join] {
            let certificates = due.iter().map(|kind| kind.label()).collect::<Vec<_>>();
            tracing::info!(?certificates, "renewed member certificates");
        }

        result
    }

    /// Returns the key for a new certificate.
    ///
    /// The member's key changes only with the issuer. If the issuer is retired before this member can report a renewal,
    /// its peers accept only the key that they have on record.
    fn next_key(&self, kind: CertUse, view: &ClusterView<'_>) -> Result<KeyPair, PkiError> {
        let node = self.node();
        if kind == CertUse::Node && (!view.is_current || is_of_issuer(view.ca_state, &node.chain)) {
            KeyPair::from_pkcs8(node.key.pkcs8())
        } else {
            KeyPair::generate()
        }
    }

    /// Returns `true` if this member may sign its own certificates: it is a member, and not revoked.
    fn may_sign(&mut self, context: &RenewalContext<'_>) -> bool {
        let is_revoked = context
            .view
            .ca_state
            .is_serial_revoked(self.node().chain.serial.as_bytes());
        if is_revoked && !self.is_revoked {
            let reason =
                "its certificate was revoked; run `kvorum member rejoin TOKEN` to get a new one";
            tracing::warn!(reason, "this member does not renew its certificates");
        }

        self.is_revoked = is_revoked;

        // The member may not be listed yet, or no longer. A removed member logs that when it stops.
        let id = context.options.member_id.0;
        !is_revoked && context.view.members.iter().any(|member| member.id == id)
    }
}
