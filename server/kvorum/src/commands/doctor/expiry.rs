//! Certificate expiry. A certificate is renewed after two thirds of its lifetime, so that with less than a sixth left
//! renewal has been failing for long.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use kvorum_pki::acme::AcmeOptions;
use kvorum_pki::{Validity, certificates_from_pem};
use rustls::pki_types::CertificateDer;

use super::finding::Finding;
use crate::commands::output::time;
use crate::config::Config;
use crate::data_dir::files::PKI;

/// Certificates that a member issues itself, each checked only if in use.
const OWN: [&str; 4] = ["ca.pem", "node.pem", "console.pem", "admin.pem"];

/// What to do about a certificate that ends, by who renews it.
const OWN_ADVICE: &str = "a running member renews it while it is connected to the others: its log has the reason for the failure";
const PUBLIC_ADVICE: &str =
    "a running member renews it at the public CA: its log has the reason for the failure";
const OPERATOR_ADVICE: &str = "replace it";

/// Checks all certificates that the member uses with these settings.
pub(super) fn check(settings: &Config, now_unix_s: i64) -> Vec<Finding> {
    let pki = settings.data_dir.join(PKI);
    let node_lifetime_s = settings.trust.lives.node.as_secs().cast_signed();
    let own = OWN.map(|name| pki.join(name));
    let own = own.into_iter().filter(|path| path.exists());
    let named = [&settings.tls_files, &settings.peers.tls_files];
    let named = named.into_iter().flatten();
    let named = named.flat_map(|files| [Some(files.cert.clone()), files.trusted_ca.clone()]);
    let named = named.flatten();

    // Clients and peers may be served with the same files.
    let all: BTreeSet<PathBuf> = own.chain(named).collect();
    let lines = all.iter().flat_map(|path| {
        if path.starts_with(&pki) {
            file(path, OWN_ADVICE, now_unix_s, node_lifetime_s)
        } else {
            file(path, OPERATOR_ADVICE, now_unix_s, node_lifetime_s)
        }
    });

    let public = settings.console_acme.iter();
    let public = public.map(AcmeOptions::certificate_path);

    // Only the first in the file: the rest of the chain is the public CA's to renew.
    let public = public.filter(|path| path.exists()).filter_map(|path| {
        file(&path, PUBLIC_ADVICE, now_unix_s, node_lifetime_s)
            .into_iter()
            .next()
    });
    lines.chain(public).collect()
}

fn file(path: &Path, advice: &str, now_unix_s: i64, node_lifetime_s: i64) -> Vec<Finding> {
    let place = path.display().to_string();
    let read = fs::read(path).map_err(|error| error.to_string());
    let read = read.and_then(|pem| certificates_from_pem(&pem).map_err(|error| error.to_string()));
    let found = match read {
        Ok(found) => found,
        Err(error) => {
            let verdict = Err(error);
            return vec![Finding { place, verdict }];
        }
    };
    let lines = found
        .iter()
        .enumerate()
        .map(|(number, certificate)| Finding {
            place: match number {
                0 => place.clone(),
                more => format!("{place}, number {}", more + 1),
            },
            verdict: judge(certificate, advice, now_unix_s, node_lifetime_s),
        });
    lines.collect()
}

fn judge(
    certificate: &CertificateDer<'_>,
    advice: &str,
    now_unix_s: i64,
    node_lifetime_s: i64,
) -> Result<String, String> {
    let validity = Validity::from_certificate(certificate).map_err(|error| error.to_string())?;
    let until = time::format_utc(validity.not_after_unix);
    if now_unix_s < validity.not_before_unix {
        let from = time::format_utc(validity.not_before_unix);
        return Err(format!(
            "valid from {from} only: is the clock of this machine right?"
        ));
    }
    if now_unix_s > validity.not_after_unix {
        return Err(format!("expired {until}: {advice}"));
    }

    // A member backdates its own certificate, whose start says nothing about its lifetime.
    let validity = if validity == validity.backdated() {
        validity.last(node_lifetime_s)
    } else {
        validity
    };
    if validity.is_renewal_overdue(now_unix_s) {
        Err(format!(
            "expires {until}, less than a sixth of its lifetime is left: {advice}"
        ))
    } else {
        Ok(time::format_expiry(validity.not_after_unix))
    }
}
