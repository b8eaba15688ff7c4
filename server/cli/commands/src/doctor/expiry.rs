//! Certificate expiry checks. Certificates are renewed after two thirds of their lifetime, so less than a sixth
//! remaining means that renewal has been failing for a while.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Result, bail};
use kvorum_daemon::config::HostSettings;
use kvorum_pki::acme::AcmeOptions;
use kvorum_pki::{Validity, certificates_from_pem, safe_path};
use kvorum_storage::data_dir::PKI;
use kvorum_types::Timestamp;
use rustls::pki_types::CertificateDer;

use super::finding::{Finding, Verdict};
use crate::output::time;

/// Certificates that the member manages itself. Each is checked only if it exists.
const MANAGED_FILES: [&str; 4] = ["ca.pem", "node.pem", "console.pem", "admin.pem"];

const CLUSTER_CA_ADVICE: &str =
    "a running member renews it while connected to its peers; see its log for the cause";
const ACME_ADVICE: &str = "a running member renews it via ACME; see its log for the cause";
const OPERATOR_ADVICE: &str = "replace it";

/// Checks all certificates that the member uses with these settings.
pub(super) fn check(settings: &HostSettings, now: Timestamp) -> Vec<Finding> {
    let pki = settings.data_dir.join(PKI);
    let node_lifetime = settings.trust.lifetimes.node;
    let managed = MANAGED_FILES
        .map(|name| pki.join(name))
        .into_iter()
        .filter(|path| path.exists());
    let configured = [&settings.tls_files, &settings.peers.tls_files]
        .into_iter()
        .flatten()
        .flat_map(|files| [Some(files.cert.clone()), files.trusted_ca.clone()])
        .flatten();

    // Clients and peers may be served with the same files.
    let all: BTreeSet<PathBuf> = managed.chain(configured).collect();
    let findings = all.iter().flat_map(|path| {
        if path.starts_with(&pki) {
            check_file(path, CLUSTER_CA_ADVICE, now, node_lifetime)
        } else {
            check_file(path, OPERATOR_ADVICE, now, node_lifetime)
        }
    });

    let public = settings
        .console_acme
        .iter()
        .map(AcmeOptions::certificate_path);

    // Check only the leaf; the rest of the chain is the public CA's responsibility.
    let public = public.filter(|path| path.exists()).filter_map(|path| {
        check_file(&path, ACME_ADVICE, now, node_lifetime)
            .into_iter()
            .next()
    });
    findings.chain(public).collect()
}

fn check_file(path: &Path, advice: &str, now: Timestamp, node_lifetime: Duration) -> Vec<Finding> {
    let subject = path.display().to_string();
    let read = || -> Result<_> { Ok(certificates_from_pem(&safe_path::read(path)?)?) };
    let certificates = match read() {
        Ok(certificates) => certificates,
        Err(error) => {
            let verdict = Err(error);
            return vec![Finding { subject, verdict }];
        }
    };
    let findings = certificates
        .iter()
        .enumerate()
        .map(|(index, certificate)| Finding {
            subject: match index {
                0 => subject.clone(),
                index => format!("{subject}, certificate {}", index + 1),
            },
            verdict: check_validity(certificate, advice, now, node_lifetime),
        });
    findings.collect()
}

fn check_validity(
    certificate: &CertificateDer<'_>,
    advice: &str,
    now: Timestamp,
    node_lifetime: Duration,
) -> Verdict {
    let validity = Validity::from_certificate(certificate)?;
    let until = validity.not_after;
    if now < validity.not_before {
        let from = validity.not_before;
        bail!("not valid before {from}; check this host's clock");
    }
    if now.whole_second() > validity.not_after {
        bail!("expired {until}: {advice}");
    }

    // Member certificates are backdated, so their start time does not reflect their lifetime.
    let validity = if validity == validity.backdated() {
        validity.last(node_lifetime)
    } else {
        validity
    };
    if validity.is_renewal_overdue(now) {
        bail!("expires {until}, less than a sixth of its lifetime is left: {advice}")
    } else {
        Ok(time::format_expiry(validity.not_after))
    }
}
