//! Renewal of this member's own certificates.

use std::collections::BTreeMap;

use kvorum_core::ca::CaState;
use kvorum_pki::secret_files::ADMIN_PEM;
use kvorum_pki::{CertificateChain, KeyPairChain, Validity, spki_sha256};
use kvorum_proto::etcdserverpb as pb;

use super::options::{CaOptions, CertUse};
use super::pki_dir::PkiDir;
use crate::clocks::wall::ClusterTime;
use crate::runtime::ca_key_store::{CaKeyStore, MemberCertError, der};

/// Time by which a node certificate may outlast a new one, seconds. Within it, the present clock may be the wrong one,
/// and clients would reject the replacement.
const EXCESS_MAX_S: i64 = 3653 * 24 * 3600;

/// Certificates of this member.
pub(super) struct MemberCerts {
    all: BTreeMap<CertUse, KeyPairChain>,
    /// Some were renewed since the listeners were updated.
    pub(super) is_renewed: bool,
    /// It was logged that the member is revoked.
    is_revoked: bool,
    /// Last logged certificate that is overdue for renewal.
    late: Option<(&'static str, i64)>,
}

/// What a member knows of its cluster at one moment.
pub(super) struct ClusterView<'a> {
    pub(super) trust: &'a CaState,
    pub(super) time: ClusterTime,
    pub(super) member_name: &'a str,
    pub(super) members: &'a [pb::Member],
    /// This member has caught up with the cluster since its start.
    pub(super) is_current: bool,
}

/// Input of a renewal.
pub(super) struct RenewalContext<'a> {
    pub(super) keys: &'a CaKeyStore,
    pub(super) options: &'a CaOptions,
    pub(super) view: &'a ClusterView<'a>,
}

/// Returns `true` if the current issuing CA has signed a certificate. It may have been renewed since.
pub(super) fn is_of_issuer(trust: &CaState, chain: &CertificateChain) -> bool {
    let issuer = trust.issuer().and_then(|i| spki_sha256(&der(&i.der)).ok());
    let mut above = chain.certificates.iter().skip(1);
    issuer.is_some() && above.any(|c| spki_sha256(c).ok() == issuer)
}

impl RenewalContext<'_> {
    /// Returns `true` if a new certificate would fit the present time better than one with this validity.
    fn is_outdated(&self, kind: CertUse, validity: Validity) -> bool {
        let time = self.view.time;
        let lives = self.keys.lives;
        let issuer_expiry = self
            .view
            .trust
            .issuer()
            .map_or(0, |issuer| issuer.not_after_unix_s);

        let new = kind.validity(lives, time);

        // The issuing CA of an earlier version limits server certificates until the leader has renewed it.
        let can_extend = kind == CertUse::Admin || issuer_expiry > validity.not_after_unix;
        let is_ending = validity
            .last(kind.lifetime_s(lives))
            .needs_renewal(time.now_s(), self.options.jitter())
            || new.never_expires();
        let is_misdated = validity.not_before_unix > time.now_s().max(self.issuer_start())
            || validity.not_after_unix > new.not_after_unix.saturating_add(EXCESS_MAX_S);

        can_extend && is_ending || time.is_known && is_misdated
    }

    /// Returns the time before which no server certificate can be valid.
    fn issuer_start(&self) -> i64 {
        self.view
            .trust
            .issuer()
            .map_or(0, |issuer| issuer.not_before_unix_s)
    }

    /// Returns `true` if a certificate can be kept.
    fn accepts(&self, kind: CertUse, chain: &CertificateChain) -> bool {
        // At its start a member's certificate may be newer than its CA state.
        let is_of_issuer = || match kind {
            _ if !self.view.is_current => true,
            // Members verify it, who know the issuing CA.
            CertUse::Admin => is_of_issuer(self.view.trust, chain),
            // Clients verify the whole chain. Nothing of a removed root may be left, as some (OpenSSL's) follow the first
            // signature they find and try no other.
            _ => {
                let issuer = self.view.trust.issuer().into_iter();
                let above = issuer.flat_map(|issuer| [&issuer.cross_der, &issuer.der]);
                let above = above.filter(|c| !c.is_empty()).map(der);
                above.eq(chain.certificates.iter().skip(1).cloned())
            }
        };

        // A copy may have been stolen, or it belongs to the member that this one has replaced.
        let is_revoked =
            || kind == CertUse::Admin && self.view.trust.is_serial_revoked(chain.serial.as_bytes());
        let subject = kind.subject(self.options, self.view.member_name);

        !self.is_outdated(kind, chain.validity)
            && !is_revoked()
            && is_of_issuer()
            && subject.is_named(chain.leaf(), &self.keys.domain)
    }
}

impl MemberCerts {
    pub(super) fn load(files: &PkiDir) -> Result<Self, MemberCertError> {
        let mut all = BTreeMap::from([(CertUse::Node, files.node()?)]);
        for kind in [CertUse::Console, CertUse::Admin] {
            let read = kind.file().map(|file| files.bundle(file)).transpose()?;
            all.extend(read.flatten().map(|bundle| (kind, bundle)));
        }

        if let Some(admin) = all.get(&CertUse::Admin)
            // The member may have stopped before all files for etcdctl were written.
            && let Err(error) = files.write_bundle(ADMIN_PEM, admin)
        {
            tracing::warn!(%error, "the administrator's files for etcdctl could not be updated");
        }

        Ok(Self {
            all,
            is_renewed: false,
            is_revoked: false,
            late: None,
        })
    }

    pub(super) fn get(&self, kind: CertUse) -> Option<&KeyPairChain> {
        self.all.get(&kind)
    }

    pub(super) fn node(&self) -> &KeyPairChain {
        self.get(CertUse::Node).expect("it was loaded at the start")
    }

    /// Updates the expiry metric, and logs an error for a certificate whose renewal is overdue.
    pub(super) fn report_expiry(&mut self, expiry: &prometheus::GaugeVec, options: &CaOptions) {
        let now_s = options.clock.time().now_s();
        let mut late = None;

        // No one checks the dates of the join certificate.
        for (kind, bundle) in self.all.iter().filter(|(kind, _)| **kind != CertUse::Join) {
            let validity = bundle.chain.validity.last(kind.lifetime_s(options.lives));
            let gauge = expiry.with_label_values(&[kind.label()]);
            gauge.set(validity.not_after_unix as f64);
            if validity.is_renewal_overdue(now_s) {
                late = Some((kind.label(), validity.not_after_unix));
            }
        }

        if let Some((certificate, ends_unix_s)) = late.filter(|late| self.late != Some(*late)) {
            tracing::error!(
                certificate,
                ends_unix_s,
                "a certificate of this member expires soon, and it could not be renewed"
            );
        }

        self.late = late;
    }

    /// Renews due certificates if this member may sign for itself.
    pub(super) fn renew(
        &mut self,
        context: &RenewalContext<'_>,
        files: &PkiDir,
    ) -> Result<(), MemberCertError> {
        let is_kept = |kind| {
            let known = self.get(kind);
            known.is_some_and(|known| context.accepts(kind, &known.chain))
        };

        // A stale member list may still have a member that was removed. Its peers reject its other certificates by the
        // member id, but this one would give it access.
        let may_wait = |kind| kind == CertUse::Admin && !context.view.is_current;
        let due = CertUse::ALL
            .into_iter()
            .filter(|kind| !is_kept(*kind) && !may_wait(*kind));
        let due: Vec<CertUse> = due.collect();
        if due.is_empty() || !self.may_sign(context) {
            return Ok(());
        }

        let (issuer, _) = context.keys.issuer(context.view.trust)?;
        let mut result = Ok(());
        for kind in &due {
            let subject = kind.subject(context.options, context.view.member_name);
            let renewed = kind.issue(&issuer, context.keys, &subject, context.view.time)?;
            let written = kind
                .file()
                .map_or(Ok(()), |file| files.write_bundle(file, &renewed));

            // A full disk must not lock clients out. The administrator's certificate is of use only as a file.
            if written.is_ok() || *kind != CertUse::Admin {
                self.all.insert(*kind, renewed);
                self.is_renewed = true;
            }

            result = result.and(written);
        }

        if result.is_ok() && due != [CertUse::Join] {
            let certificates = due.iter().map(|kind| kind.label()).collect::<Vec<_>>();
            tracing::info!(?certificates, "renewed certificates of this member");
        }

        result
    }

    /// Returns `true` if this member may sign its own certificates: it is a member, and not revoked.
    fn may_sign(&mut self, context: &RenewalContext<'_>) -> bool {
        let is_revoked = context
            .view
            .trust
            .is_serial_revoked(self.node().chain.serial.as_bytes());
        if is_revoked && !self.is_revoked {
            let reason = "its certificate was revoked; `kvorum rejoin TOKEN` gets another one";
            tracing::warn!(reason, "this member does not renew its certificates");
        }

        self.is_revoked = is_revoked;

        // Not in the member list yet, or no longer; a removed member says so when it stops.
        let id = context.options.member_id.0;
        !is_revoked && context.view.members.iter().any(|member| member.id == id)
    }
}
